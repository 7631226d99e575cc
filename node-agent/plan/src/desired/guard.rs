//! The guards of services and of the node, and the settings for SYN cookies that follow from both.

use fairlead_dataplane_common::{hash, protocol};
use fairlead_proto::node as proto;
use fairlead_types::balancing::SynCookies;
use fairlead_types::floods::{Guard, LISTS_MAX, RATE_MAX, SYN_COOKIE_THRESHOLD};

use super::field::{Invalid, invalid};
use super::service::choice;
use super::{Desired, Service};

impl Desired {
    /// When this node answers the SYNs of a service with cookies, and the SYNs per second above which
    /// [`SynCookies::Auto`] does. The service's settings override the node's.
    pub fn syn_cookies(&self, service: &Service) -> (SynCookies, u32) {
        let guards = [&service.guard, &self.guard];
        let when = guards.iter().find_map(|guard| guard.syn_cookies);
        let applies = service.protocol == protocol::TCP && service.is_external();
        let mut thresholds = guards.iter().map(|guard| guard.syn_cookie_threshold);
        let threshold = thresholds.find(|threshold| *threshold != 0);
        (
            when.filter(|_| applies).unwrap_or_default(),
            threshold.unwrap_or(SYN_COOKIE_THRESHOLD),
        )
    }

    /// The key of SYN cookies. It follows from the seed, the one secret that all nodes of a cluster or of a
    /// standalone pair share.
    pub fn cookie_key(&self) -> [u64; 2] {
        self.seed.map(|word| hash::mix(!word))
    }
}

/// Validates the guard of the service or the node at `at`.
pub(super) fn check(at: &str, guard: Option<&proto::Guard>) -> Result<Guard, Invalid> {
    let Some(guard) = guard else {
        return Ok(Guard::default());
    };
    let at = format!("{at}.guard");
    let lists = |field: &str, names: &[String]| {
        let problem = || format!("has more than {LISTS_MAX} lists");
        (names.len() <= LISTS_MAX)
            .then(|| names.to_vec())
            .ok_or_else(|| invalid(&format!("{at}.{field}"), problem()))
    };
    let rate = |field: &str, rate: u32| {
        let problem = || format!("{rate} is more than {RATE_MAX}");
        (rate <= RATE_MAX)
            .then_some(rate)
            .ok_or_else(|| invalid(&format!("{at}.{field}"), problem()))
    };
    Ok(Guard {
        block_lists: lists("block_lists", &guard.block_lists)?,
        allow_lists: lists("allow_lists", &guard.allow_lists)?,
        exempt_lists: lists("exempt_lists", &guard.exempt_lists)?,
        connections_per_second: rate("connections_per_second", guard.connections_per_second)?,
        packets_per_second: rate("packets_per_second", guard.packets_per_second)?,
        syn_cookies: match guard.syn_cookies.as_str() {
            "" => None,
            when => Some(choice(&at, "syn_cookies", when)?),
        },
        syn_cookie_threshold: rate("syn_cookie_threshold", guard.syn_cookie_threshold)?,
    })
}
