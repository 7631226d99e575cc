//! The settings against floods, which annotations, standalone files and the planner share.

mod prefix;

pub use self::prefix::{BadLine, Prefix};
use crate::balancing::SynCookies;

/// The most lists in each role of a guard. A packet may be looked up in each.
pub const LISTS_MAX: usize = 8;
/// The highest rate limit, per second.
pub const RATE_MAX: u32 = 1_000_000;
/// The SYNs per second above which [`SynCookies::Auto`] uses cookies, unless a setting says otherwise.
pub const SYN_COOKIE_THRESHOLD: u32 = 10_000;
/// The label that makes a PrefixList a part of a longer list. Its value is that list's name.
pub const LIST_LABEL: &str = "net.fairlead.io/prefix-list";
/// The most prefixes in one PrefixList: 460 kB at most.
pub const PART_PREFIXES_MAX: usize = 10_000;

/// The protection of a service or a node against floods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    /// The lists whose sources are dropped.
    pub block_lists: Vec<String>,
    /// If there are any, all sources outside them are dropped.
    pub allow_lists: Vec<String>,
    /// The lists whose sources this guard never drops.
    pub exempt_lists: Vec<String>,
    /// The most SYNs of one source; 0 for no limit.
    pub connections_per_second: u32,
    /// The most other packets of one source; 0 for no limit.
    pub packets_per_second: u32,
    /// Only a service has it. `None` means off.
    pub syn_cookies: Option<SynCookies>,
    /// The SYNs per second above which [`SynCookies::Auto`] uses cookies. With 0, a service follows its node.
    pub syn_cookie_threshold: u32,
}

impl Guard {
    /// Whether lists or limits may drop a packet.
    pub fn drops(&self) -> bool {
        !self.block_lists.is_empty()
            || !self.allow_lists.is_empty()
            || self.connections_per_second != 0
            || self.packets_per_second != 0
    }

    /// The names of its lists in all roles.
    pub fn lists(&self) -> impl Iterator<Item = &String> {
        let dropping = self.block_lists.iter().chain(&self.allow_lists);
        dropping.chain(&self.exempt_lists)
    }
}
