//! What this machine is already, by the files of `fairlead-control` and `fairlead-agent`.
//!
//! The types name only the keys that matter here, so they read the files of any version.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use anyhow::Result;
use ipnetwork::IpNetwork;
use serde::{Deserialize, Deserializer, de::Error};

/// The data directories that the systemd units name.
pub(crate) const MEMBER_DIR: &str = "/var/lib/fairlead/control";
pub(crate) const NODE_DIR: &str = "/var/lib/fairlead/agent";

/// `init` and `join` write these files last, so a directory that has its file is complete.
pub(crate) const MEMBER_FILE: &str = "/var/lib/fairlead/control/control.toml";
pub(crate) const NODE_FILE: &str = "/var/lib/fairlead/agent/agent.toml";

pub(crate) const ADMIN_KUBECONFIG: &str = "/var/lib/fairlead/control/admin.kubeconfig";

#[derive(Default)]
pub(crate) struct Installed {
    pub(crate) member: Option<Member>,
    pub(crate) node: Option<Node>,
    /// The certificates of the cluster's authorities, as PEM.
    pub(crate) authorities: Option<String>,
    /// A member has run here, whether or not its `control.toml` is left.
    pub(crate) has_store: bool,
    /// `fairlead disk add` has run here.
    pub(crate) has_pool: bool,
    /// The addresses of the members that the files name. Some may be outdated.
    pub(crate) known_members: Vec<IpAddr>,
}

/// `control.toml`.
#[derive(Deserialize)]
pub(crate) struct Member {
    pub(crate) cluster: Cluster,
    #[serde(rename = "member")]
    pub(crate) own: Identity,
    #[serde(default)]
    pub(crate) options: Options,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Options {
    pub(crate) tls_san: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct Cluster {
    pub(crate) id: String,
    #[serde(deserialize_with = "ranges")]
    pub(crate) cluster_cidr: Vec<IpNetwork>,
    #[serde(deserialize_with = "ranges")]
    pub(crate) service_cidr: Vec<IpNetwork>,
    pub(crate) vip_pools: Vec<IpNetwork>,
}

#[derive(Deserialize)]
pub(crate) struct Identity {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) advertise: IpAddr,
    pub(crate) join_through: Option<String>,
}

/// `agent.toml`.
#[derive(Deserialize)]
pub(crate) struct Node {
    #[serde(rename = "node_name")]
    pub(crate) name: String,
    address: IpAddr,
    other_address: Option<IpAddr>,
    pub(crate) external_address: Option<IpAddr>,
    pub(crate) uplinks: Vec<String>,
    control_endpoints: Vec<SocketAddr>,
}

/// The agent's `members.toml`.
#[derive(Deserialize)]
struct Learned {
    endpoints: Vec<SocketAddr>,
}

impl Installed {
    pub(crate) fn read() -> Result<Self> {
        let (member_dir, node_dir) = (Path::new(MEMBER_DIR), Path::new(NODE_DIR));
        let member: Option<Member> = fairlead_config::load(Path::new(MEMBER_FILE))?;
        let node: Option<Node> = fairlead_config::load(Path::new(NODE_FILE))?;
        let dir = (member.as_ref().map(|_| member_dir)).or(node.as_ref().map(|_| node_dir));
        let authorities = dir.and_then(|dir| fs::read_to_string(dir.join("pki/ca.pem")).ok());

        let own = member.as_ref().map(|member| &member.own);
        let through = own.and_then(|own| ip_of_url(own.join_through.as_deref()?));
        // The agent ignores this file too if it is damaged.
        let learned = fairlead_config::load::<Learned>(&node_dir.join("members.toml"));
        let learned = learned.ok().flatten().map(|learned| learned.endpoints);
        let configured = node.iter().flat_map(|node| &node.control_endpoints);
        let dialled = learned.iter().flatten().chain(configured);
        let named = own.map(|own| own.advertise).into_iter();
        let mut known_members = Vec::new();
        for ip in named.chain(dialled.map(SocketAddr::ip)).chain(through) {
            if !known_members.contains(&ip) {
                known_members.push(ip);
            }
        }
        let store = fs::read_dir(member_dir.join("store")).into_iter().flatten();
        Ok(Self {
            member,
            node,
            authorities,
            has_store: store.flatten().any(|it| it.file_name() != "lost+found"),
            has_pool: node_dir.join(crate::disk::MARKER_FILE).exists(),
            known_members,
        })
    }

    pub(crate) fn name(&self) -> Option<&str> {
        let of_member = self.member.as_ref().map(|member| member.own.name.as_str());
        let of_node = self.node.as_ref().map(|node| node.name.as_str());
        of_node.or(of_member)
    }
}

impl Cluster {
    /// The ranges of pods and Services.
    pub(crate) fn ranges(&self) -> Vec<IpNetwork> {
        [&self.cluster_cidr[..], &self.service_cidr].concat()
    }
}

impl Node {
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        Vec::from_iter([self.address].into_iter().chain(self.other_address))
    }
}

/// The address in a member's endpoint, `https://IP:PORT`.
pub(crate) fn ip_of_url(url: &str) -> Option<IpAddr> {
    let socket: SocketAddr = url.strip_prefix("https://")?.parse().ok()?;
    Some(socket.ip())
}

fn ranges<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<IpNetwork>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let parse = |range: &str| range.trim().parse().map_err(D::Error::custom);
    text.split(',').map(parse).collect()
}
