//! The node's container images.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// One name in a node's store of images.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// The complete name.
    pub name: String,
    /// The digest of the image's config.
    pub id: String,
    /// The digest of its manifest. Some archives have none.
    pub digest: Option<String>,
    /// The size of its layers before unpacking. Unknown for imports by older agents.
    pub bytes: Option<u64>,
    /// How it came to the node.
    pub origin: Origin,
    /// Whether pods need a pull secret to use it.
    pub private: bool,
    /// Whether a container uses it.
    pub in_use: bool,
}

/// How an image came to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    /// From an archive.
    Imported,
    /// From a registry or a peer.
    Pulled,
}

/// The body of `POST /images`, which only an agent's socket accepts. The reply lists the affected names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// Pull this image with the node's credentials.
    Pull(String),
    /// Import the archive at this absolute path.
    Import(PathBuf),
    /// Remove this name.
    Remove(String),
}
