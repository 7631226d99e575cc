//! Priority and fairness: decides which request runs now, which waits, and which is refused.
//!
//! A FlowSchema assigns a request to a *flow* and a *priority level*. A level has a share of the
//! server's *seats*; a running request holds one or more. If a level is full, its flows wait in
//! queues that are served fairly.
//!
//! `configuration`, `rules` and `dispatcher` are pure. [`Fairness`] adds the store, the clock and
//! the waiting.
//!
//! Refuses to know: HTTP, what a request does.

#![forbid(unsafe_code)]

mod configuration;
mod counters;
mod dispatcher;
mod fairness;
mod metrics;
mod rules;

pub use dispatcher::Rejection;
pub use fairness::{Fairness, Flow, SEATS, Seats, WIDTH_MAX};
