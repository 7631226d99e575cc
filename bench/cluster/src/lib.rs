//! Simulated nodes with their pods, for the benchmarks that need a large cluster.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod node;
