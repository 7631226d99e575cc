//! A captured Ethernet frame with its decoded headers.

use serde::{Deserialize, Serialize};

use crate::values::OrderedMap;

/// An Ethernet frame, or the start of one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Frame {
    /// The number of captured bytes.
    pub length: usize,
    /// The headers, outermost first.
    pub layers: Vec<Layer>,
    /// The captured bytes in hexadecimal.
    pub bytes: String,
}

/// One decoded header.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Layer {
    /// The protocol, such as `IPv4` or `VXLAN`.
    pub name: String,
    /// The header's position in the frame, in bytes.
    pub offset: usize,
    /// The header's fields as text. Their names depend on the protocol.
    pub fields: OrderedMap<String>,
}

/// The source or the destination of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End<'a> {
    /// An IP address, or a MAC address if the frame has no IP header.
    pub address: &'a str,
    /// The port, if a transport header was captured.
    pub port: Option<u16>,
}

impl Frame {
    /// The source and the destination in the innermost captured headers.
    pub fn ends(&self) -> Option<[End<'_>; 2]> {
        let mut ends = None;
        for Layer { fields, .. } in &self.layers {
            if let (Some(from), Some(to)) = (fields.get("source"), fields.get("destination")) {
                ends = Some([from, to].map(|address| End {
                    address,
                    port: None,
                }));
            }
            let ports = [fields.get("sourcePort"), fields.get("destinationPort")];
            for (end, port) in ends.iter_mut().flatten().zip(ports) {
                end.port = port.and_then(|port| port.parse().ok()).or(end.port);
            }
        }
        ends
    }
}

/// Encodes bytes for [`Frame::bytes`].
pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes [`Frame::bytes`]. Returns `None` unless `digits` consists of hexadecimal pairs.
pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    (0..digits.len())
        .step_by(2)
        .map(|index| u8::from_str_radix(digits.get(index..index + 2)?, 16).ok())
        .collect()
}
