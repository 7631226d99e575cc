//! The format of container images (OCI image-spec): names, digests, manifests, and archives.
//!
//! Reads and writes files. It knows nothing of registries, nodes or pods.

#![forbid(unsafe_code)]

mod archive;
mod digest;
mod document;
mod pack;
mod reference;
mod spelling;

use std::io;

pub use archive::{Archive, ArchivedImage, ArchivedLayer, Extent};
pub use digest::{Digest, Hashing};
pub use document::{
    ConfigFile, DOCUMENT_BYTES_MAX, Descriptor, Document, INDEX_DEPTH_MAX, ImageConfig,
    MANIFEST_TYPES, Manifest, architecture, choose,
};
pub use pack::{Recipe, pack, pack_layers};
pub use reference::Reference;

/// Why an image cannot be read or written. Each message includes its cause, because it ends up in an event.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not an image's name.
    #[error(
        "{0:?} is not an image name: write [REGISTRY/]repository[:TAG][@sha256:HEX], with the repository in lower case"
    )]
    Name(String),
    /// The text has this many bytes, which is too many for an image's name.
    #[error("the image's name has {0} bytes, and may have {max}", max = reference::NAME_BYTES_MAX)]
    LongName(usize),
    /// The named document would take too much memory.
    #[error("{0} has more than {max} JSON values: make it smaller", max = document::VALUES_MAX)]
    ManyValues(String),
    /// A file operation failed: its description, and the cause.
    #[error("cannot {0}: {1}")]
    Io(String, io::Error),
    /// The archive has no image for this architecture.
    #[error("holds no image for this machine (neither an OCI index.json nor a manifest.json)")]
    NoImage,
    /// The archive lacks this file.
    #[error("{0} is missing")]
    Missing(String),
    /// The named document is malformed.
    #[error("cannot understand {0}: {1}")]
    Document(String, serde_json::Error),
    /// The text is not a digest.
    #[error("{0:?} is not a sha256 digest")]
    DigestForm(String),
    /// Content does not match its digest.
    #[error("{name} is damaged: its digest is {found}, not {expected}")]
    Digest {
        /// What the content is.
        name: String,
        /// The digest that refers to it.
        expected: Digest,
        /// The digest that it has.
        found: Digest,
    },
    /// The numbers of layers in the manifest and in the config differ.
    #[error("the manifest has {0} layers and the config {1}")]
    LayerCount(usize, usize),
}
