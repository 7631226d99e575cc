//! Runs packets through the real, loaded programs with `BPF_PROG_TEST_RUN`. A [`World`] fills a node's maps
//! directly, [`frame`] builds and reads packets, and the tables in `tests/` list the expected results.
//!
//! The tests need root and the built object. Without them, see [`World::open`].

mod context;
pub mod dual;
pub mod fragments;
pub mod frame;
pub mod frame_v6;
pub mod node;
pub mod sctp;
mod segment;
mod service;
mod spare;
mod transport;
mod world;

pub use service::{Client, Service, key_of};
pub use world::{
    CAPACITIES, CLIENT, CLIENT_V6, NODE_1, NODE_1_V6, NODE_2, NODE_2_MAC, NODE_3, Outcome, POD_1,
    POD_1_V6, POD_2, POD_2_V6, POD_3, VIP, VIP_V6, Verdict, World, is_root_missing,
    stay_on_one_cpu,
};
