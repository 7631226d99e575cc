//! A node's container images: imported from archives or pulled from registries, unpacked once, and collected
//! when the disk fills.
//!
//! [`Images`] is the store. [`push`] uploads an archive, and [`NodeRegistry`] serves a store to other nodes.
//! [`Remote`] asks a registry for tags and digests.
//! The crate knows nothing of pods: the caller decides when to pull, and when to try again.

#![forbid(unsafe_code)]

mod blobs;
mod credentials;
mod flatten;
mod node_registry;
mod overlay;
mod pattern;
mod push;
mod registry;
mod settings;
mod sources;
mod sparse;
mod store;
mod unpack;

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub use blobs::Progress;
pub use credentials::{Keyring, Login, PullSecret};
pub use fairlead_http::Proxies;
pub use fairlead_oci::ImageConfig;
pub use node_registry::{NodeRegistry, Referee};
pub use overlay::mount_layers;
pub use push::push;
pub use registry::{Dial, Remote, Stream};
pub use settings::{CredentialProvider, NodeCertificate, RegistrySettings, Settings};
pub use sparse::copy_sparse;
pub use store::{
    COLLECT_INTERVAL, FullDisk, Images, LayersInUse, Listed, Policy, Request, is_fuller_than,
};
pub use unpack::{STEPS, step_main};

/// The readers of a registry's bytes, for the fuzzer.
pub mod codec {
    pub use crate::{registry::challenge::Challenge, unpack::listing::list_layer};
}

/// An image whose layers are unpacked. The store's index holds it in this form.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Image {
    /// The digest of its config.
    pub id: String,
    /// The digest of its manifest. Some archives have none.
    pub manifest_digest: Option<String>,
    /// Its complete names.
    pub names: Vec<String>,
    /// Its directories in [`Images::layers_dir`], the lowest first.
    pub layers: Vec<String>,
    /// How to run it.
    pub config: ImageConfig,
    /// For a pulled image, `REGISTRY/REPOSITORY@DIGEST` of what its name resolved to.
    #[serde(default)]
    pub repo_digest: Option<String>,
    /// The size of its layers before unpacking. Older agents did not record it.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// The file names of its downloaded manifests, config and layers.
    #[serde(default)]
    pub blobs: Vec<String>,
}

/// Why an operation on images failed. Each message includes its cause, because it ends up in an event.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A server cannot be reached, stalled, or broke the connection.
    #[error("{0}")]
    Connection(String),
    /// A server answered with an error.
    #[error("{message}")]
    Refused {
        /// The HTTP status.
        status: http::StatusCode,
        /// The request, and the server's reason.
        message: String,
    },
    /// A name or an image is malformed.
    #[error(transparent)]
    Format(#[from] fairlead_oci::Error),
    /// A file operation failed: its description, and the cause.
    #[error("cannot {0}: {1}")]
    Io(String, io::Error),
    /// Anything else. No caller tells these apart.
    #[error("{0}")]
    Other(String),
}

impl Error {
    /// Leaves out the middle of a long message. It may quote megabytes of a registry's document or layer.
    fn shortened(self) -> Self {
        const END_BYTES: usize = 2048;
        let text = self.to_string();
        if text.len() <= 2 * END_BYTES {
            return self;
        }
        let [head, tail] =
            [END_BYTES, text.len() - END_BYTES].map(|at| text.floor_char_boundary(at));
        Self::Other(format!("{}...{}", &text[..head], &text[tail..]))
    }
}

/// Describes a failure to `verb` the file at `path`.
fn cannot(verb: &str, path: &Path) -> impl Fn(io::Error) -> Error + use<> {
    let operation = format!("{verb} {}", path.display());
    move |error| Error::Io(operation.clone(), error)
}

/// Runs file operations off the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let outcome = tokio::task::spawn_blocking(work).await;
    outcome.map_err(|error| Error::Other(error.to_string()))?
}
