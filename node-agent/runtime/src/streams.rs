//! Serves a client's stream into a pod: a process' input and output, or a TCP connection.

pub mod port;
pub(crate) mod process;
