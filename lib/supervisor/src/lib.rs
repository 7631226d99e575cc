//! Supervises a daemon: a process that the agent starts, and that goes on serving while the agent is away.
//!
//! In the agent, a [`Supervisor`] adopts the daemon that listens at a Unix socket, or starts one. It restarts a daemon
//! that ends, and replaces one that runs another program file. The daemon calls [`detach`], and serves the agent's
//! requests with a [`Listener`]. It ends only when it is [stopped](stop).
//!
//! Requests and replies are protobuf messages, so either side may be older. **Field 3 of a request is reserved**
//! for the order to stop.
//!
//! Refuses to know: what a daemon does, and what its requests mean.

#![forbid(unsafe_code)]

mod connection;
mod life;
mod listener;
mod protocol;
mod supervisor;

pub use connection::{Connection, kill, stop};
pub use fairlead_privileges::descriptors;
pub use life::mark_life;
pub use listener::{Listener, detach};
pub use supervisor::{Daemon, Supervisor};
