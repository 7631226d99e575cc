//! The guards of services and of the node.

use fairlead_proto_node as proto;
use fairlead_types::floods::{Guard, LISTS_MAX, RATE_MAX};

use super::field::{Invalid, choice, invalid};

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
