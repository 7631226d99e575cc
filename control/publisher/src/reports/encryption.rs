//! Agents' reports about encryption.

use fairlead_api::encryption::{PUBLIC_KEYS, PublicKey, STEP, keys_of, keys_text};
use fairlead_objects::{Cache, Object, ObjectName, annotate};
use fairlead_proto_node::EncryptionReport;
use k8s_openapi::api::core::v1::Node;

use super::{Error, Reports};
use crate::shared::Shared;

/// A node has two keys during a rotation, and otherwise one.
const KEYS_MAX: usize = 2;

impl Reports {
    /// Writes the node's public keys and its step to the Node. One write holds both, so a step never precedes its keys.
    pub(crate) async fn encryption(
        &self,
        shared: &Shared,
        report: &EncryptionReport,
    ) -> Result<(), Error> {
        let keys = report.keys.iter().take(KEYS_MAX);
        let keys =
            keys.filter_map(|key| Some((key.generation, key.public_key[..].try_into().ok()?)));
        let mut keys: Vec<(u64, PublicKey)> = keys.collect();
        let mut refused = Vec::new();
        // A node learns another's key only from a state, so the cache has it by then.
        keys.retain(|(_, key)| {
            let owner = other_owner(&shared.informer.cache(), &self.node, key);
            refused.extend(owner.iter().map(|owner| {
                format!(
                    "node {:?} is not allowed to report the public key of node {owner}: if it has replaced that \
                     node, delete the old Node and restart this agent",
                    self.node
                )
            }));
            owner.is_none()
        });
        self.tell_refused(refused).await;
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

/// The other node that has this key, unless `node` has it already. WireGuard knows a peer only by its key, so a
/// second node with the same key would get the first one's packets.
fn other_owner(cache: &Cache, node: &str, key: &PublicKey) -> Option<String> {
    let has_key = |node: &Node| keys_of(node).any(|(_, own)| own == *key);
    let own = cache.nodes.get(&ObjectName::cluster(node));
    if own.is_some_and(|own| has_key(own)) {
        return None;
    }
    let owner = cache.nodes.iter().find(|other| has_key(other))?;
    Some(owner.object_name().name)
}
