//! Agents' reports about encryption.

use fairlead_api::encryption::{PUBLIC_KEYS, STEP, keys_text};
use fairlead_objects::{ObjectName, annotate};
use fairlead_proto_node::EncryptionReport;
use k8s_openapi::api::core::v1::Node;

use super::{Error, Reports};

/// A node has two keys during a rotation, and otherwise one.
const KEYS_MAX: usize = 2;

impl Reports {
    /// Writes the node's public keys and its step to the Node. One write holds both, so a step never precedes its keys.
    pub(crate) async fn encryption(&self, report: &EncryptionReport) -> Result<(), Error> {
        let keys = report.keys.iter().take(KEYS_MAX);
        let keys =
            keys.filter_map(|key| Some((key.generation, key.public_key[..].try_into().ok()?)));
        let step = match report.step {
            0 => String::new(),
            step => step.to_string(),
        };
        let values = [(PUBLIC_KEYS, keys_text(keys)), (STEP, step)];
        let change = |node: &mut Node| {
            for (key, value) in &values {
                if !value.is_empty() {
                    annotate(node, key, value);
                } else if let Some(annotations) = &mut node.metadata.annotations {
                    annotations.remove(*key);
                }
            }
        };
        let name = ObjectName::cluster(&self.node);
        self.done(self.writer.update::<Node>(&name, None, change).await)
    }
}
