//! Encryption between nodes: its setting and status in the VPC `default`, and the nodes' reports in their annotations.

use base64::{Engine, engine::general_purpose::STANDARD};
use k8s_openapi::{api::core::v1::Node, apimachinery::pkg::apis::meta::v1::Time};
use serde::{Deserialize, Serialize};

/// The annotation of a Node with its public keys, by generation: `3:BASE64,4:BASE64`.
pub const PUBLIC_KEYS: &str = "net.fairlead.io/public-keys";
/// The annotation of a Node with the last [`EncryptionStatus::step`] that it has carried out.
pub const STEP: &str = "net.fairlead.io/encryption-step";
/// The condition of a Node that is true while the node cannot do its part.
pub const UNAVAILABLE: &str = "EncryptionUnavailable";

/// The default of [`EncryptionSpec::key_lifetime_seconds`]: a week.
pub const KEY_LIFETIME_SECONDS: i64 = 7 * 24 * 3600;
/// Its minimum. Each rotation sends every node its whole state several times.
pub const KEY_LIFETIME_SECONDS_MIN: i64 = 60;

/// The setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EncryptionSpec {
    /// Whether nodes encrypt. You can change this while the cluster carries traffic.
    pub enabled: bool,
    /// The age at which all nodes replace their keys; at least 60. Defaults to 604800, a week.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_lifetime_seconds: Option<i64>,
    /// Any text, such as a date. A change makes all nodes replace their keys at once.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rotation: String,
}

/// How far the nodes have come.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EncryptionStatus {
    /// `Plain` or `Encrypted`. While encryption is being turned on, the phases are `MakingKeys`, `AddingPeers`,
    /// `Greeting`, `Switching` and `Enforcing`. While it is being turned off, they are `AcceptingPlain` and
    /// `SendingPlain`.
    pub phase: Phase,
    /// A counter that rises with each new phase. Each node reports the last step that it has finished in its annotation
    /// `net.fairlead.io/encryption-step`.
    pub step: u64,
    /// When the phase began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// A counter that rises each time the nodes are told to make new keys.
    pub key_generation: u64,
    /// When the nodes were last told to make new keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_made_at: Option<Time>,
    /// Whether the previous keys are still in use.
    #[serde(skip_serializing_if = "crate::network::is_default")]
    pub rotating: bool,
    /// The value of `spec.encryption.rotation` for which the newest keys were made.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rotation: String,
    /// The node that delays the phase, and the reason.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The phases, in their order. A rotation runs from `MakingKeys` to `Encrypted` again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Encryption is off.
    #[default]
    Plain,
    /// Each node makes a key, and reports the public one.
    MakingKeys,
    /// Each node learns the keys of the others, and can then decrypt.
    AddingPeers,
    /// Each pair of nodes completes a handshake, which proves that the network lets WireGuard pass.
    Greeting,
    /// Each node begins to encrypt with the new keys.
    Switching,
    /// Each node begins to refuse plain packets, and destroys its previous key.
    Enforcing,
    /// Encryption is in force.
    Encrypted,
    /// Each node accepts plain packets again.
    AcceptingPlain,
    /// Each node sends in plain again.
    SendingPlain,
}

impl Phase {
    /// Whether the phase ends once all nodes have reported it.
    pub fn awaits_nodes(self) -> bool {
        !matches!(self, Self::Plain | Self::Encrypted)
    }
}

/// A WireGuard public key.
pub type PublicKey = [u8; 32];

/// The value of [`PUBLIC_KEYS`]. Keys are spelled as wg(8) spells them.
pub fn keys_text(keys: impl IntoIterator<Item = (u64, PublicKey)>) -> String {
    let keys = keys.into_iter();
    let texts = keys.map(|(generation, key)| format!("{generation}:{}", STANDARD.encode(key)));
    Vec::from_iter(texts).join(",")
}

/// A node's public keys, with their generations. A key that cannot be read counts as missing.
pub fn keys_of(node: &Node) -> impl Iterator<Item = (u64, PublicKey)> {
    let texts = annotation(node, PUBLIC_KEYS).unwrap_or_default().split(',');
    texts.filter_map(|text| {
        let (generation, key) = text.split_once(':')?;
        let key = STANDARD.decode(key).ok()?;
        Some((generation.parse().ok()?, key.try_into().ok()?))
    })
}

/// The last step that a node has carried out.
pub fn step_of(node: &Node) -> Option<u64> {
    annotation(node, STEP)?.parse().ok()
}

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.metadata.annotations.as_ref()?.get(key)?.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_come_back_and_garbled_ones_are_missing() {
        let keys = [(3, [1; 32]), (4, [2; 32])];
        let text = format!("{},5:c2hvcnQ=,x:y,,6", keys_text(keys));
        let node = json!({"metadata": {"annotations": {PUBLIC_KEYS: text}}});
        let node: Node = serde_json::from_value(node).unwrap();
        assert_eq!(Vec::from_iter(keys_of(&node)), keys);
        assert_eq!(step_of(&node), None);
    }
}
