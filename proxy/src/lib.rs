//! A node's proxy for HTTP and TLS: the program `fairlead-proxy`.
//!
//! One thread obeys the agent and turns its updates into a `State`. Each worker thread has a runtime, the accepted
//! connections and a pool of its own, so a request never changes threads. A request passes `connection` (the protocols
//! and their limits), `serve` (its route) and `forward` (its attempts), which takes an endpoint and a connection from
//! `upstream`.
//!
//! Refuses to know: Kubernetes' types, the control plane, and how clients' packets reach the node.

#![deny(unsafe_code)] // `allocator` and `sys` are the exceptions

mod access_log;
mod admission;
mod alarm;
mod allocator;
mod allowances;
mod body;
mod client;
mod connection;
mod dial;
mod forward;
mod handover;
mod hop;
mod limits;
#[cfg(test)]
mod mutation;
mod pipe;
mod port;
mod process;
mod proxy_protocol;
mod rebuffs;
mod request_body;
mod response_body;
mod serve;
mod shedding;
mod small_frames;
mod sockets;
mod spawn;
mod spool;
mod state;
mod store;
mod stream;
mod sys;
mod termination;
mod tls;
mod tunnel;
mod upstream;
mod weak_list;
mod worker;
mod workers;

pub use allocator::Allocator;
pub use process::{Options, run};

/// The readers of clients' and pods' bytes, for the fuzzer.
pub mod codec {
    pub use crate::{
        connection::framing::count_requests,
        proxy_protocol::{Start, header as proxy_header, parse as parse_proxy_header},
        tls::version1::version1_algorithm,
        upstream::http1::decoder::whole::Decoded,
    };
}
