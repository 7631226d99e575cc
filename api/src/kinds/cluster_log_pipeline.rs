//! A pipeline for the logs of any namespaces. It follows the rules of [`log_pipeline`](super::log_pipeline).

use super::definition::Builtin;
use super::log_pipeline::definition;
use crate::log_pipeline::ClusterLogPipeline;
use crate::resource::Resource;

/// The kind ClusterLogPipeline.
pub static CLUSTER_LOG_PIPELINE: Builtin =
    Builtin::new(|| Resource::new(definition::<ClusterLogPipeline>()));
