//! The layout of `guards`: the lists of sources and the rate limits of the node and its services.
//!
//! The map is an array of words. The first is the [`Root`], which names the *image* in force. The agent writes a new
//! image beside the old one and then replaces the root, so a packet sees the old lists or the new ones. Offsets in an
//! image count from its first word.
//!
//! | an image's words | hold |
//! |---|---|
//! | 1 | its length |
//! | 3 for each service slot; slot 0 stands for the node | [`Costs`], [`Lists`], and the [cost](rate::cost) of a SYN under the threshold for cookies; 0 for cookies at any rate |
//! | 1 for each list of each guard | the offsets of its IPv4 table (high half) and its IPv6 table; 0 for none |
//! | the rest | the [tables](table), each once |

pub mod rate;
pub mod table;

/// The index of the [`Root`].
pub const ROOT: u32 = 0;
/// The first index that an image may have.
pub const IMAGES: u32 = 1;
/// The slot of the node's guard. No service has it.
pub const NODE_SLOT: u32 = 0;

/// Names the image in force. All zero if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Root(pub u64);

impl Root {
    /// The root of an image at the index `at`, with guards for the slots below `slots`.
    pub const fn new(at: u32, slots: u32) -> Self {
        Self((at as u64) << 32 | slots as u64)
    }

    /// The index of the image's first word.
    #[inline(always)]
    pub const fn at(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// The number of slots in the image. Higher ones have no guard.
    #[inline(always)]
    pub const fn slots(self) -> u32 {
        self.0 as u32
    }
}

/// The offset of a slot's [`Costs`]. Its other words follow.
#[inline(always)]
pub const fn offset_of(slot: u32) -> u32 {
    1 + 3 * slot
}

/// The [cost](rate::cost) of a SYN, and of any other packet. 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Costs(pub u64);

impl Costs {
    /// The costs for these limits per second, where 0 means none.
    pub const fn new(connections: u32, packets: u32) -> Self {
        Self((rate::cost(connections) as u64) << 32 | rate::cost(packets) as u64)
    }

    /// The cost of a packet that `opens` a connection or does not.
    #[inline(always)]
    pub const fn of(self, opens: bool) -> u32 {
        (self.0 >> (32 * opens as u32)) as u32
    }
}

/// The offset of a guard's lists, and their number in each [`Role`]. They are stored in the order of the roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lists(pub u64);

/// The effect of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its sources are dropped.
    Block,
    /// Sources outside all such lists are dropped.
    Allow,
    /// The guard drops none of its sources.
    Exempt,
}

impl Lists {
    /// The most lists in one role: those that a user names, and the node's list of the cluster's addresses.
    pub const COUNT_MAX: u32 = 9;

    /// Lists whose words begin at `offset`, with these `counts` by [`Role`].
    pub const fn new(offset: u32, counts: [u8; 3]) -> Self {
        let [block, allow, exempt] = counts;
        Self((offset as u64) << 32 | u32::from_le_bytes([block, allow, exempt, 0]) as u64)
    }

    /// The number of lists in a role.
    #[inline(always)]
    pub const fn count(self, role: Role) -> u32 {
        (self.0 >> (8 * role as u32)) as u32 & 0xff
    }

    /// The offset of the first list in a role.
    #[inline(always)]
    pub const fn offset(self, role: Role) -> u32 {
        let before = match role {
            Role::Block => 0,
            Role::Allow => self.count(Role::Block),
            Role::Exempt => self.count(Role::Block) + self.count(Role::Allow),
        };
        (self.0 >> 32) as u32 + before
    }
}
