//! A node's report about its part in the encryption.

use std::collections::BTreeMap;

use fairlead_dataplane_common::protocol::WIREGUARD_PORTS;
use fairlead_plan::desired::PublicKey;
use fairlead_plan::encryption::port;
use fairlead_types::NodeName;

/// This node's part in the encryption between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptionStatus {
    /// Whether the desired state has encryption, in whichever phase.
    pub is_wanted: bool,
    /// The step that the node has carried out; 0 while it has not.
    pub step: u64,
    /// Its public keys, by generation.
    pub keys: BTreeMap<u64, PublicKey>,
    /// Whether it must encrypt and cannot, so that its pods reach no other node.
    pub is_cut_off: bool,
    /// Why it cannot do its part.
    pub fault: Option<EncryptionFault>,
}

/// Why a node cannot encrypt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionFault {
    /// One word, as in a condition.
    pub reason: &'static str,
    /// The fault in a few words, for a table.
    pub brief: &'static str,
    /// The fault and its remedy.
    pub message: String,
}

impl EncryptionFault {
    pub(super) fn no_wireguard() -> Self {
        Self {
            reason: "NoWireGuard",
            brief: "this node's kernel lacks WireGuard",
            message: "its kernel lacks WireGuard: install the module `wireguard`, or boot a kernel that has it".to_owned(),
        }
    }

    pub(super) fn of_device(generation: u64, error: &str) -> Self {
        let port = port(generation);
        Self {
            reason: "DeviceFailed",
            brief: "this node's WireGuard device fails",
            message: format!("its WireGuard device for UDP port {port} cannot be set up: {error}"),
        }
    }

    pub(super) fn no_handshake(node: &NodeName, others: usize) -> Self {
        let others = match others {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let [first, second] = WIREGUARD_PORTS;
        Self {
            reason: "NoHandshake",
            brief: "a handshake is missing",
            message: format!(
                "it has no handshake with node {node}{others}: let UDP ports {first} and {second} pass between all nodes"
            ),
        }
    }
}
