//! A member's own configuration: `control.toml` and the files beside it.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use fairlead_api::FamilyRanges;
use fairlead_client::Kubeconfig;
use ipnetwork::IpNetwork;
use serde::{Deserialize, Serialize};

use crate::options::Options;

/// The REST API (kubectl).
pub(crate) const API_PORT: u16 = 6443;
/// gRPC of the agents.
pub(crate) const NODE_PORT: u16 = 6444;
/// gRPC of the other members.
pub(crate) const PEER_PORT: u16 = 6445;

/// `init` and `join` write this file into the member's data directory. The member reads it when it
/// starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The cluster's settings. They must be the same on every member. Only `vip_pools` may change after
    /// `init`.
    pub(crate) cluster: Cluster,
    /// This member's identity.
    pub(crate) member: Member,
    /// Optional settings. If you pass `run` a flag with the same name as a key, the flag wins. A member that joins does
    /// not inherit these settings from the other members.
    #[serde(default, skip_serializing_if = "Options::is_empty")]
    pub(crate) options: Options,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cluster {
    /// A random id. Members refuse to work with a member that has a different cluster id.
    pub(crate) id: String,
    /// The range of all pods' addresses, or one of each family.
    pub(crate) cluster_cidr: FamilyRanges,
    /// The ranges of ClusterIPs. They must have the same IP families as `cluster_cidr`, in the same order.
    pub(crate) service_cidr: FamilyRanges,
    /// The ranges of addresses for Services of type LoadBalancer.
    pub(crate) vip_pools: Vec<IpNetwork>,
    /// The key of the nodes' flow hash: 32 hexadecimal digits.
    pub(crate) hash_seed: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Member {
    /// The member's name, unique among members.
    pub(crate) name: String,
    /// A random id that is never reused. A member that has lost its data joins with a new one.
    pub(crate) id: u64,
    /// The address that all of the member's ports listen on.
    pub(crate) advertise: IpAddr,
    /// The URL of the member that this one joined through. That member is needed only when this member starts for the
    /// first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) join_through: Option<String>,
}

impl Cluster {
    /// The seed's 16 bytes.
    pub(crate) fn hash_seed_bytes(&self) -> anyhow::Result<Vec<u8>> {
        let digits = &self.hash_seed;
        if digits.len() != 32 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            bail!("cluster.hash_seed must be 32 hexadecimal digits");
        }
        (0..16)
            .map(|index| u8::from_str_radix(&digits[2 * index..2 * index + 2], 16))
            .collect::<Result<_, _>>()
            .context("cluster.hash_seed")
    }

    /// The address of Service `kubernetes`: the first of the primary family's range.
    pub(crate) fn kubernetes_service_ip(&self) -> Option<IpAddr> {
        self.service_cidr.first().iter().nth(1)
    }
}

impl Member {
    /// Where this member listens for `port`.
    pub(crate) fn listen(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.advertise, port)
    }

    /// How other members reach this one.
    pub(crate) fn peer_endpoint(&self) -> String {
        format!("https://{}", self.listen(PEER_PORT))
    }
}

/// The address of a member, which all its ports are on.
pub(crate) fn peer_ip(member: &fairlead_store::Member) -> Option<IpAddr> {
    let peer: SocketAddr = member.endpoint.strip_prefix("https://")?.parse().ok()?;
    Some(peer.ip())
}

/// The paths below a member's data directory.
pub(crate) struct Layout(PathBuf);

impl Layout {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self(data_dir.to_owned())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.0
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.0.join("control.toml")
    }

    pub(crate) fn admin_kubeconfig(&self) -> PathBuf {
        self.0.join("admin.kubeconfig")
    }

    /// The credentials of the commands that ask the running member.
    pub(crate) fn load_admin(&self) -> anyhow::Result<Kubeconfig> {
        let path = self.admin_kubeconfig();
        if self.config().exists() && !path.exists() {
            bail!(
                "{} is missing. Copy it back, or copy another member's and set its `server` to this one",
                path.display()
            );
        }
        Ok(Kubeconfig::load(&path)?)
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.0.join("store")
    }

    /// An empty file from `init`. It allows one run to found the cluster, and that run removes it.
    pub(crate) fn first_start(&self) -> PathBuf {
        self.0.join("first-start")
    }

    /// The address of `init --api-address`, until a run has put it into the store.
    pub(crate) fn first_api_address(&self) -> PathBuf {
        self.0.join("api-address.toml")
    }

    /// A [`Joining`](crate::membership::Joining), from `join` until the member votes.
    pub(crate) fn joining(&self) -> PathBuf {
        self.0.join("joining.toml")
    }

    /// An empty file, from the time when a joined member first voted. It outlives a lost store.
    pub(crate) fn has_voted(&self) -> PathBuf {
        self.0.join("has-voted")
    }

    /// The folder of the certificates and their keys.
    pub(crate) fn pki(&self) -> PathBuf {
        self.0.join("pki")
    }

    /// A certificate or key: `ca`, `peer-ca`, `api`, `peer`.
    pub(crate) fn certificate(&self, name: &str) -> PathBuf {
        self.pki().join(format!("{name}.pem"))
    }

    /// The [`Trust`](fairlead_credentials::Trust), from the first rotation on. `ca` and `peer-ca` are then copies of the
    /// authorities that sign.
    pub(crate) fn rotated_authorities(&self) -> PathBuf {
        self.0.join("pki/authorities.json")
    }

    /// The key of a [`certificate`](Self::certificate).
    pub(crate) fn key(&self, name: &str) -> PathBuf {
        self.pki().join(format!("{name}.key"))
    }

    /// Makes the directory, readable by its owner alone, and refuses one that is in use.
    pub(crate) fn create(&self) -> anyhow::Result<()> {
        let config = self.config();
        if config.exists() {
            bail!(
                "{} exists: this host is a member already (to start over, remove {})",
                config.display(),
                self.0.display()
            );
        }
        Ok(fairlead_config::create_private(&[
            self.0.clone(),
            self.pki(),
        ])?)
    }

    pub(crate) fn load_config(&self) -> anyhow::Result<Config> {
        let path = self.config();
        fairlead_config::load(&path)?.with_context(|| {
            format!(
                "{} does not exist: run `fairlead-control init` or `fairlead-control join` first",
                path.display()
            )
        })
    }

    /// Written last by init and join: a directory with a configuration is complete.
    pub(crate) fn save_config(&self, config: &Config) -> anyhow::Result<()> {
        Ok(fairlead_config::save(&self.config(), config)?)
    }
}
