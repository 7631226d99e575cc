//! The question that a node's registry asks the control plane about a node that wants an image from it.

use serde::{Deserialize, Serialize};

/// A node may POST a [`Question`] here, and gets a [`Verdict`].
pub const PATH: &str = "/fairlead/v1/peer-review";

/// Who asks the registry for what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The asking node's certificate, in DER. The registry has verified its signature.
    pub certificate: Vec<u8>,
    /// `REGISTRY/REPOSITORY`.
    pub location: String,
}

/// The control plane's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Why the certificate no longer counts.
    pub refusal: Option<String>,
    /// Whether a pod on the asking node names an image of that repository.
    pub is_needed: bool,
}
