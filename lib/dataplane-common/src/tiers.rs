//! The ordered rules of subjects that need more than `policies` can say: cluster rules, names or audit mode.
//!
//! `policy_tiers` holds a *table* for each such identity. A table has a version, which the subject's entry
//! names, so one write switches a pod from one set of rules to the next. It has up to four *views*: one for
//! each direction, and the same for audit mode.
//!
//! A peer may match as anyone, by its identity, by its address and by its names. Each lookup yields the first
//! matching rule of two tiers, and the lowest [`Match::order`] of all lookups decides in each. Two tiers are
//! enough, because the baseline applies only where no namespace's policy does.

use crate::{Address, SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS};

/// A flag of [`SubjectEntry`](crate::SubjectEntry): the subject's rules are in `policy_tiers`.
pub const SUBJECT_TIERED: u32 = 1 << 2;
/// A flag of a tiered subject: its table has the views with [`VIEW_AUDITED`].
pub const SUBJECT_AUDITED: u32 = 1 << 3;
/// A flag of a tiered subject: a rule denies some egress, so traffic with its own node is checked.
pub const SUBJECT_CHECKS_NODE: u32 = 1 << 6;
/// A flag of a tiered subject: a rule names [`OUTSIDER`].
pub const SUBJECT_CHECKS_OUTSIDERS: u32 = 1 << 7;
/// The position of the isolation flags of the audited views, relative to those of the enforced ones.
const AUDITED_SHIFT: u32 = 4;
/// The position of the `HAS_*` flags in a subject's flags. Each view has four bits.
const HAS_SHIFT: u32 = 8;
/// The position of the table's version in a subject's flags, and in [`Key::scope`].
pub const VERSION_SHIFT: u32 = 24;

/// A bit of a view's number: the subject opens the connection.
pub const VIEW_EGRESS: u32 = 1;
/// A bit of a view's number: the policies in audit mode count too.
pub const VIEW_AUDITED: u32 = 2;

/// The view has entries for [`Kind::Anyone`].
pub const HAS_ANYONE: u32 = 1;
/// The view has entries for [`Kind::Identity`].
pub const HAS_IDENTITIES: u32 = 2;
/// The view has entries for [`Kind::Address`] and [`Kind::Class`].
pub const HAS_BLOCKS: u32 = 4;
/// The view has entries for [`Kind::Pattern`] and [`Kind::Tag`].
pub const HAS_NAMES: u32 = 8;

/// The subject's flag that isolates it in `view`.
#[inline(always)]
pub const fn isolation(view: u32) -> u32 {
    const _: () = assert!(SUBJECT_ISOLATED_EGRESS == SUBJECT_ISOLATED_INGRESS << VIEW_EGRESS);
    SUBJECT_ISOLATED_INGRESS << ((view & VIEW_EGRESS) + (view >> 1) * AUDITED_SHIFT)
}

/// The position of a view's `HAS_*` flags in a subject's flags.
#[inline(always)]
pub const fn has_shift(view: u32) -> u32 {
    HAS_SHIFT + 4 * view
}

/// The isolation and the `HAS_*` flags of a view. Without any of them, the view allows everything.
#[inline(always)]
pub const fn all_flags(view: u32) -> u32 {
    isolation(view) | 0xf << has_shift(view)
}

/// [`RuleKey::subject`](crate::RuleKey::subject) for the decisions of a view. Audit mode counts under the
/// complement of the subject's identity.
#[inline(always)]
pub const fn counted_as([high, low]: [u32; 2], view: u32) -> [u32; 2] {
    let mask = (view >> 1).wrapping_neg();
    [high ^ mask, low ^ mask]
}

/// Stands for the identity of an address in the pods' ranges that has none yet. Every rule that denies or passes
/// some identities denies this one, so a new pod cannot slip through before its identity reaches the node.
pub const UNKNOWN_POD: u64 = 0;

/// Stands for the identity of a client that is neither a pod nor a node, and that has addressed the subject itself
/// instead of a service. A subject with a floating address has no such clients.
pub const OUTSIDER: u64 = 2;

/// The port of the node's DNS, which no rule denies.
pub const NODE_DNS_PORT: u16 = 6453;

/// The meaning of [`Key::data`].
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Every peer, and ports.
    Anyone = 0,
    /// A pod's identity, and ports.
    Identity = 1,
    /// A prefix of addresses. The value is their [class](Value::class).
    Address = 2,
    /// A class of addresses, and ports. The addresses of one class match the same rules of the view.
    Class = 3,
    /// The id of a name pattern, and ports.
    Pattern = 4,
    /// The [`tag`] of a name pattern, and ports.
    Tag = 5,
}

/// The key of `policy_tiers`, matched by prefix.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Key {
    /// The identity of the subject.
    pub subject: [u32; 2],
    /// The table's version, the view and the [`Kind`], see [`scope`].
    pub scope: u32,
    /// An address, or a peer and its [`ports`].
    pub data: [u32; 4],
}
map_struct!(Key, 28);

impl Key {
    /// The bits before [`Self::data`].
    pub const SCOPE_BITS: u32 = 96;
    /// The length of a prefix that covers all protocols of a peer. A protocol has 8 more bits, and a port 16.
    pub const PEER_BITS: u32 = Self::SCOPE_BITS + 64;
    /// The bits of a whole key.
    pub const BITS: u32 = Self::SCOPE_BITS + 8 * size_of::<Address>() as u32;

    /// The version of the key's table.
    pub const fn version(&self) -> u8 {
        (self.scope >> VERSION_SHIFT) as u8
    }

    /// Whether the key is of `kind`.
    pub const fn is(&self, kind: Kind) -> bool {
        self.scope as u8 == kind as u8
    }
}

/// [`Key::scope`] for the table that a subject's `flags` name.
#[inline(always)]
pub const fn scope(flags: u32, view: u32, kind: Kind) -> u32 {
    flags & u32::MAX << VERSION_SHIFT | view << 8 | kind as u32
}

/// The third word of [`Key::data`]: the protocol, and then the destination port in network order.
#[inline(always)]
pub const fn ports(protocol: u8, port_be: u16) -> u32 {
    let [high, low] = port_be.to_ne_bytes();
    u32::from_ne_bytes([protocol, high, low, 0])
}

/// The bits of [`PolicyFlow::seen_ns`](crate::PolicyFlow::seen_ns) that hold a [`tag`]. They are worth half a second.
pub const TAG_MASK: u32 = (1 << 29) - 1;

/// The short form of a pattern's id, by which an open flow remembers the name that it was opened for.
#[inline(always)]
pub const fn tag(pattern: [u32; 2]) -> u32 {
    pattern[1] & TAG_MASK
}

/// The action of a rule that allows a connection.
pub const ACCEPT: u32 = 0;
/// The action of a rule that denies a connection.
pub const DENY: u32 = 1;
/// The action of a rule that skips the rest of its tier.
pub const PASS: u32 = 2;

/// The first rule of a tier that matches.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Match {
    /// The rule's position in its tier, above two bits for its action.
    pub order: u32,
    /// The rule's id, see [`RuleKey`](crate::RuleKey).
    pub rule: [u32; 2],
}

impl Match {
    /// No rule matches. It comes after all rules, and its action is none of theirs.
    pub const NONE: Self = Self {
        order: u32::MAX,
        rule: [0; 2],
    };

    /// The match of the rule at `position`.
    pub const fn new(position: u32, action: u32, rule: [u32; 2]) -> Self {
        Self {
            order: position << 2 | action,
            rule,
        }
    }

    /// [`ACCEPT`], [`DENY`], [`PASS`], or 3 for [`Self::NONE`].
    #[inline(always)]
    pub const fn action(&self) -> u32 {
        self.order & 3
    }
}

/// The value of `policy_tiers`. It covers all rules that match its whole prefix, also those with shorter ones.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Value {
    /// The admin tier's match.
    pub admin: Match,
    /// The namespace tier's match if the view is isolated, and otherwise the baseline's.
    pub lower: Match,
}
map_struct!(Value, 24);

impl Value {
    /// No rule matches.
    pub const NONE: Self = Self {
        admin: Match::NONE,
        lower: Match::NONE,
    };

    /// The value for a prefix of [`Kind::Address`]. No rule names the class 0.
    pub const fn of_class(class: u32) -> Self {
        let mut value = Self::NONE;
        value.admin.order = class;
        value
    }

    /// The inverse of [`Self::of_class`].
    #[inline(always)]
    pub const fn class(&self) -> u32 {
        self.admin.order
    }
}
