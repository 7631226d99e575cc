//! The mover: the process that runs the node's restic in a pod, to save, check, list or restore one claim.
//!
//! [`fairlead_api::volume_backup::mover`] is its contract with the control plane. This crate also says what the node
//! must lend it: [`node_mounts`], and the commands of [`hook`]. It knows no schedule, no other run and no API server.

#![forbid(unsafe_code)]

mod backup;
mod catalog;
mod failure;
pub mod hook;
mod image;
mod listing;
mod log;
mod mover;
mod paths;
mod repository;
mod restic;
mod restore;

pub use image::{ACCOUNTS, ENTRYPOINT, node_mounts};
pub use mover::main;

/// The first argument of the agent's program that makes it a mover.
pub const PROCESS_ARGUMENT: &str = "mover";
