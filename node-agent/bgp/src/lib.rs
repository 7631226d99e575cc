//! Announces a node's routes to routers, by BGP with BFD, or through a routing table of the kernel.
//!
//! [`session`] and [`bfd`] are the protocols as pure state machines. Around them, [`process`] serves sockets in a process
//! that outlives the agent. The agent's [`Speaker`] keeps that process running while there are peers.
//!
//! The speaker only announces. It learns no route, and accepts no connection.
//!
//! Refuses to know: what a prefix stands for, and when it should be announced.

#![deny(unsafe_code)]

pub mod bfd;
mod config;
mod files;
mod handle;
mod invalid;
mod message;
mod peer;
pub mod process;
mod protocol;
mod route;
pub mod session;
mod sys;
mod tables;

pub use config::Config;
pub use handle::Speaker;
pub use invalid::Invalid;
pub use process::PROCESS_ARGUMENT;
pub use route::COMMUNITIES_MAX;
