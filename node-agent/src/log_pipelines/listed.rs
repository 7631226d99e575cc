//! The pipelines that the control plane has sent, read.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::log_pipeline::LogPipelineSpec;
use fairlead_proto_node as node;

/// By uid.
pub(super) type Listed = BTreeMap<String, Pipeline>;

pub(super) struct Pipeline {
    pub(super) message: node::LogPipeline,
    pub(super) spec: LogPipelineSpec,
    /// The uids that the selected pods have on this node.
    pub(super) pods: BTreeSet<String>,
}

/// `mirrors` has the uids of static pods, by those of their mirrors.
pub(super) fn read(sent: &node::LogPipelines, mirrors: &BTreeMap<String, String>) -> Listed {
    let read = sent.pipelines.iter().filter_map(|message| {
        let pods = message
            .pods
            .iter()
            .map(|uid| mirrors.get(uid).unwrap_or(uid));
        let pipeline = Pipeline {
            message: message.clone(),
            spec: crate::sent_object::read("LogPipeline", &message.spec_json)?,
            pods: pods.cloned().collect(),
        };
        Some((message.uid.clone(), pipeline))
    });
    read.collect()
}
