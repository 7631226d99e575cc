//! The properties of every decoder and merge, as functions of arbitrary bytes. `tests/fuzz/` calls them under libFuzzer,
//! and this crate's test calls them with damaged copies of the fuzzer's seeds.
//!
//! A check calls the functions that the product calls. It panics if a property fails, and returns a [`Refusal`]
//! if the product refuses the input.
//!
//! Refuses to know: where the bytes come from.

#![forbid(unsafe_code)]

mod apply;
mod bgp;
mod body;
mod cel;
mod dns;
mod failover;
mod fixture;
mod frames;
mod images;
mod logs;
mod page;
mod patch;
mod proxy;
mod query;
mod routing;
#[cfg(test)]
mod tests;

use fairlead_api::status::Status;

pub use self::apply::apply;
pub use self::bgp::{bfd, bgp};
pub use self::body::{json, protobuf, yaml};
pub use self::cel::cel;
pub use self::dns::dns_query;
pub use self::failover::{flow_sync, vrrp};
pub use self::frames::frames;
pub use self::images::{challenge, tar};
pub use self::logs::{kafka, log_records};
pub use self::page::html;
pub use self::patch::patch;
pub use self::proxy::{certificate, http_answer, http_requests, proxy_protocol};
pub use self::query::{continue_token, selector};
pub use self::routing::{annotations, location, passwords};

/// The reason that an input had no effect.
#[derive(Debug)]
pub struct Refusal(pub String);

/// The result of a check whose properties hold.
pub type Outcome = Result<(), Refusal>;

/// Makes `?` check that the client is blamed.
impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        assert!((400..500).contains(&status.code), "{status}");
        Self(status.message)
    }
}

impl Refusal {
    fn new(reason: impl ToString) -> Self {
        Self(reason.to_string())
    }
}

/// Splits an input at its first space. The first word of an input selects a kind or a protocol.
fn first_word(input: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b' ');
    let word = parts.next().unwrap_or_default();
    (word, parts.next().unwrap_or_default())
}
