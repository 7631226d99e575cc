//! The table `[images]` of a node's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use url::Url;

use crate::{Error, Proxies};

/// How a node pulls and collects images.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Patterns of the images that the node may get from registries and mirrors. An empty list
    /// allows none [default: all].
    pub allow: Option<Vec<String>>,
    /// Nodes that run `fairlead-agent registry`. The node asks them for an image first, in this order.
    pub peers: Vec<SocketAddr>,
    /// A request fails if the server sends nothing for this long.
    pub stall_seconds: NonZero<u32>,
    /// How many layers of one image are downloaded at once.
    pub parallel_layers: NonZero<usize>,
    /// A pull fails if the layers that it unpacks have more GiB than this.
    pub unpacked_gib_max: NonZero<u32>,
    /// A pull fails if the layers that it unpacks have more files than this.
    pub unpacked_files_max: NonZero<u32>,
    /// The node starts to delete unused images when this percentage of the disk is used. 100 turns the deletion off.
    pub gc_high_percent: u8,
    /// The node stops deleting unused images when the disk's use has fallen to this percentage.
    pub gc_low_percent: u8,
    /// The node does not delete an image that a container has used within this time.
    pub gc_unused_seconds: u32,
    /// How to reach one registry or mirror. `NAME` is its `"HOST[:PORT]"`.
    pub registries: BTreeMap<String, RegistrySettings>,
    /// Kubelet's credential provider plugins: programs that supply credentials.
    pub credential_providers: Vec<CredentialProvider>,
    /// Comes from the environment, not from the file.
    #[serde(skip)]
    pub proxies: Proxies,
    /// For [`Self::peers`]. The agent supplies it.
    #[serde(skip)]
    pub node_certificate: Option<NodeCertificate>,
    /// The node evicts pods if less of the disk is free. The agent supplies it.
    #[serde(skip)]
    pub eviction_disk_percent: u8,
    /// The same for inodes.
    #[serde(skip)]
    pub eviction_inodes_percent: u8,
}

/// How to reach one registry or mirror.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistrySettings {
    /// `HOST[:PORT][/PREFIX]` of the registries to try before this one, in order. A mirror may have
    /// a table of its own.
    pub mirrors: Vec<String>,
    /// Use HTTP without TLS.
    pub plain_http: bool,
    /// A PEM file of authorities to trust in addition to the system's.
    pub authority: Option<PathBuf>,
    /// A PEM file with a client certificate and its key.
    pub client_certificate: Option<PathBuf>,
}

/// A kubelet credential provider plugin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialProvider {
    /// The program.
    pub command: PathBuf,
    /// Its arguments.
    #[serde(default)]
    pub args: Vec<String>,
    /// Environment variables in addition to the agent's.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Patterns of the images for which the node asks this plugin.
    pub match_images: Vec<String>,
    /// How long to keep a response that has no `cacheDuration`.
    #[serde(default)]
    pub default_cache_seconds: u32,
}

/// The PEM files that identify a node. They are read for each use, because the agent renews them.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeCertificate {
    /// The node's certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The cluster's authority.
    pub authority: PathBuf,
}

impl Default for Settings {
    /// The thresholds are kubelet's, and the number of layers is containerd's.
    fn default() -> Self {
        Self {
            allow: None,
            peers: Vec::new(),
            stall_seconds: const { NonZero::new(60).unwrap() },
            parallel_layers: const { NonZero::new(3).unwrap() },
            unpacked_gib_max: const { NonZero::new(256).unwrap() },
            unpacked_files_max: const { NonZero::new(4_000_000).unwrap() },
            gc_high_percent: 85,
            gc_low_percent: 80,
            gc_unused_seconds: 120,
            registries: BTreeMap::new(),
            credential_providers: Vec::new(),
            proxies: Proxies::default(),
            node_certificate: None,
            eviction_disk_percent: 0,
            eviction_inodes_percent: 0,
        }
    }
}

impl Settings {
    /// Whether nothing is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn stall(&self) -> Duration {
        Duration::from_secs(self.stall_seconds.get().into())
    }

    /// Checks what the types cannot.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let refuse = |problem: String| Err(Error::Other(format!("images.{problem}")));
        if self.gc_high_percent > 100 {
            return refuse("gc_high_percent must be at most 100".to_owned());
        }
        if self.gc_low_percent > self.gc_high_percent {
            return refuse("gc_low_percent must be at most gc_high_percent".to_owned());
        }
        let is_host = |text: &str| {
            !text.ends_with(':')
                && !text.contains(['/', '@', '*'])
                && Url::parse(&format!("https://{text}")).is_ok()
        };
        for (host, registry) in &self.registries {
            if !is_host(host) {
                return refuse(format!("registries.{host:?}: write HOST[:PORT]"));
            }
            for mirror in &registry.mirrors {
                if !mirror.split('/').next().is_some_and(is_host) {
                    return refuse(format!(
                        "registries.{host:?}.mirrors: write HOST[:PORT][/PREFIX], not {mirror:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bad_settings_are_refused_with_the_fields_name() {
        for (given, expected) in [
            (json!({"gc_high_percent": 101}), "images.gc_high_percent"),
            (json!({"gc_high_percent": 70}), "images.gc_low_percent"),
            (
                json!({"registries": {"https://a": {}}}),
                "write HOST[:PORT]",
            ),
            (
                json!({"registries": {"a": {"mirrors": ["http://b"]}}}),
                "images.registries.\"a\".mirrors",
            ),
        ] {
            let settings: Settings = serde_json::from_value(given).unwrap();
            let error = settings.check().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
