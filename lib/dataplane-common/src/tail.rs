/// A program that others reach by a tail call. Its number is its index in the map [`Self::MAP`].
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// Picks that need the flow table or a scheduler, second chances and searches.
    Balance,
    /// nat, and other nodes' packets for a next hop.
    Nat,
    /// The policies of a packet's receiver.
    Admit,
    /// Drops, resets and errors about the MTU.
    Refuse,
    /// An uplink's program for received packets, which side interfaces use too.
    Receive,
    /// The same for outgoing packets.
    Send,
}

impl Tail {
    /// The name of the array of programs. Each loaded instance of the programs has its own.
    pub const MAP: &str = "tails";

    /// The tails of [`Self::CALLERS`].
    pub const ALL: [Self; 4] = [Self::Balance, Self::Nat, Self::Admit, Self::Refuse];

    /// The tails of the programs on side interfaces.
    pub const OF_SIDES: [Self; 2] = [Self::Receive, Self::Send];

    /// The programs at uplinks and pods that make tail calls.
    pub const CALLERS: [&str; 2] = ["tc_uplink_in", "tc_from_pod"];

    /// The name of its program.
    pub const fn program(self) -> &'static str {
        match self {
            Self::Balance => "tc_balance",
            Self::Nat => "tc_nat",
            Self::Admit => "tc_admit",
            Self::Refuse => "tc_refuse",
            Self::Receive => "tc_uplink_in",
            Self::Send => "tc_uplink_out",
        }
    }
}
