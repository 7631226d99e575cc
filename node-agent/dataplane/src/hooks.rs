//! Attaches programs to XDP, TC and cgroup hooks.

pub(crate) mod filters;
pub mod links;
pub mod xdp;
