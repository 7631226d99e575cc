//! Running a node's pods: images, sandboxes, containers, probes, volumes, logs.
//!
//! [`Pods`] is told which pods the node has and reports what becomes of them. It owns everything
//! a pod is made of on the node, except for its network, which it asks a [`PodNetwork`] for. It
//! refuses to know where pods come from (no API, no session), and what their packets do.
//!
//! One way: `assign → worker → plan → runtime → shim → container`, and back: `shim → worker →
//! status → Report`. Containers are held by a small process a pod ([`shim_main`]), or by a
//! runtime of the CRI, so that the agent may be restarted without a pod noticing.

#![deny(unsafe_code)]

mod cgroup;
mod cni;
mod config;
mod devices;
mod eviction;
mod files;
mod ledger;
mod logs;
mod machine;
mod names;
mod network_files;
mod objects;
mod pod;
mod pods;
mod pressure;
mod probes;
mod report;
mod runtime;
mod seccomp;
mod settings;
mod shim;
mod spec;
mod storage;
mod streams;
mod sys;
mod tokens;
mod turns;
mod users;
mod volumes;
mod worker;

pub use cni::{cni_main, is_cni_call};
pub use config::Config;
pub use logs::LogRequest;
pub use machine::{allocatable, missing_capabilities, node_info, node_resources};
pub use objects::Objects;
pub use pods::{Error, Offer, Pods};
pub use pressure::Pressure;
pub use report::{
    ClusterDns, ClusterService, ClusterServicePort, Event, NetworkError, PodNetwork, Report,
};
pub use runtime::RuntimeError;
pub use settings::{Eviction, RuntimeSettings, Settings, Shutdown, Swap, Topology};
pub use shim::{SHIM_ARGUMENT, shim_main};
pub use storage::{DriverInfo, StorageObjects};
pub use tokens::{TokenIssuer, TokenRequest};
