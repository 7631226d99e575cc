//! The DNS of a node: answers its pods about the cluster's names, and asks others about the rest.
//!
//! [`Zones`] holds what the control plane said of names, and answers from it alone: a pure function
//! of names and a question. Around it, [`process`] serves sockets in a process of its own, so that
//! names are found while the agent is away, and the agent's [`DnsHandle`]
//! starts that process, adopts it after a restart, and sends it the changes.
//!
//! Names follow the Kubernetes DNS specification, version 1.1.0
//! (<https://github.com/kubernetes/dns/blob/master/docs/specification.md>).
//!
//! If egress rules have names, the process writes their addresses into one map of the dataplane before it replies.
//!
//! Refuses to know: pods, rules, and where the control plane is.

#![forbid(unsafe_code)]

mod cache;
mod changes;
mod check;
mod config;
mod counters;
mod egress;
#[cfg(test)]
mod examples;
mod handle;
mod keeper;
mod map_source;
mod message;
mod misses;
mod overrides;
mod port;
pub mod process;
mod protocol;
mod record;
mod resolution;
mod reverse;
mod server;
mod shares;
mod upstream;
mod view;
mod zone;

pub use changes::{Changes, NamePatterns};
pub use check::{ClusterDns, Invalid};
pub use config::{Config, Listen};
pub use handle::DnsHandle;
pub use process::PROCESS_ARGUMENT;
pub use zone::Zones;
