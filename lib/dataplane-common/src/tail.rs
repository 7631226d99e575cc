/// A program that `tc_uplink_in` and `tc_from_pod` reach by a tail call. Its number is its index in
/// the map [`Self::MAP`].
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
}

impl Tail {
    /// The name of the array of programs. Each loaded instance of the programs has its own.
    pub const MAP: &str = "tails";

    /// Every tail.
    pub const ALL: [Self; 4] = [Self::Balance, Self::Nat, Self::Admit, Self::Refuse];

    /// The programs at hooks that make tail calls.
    pub const CALLERS: [&str; 2] = ["tc_uplink_in", "tc_from_pod"];

    /// The name of its program.
    pub const fn program(self) -> &'static str {
        match self {
            Self::Balance => "tc_balance",
            Self::Nat => "tc_nat",
            Self::Admit => "tc_admit",
            Self::Refuse => "tc_refuse",
        }
    }
}
