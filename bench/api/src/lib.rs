//! A real member of the control plane and fast connections to its API, for the benchmarks that need one.

#![forbid(unsafe_code)]

mod connection;
mod control;
mod kubernetes;
pub mod load;
mod wire;

pub use connection::{Call, Connection, Login, send_all};
pub use control::{Control, cpu_time};
pub use kubernetes::{Kubernetes, Programs};
pub use wire::Wire;
