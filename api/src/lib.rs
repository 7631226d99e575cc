//! Resource types of the Kubernetes API as Fairlead serves them, and everything that can be said
//! about an object without doing I/O: names, identities, the kinds, decoding,
//! defaulting, validation, patching, selectors, printer columns, OpenAPI.
//!
//! Refuses to know: sockets, clocks, storage, the dataplane's maps.

#![forbid(unsafe_code)]

pub mod balancing;
pub mod catalog;
pub mod claims;
pub mod cluster_dns;
pub mod continuation;
pub mod conversion;
pub mod cron;
pub mod decode;
pub mod discovery;
pub mod duration;
pub mod encode;
pub mod flow_control;
pub mod footprint;
pub mod generation;
pub mod indexes;
pub mod json;
mod json_path;
pub mod kinds;
pub mod metadata;
pub mod network;
pub mod node_policy;
pub mod object;
pub mod openapi;
mod own_keys;
pub mod ownership;
pub mod patch;
pub mod policy;
pub mod qos;
mod ranges;
pub mod resource;
pub mod schema;
pub mod selector;
pub mod state;
pub mod status;
pub mod storage;
pub mod structural;
pub mod table;

pub use fairlead_syntax::{names, quantity};
pub use fairlead_types::{
    BackendId, Generation, Index, NodeName, Pairs, Revision, RevisionedBytes, ServiceId, VpcId,
    error_chain,
};
pub use k8s_openapi;
pub use object::Encoded;
pub use ranges::{FamilyRanges, InvalidRanges};
