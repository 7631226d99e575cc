//! Two hosts on a switch, and what they have in common on both sides.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, Result, ensure};
use testbed::{NetNs, NetNsHandle};

/// The port that servers listen at, for TCP and UDP.
pub(crate) const PORT: u16 = 8080;
/// The port of services.
pub(crate) const SERVICE_PORT: u16 = 80;

/// How packets get from one pod to the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// Both are on one node.
    SameNode,
    /// On two nodes of a segment, without encapsulation.
    Native,
    /// On two nodes, in VXLAN.
    Vxlan,
}

impl Path {
    pub(crate) const ALL: [Self; 3] = [Self::SameNode, Self::Native, Self::Vxlan];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SameNode => "same node",
            Self::Native => "across nodes, native",
            Self::Vxlan => "across nodes, VXLAN",
        }
    }

    /// The number of the node that the server is on. The client is on the first.
    pub(crate) const fn server_node(self) -> u8 {
        match self {
            Self::SameNode => 1,
            Self::Native | Self::Vxlan => 2,
        }
    }
}

/// What a pod does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It asks.
    Client,
    /// It answers.
    Server,
}

/// Pods that can speak to each other, for as long as it lives.
pub(crate) trait Site {
    /// The pods.
    fn pair(&self) -> Pair;
}

/// Who asks, and who answers.
pub(crate) struct Pair {
    pub(crate) client: NetNsHandle,
    pub(crate) server: NetNsHandle,
    /// The server's own address.
    pub(crate) server_at: SocketAddr,
    /// The ClusterIP of a service that has only this server.
    pub(crate) service_at: SocketAddr,
}

/// Hosts on a switch.
pub(crate) struct Segment(NetNs);

impl Segment {
    pub(crate) fn new() -> Result<Self> {
        let switch = NetNs::unique("bench-switch")?;
        switch.ip("link add br0 type bridge")?;
        switch.ip("link set br0 up")?;
        Ok(Self(switch))
    }

    /// The host of this number, which routes.
    pub(crate) fn host(&self, number: u8) -> Result<NetNs> {
        let host = NetNs::unique("bench-host")?;
        let port = format!("port{number}");
        let peer = host.name();
        self.0.ip(&format!(
            "link add {port} type veth peer name eth0 netns {peer}"
        ))?;
        self.0.make_wire_like(&port)?;
        self.0.take_xdp_frames(&port)?;
        self.0.ip(&format!("link set {port} master br0 up"))?;
        host.make_wire_like("eth0")?;
        host.ip(&format!("address add {}/24 dev eth0", host_address(number)))?;
        host.ip("link set lo up")?;
        host.ip("link set eth0 up")?;
        host.sysctl("net.ipv4.ip_forward", "1")?;
        for device in ["all", "eth0"] {
            host.sysctl(&format!("net.ipv4.conf.{device}.rp_filter"), "0")?;
        }
        Ok(host)
    }

    /// Lets the switch drop frames that one node passes on as they are, or lets it no more.
    pub(crate) fn refuse_foreign_sources(&self, refuses: bool) -> Result<()> {
        let rules = if refuses {
            "table bridge guard { chain forward { type filter hook forward priority 0; \
             ether saddr & ff:f8:00:00:00:00 == 02:f8:00:00:00:00 drop; }; }"
        } else {
            "delete table bridge guard"
        };
        load_rules(&self.0, rules)
    }
}

/// Loads nftables rules in a namespace.
pub(crate) fn load_rules(namespace: &NetNsHandle, rules: &str) -> Result<()> {
    let file = tempfile::NamedTempFile::new().context("make a file for rules")?;
    std::fs::write(file.path(), rules).context("write rules")?;
    let output = namespace
        .command("nft")?
        .arg("-f")
        .arg(file.path())
        .output();
    let output = output.context("run nft")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "nft: {}", errors.trim());
    Ok(())
}

pub(crate) fn host_address(number: u8) -> IpAddr {
    [198, 18, 0, 100 + number].into()
}

/// The ClusterIP of the service of this number, from 1 on.
pub(crate) fn cluster_ip(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 96, 0, 0)) + number)
}
