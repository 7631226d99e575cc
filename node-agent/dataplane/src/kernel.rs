//! Thin wrappers of kernel interfaces: `bpf(2)`, netlink, namespaces, sockets and clocks.

pub(crate) mod jiffies;
mod messages;
pub mod netlink;
pub mod netns;
pub(crate) mod nftables;
pub mod packet_socket;
pub(crate) mod raw_socket;
pub(crate) mod requests;
pub(crate) mod socket_diag;
pub(crate) mod sys;
pub(crate) mod token_bucket;
pub(crate) mod wireguard;

pub use sys::register_socket;
