//! The same hosts with what the kernel has: a veth pair for each pod, routes, a VXLAN device, and for services
//! the rules of kube-proxy's nftables mode.

use std::fmt::Write;
use std::net::SocketAddr;

use anyhow::Result;
use testbed::{NetNs, NetNsHandle};

use crate::site::{
    PORT, Pair, Path, Role, SERVICE_PORT, Segment, Site, cluster_ip, host_address, load_rules,
};

/// Where pods send everything: an address of the host's end of the veth.
const GATEWAY: &str = "169.254.1.1";
/// The hosts' ends of the pods' veth pairs.
const CLIENT_LINK: &str = "veth-a";
const SERVER_LINK: &str = "veth-b";

pub(crate) struct Kernel {
    client: NetNs,
    server: NetNs,
    server_at: SocketAddr,
    hosts: [NetNs; 2],
    _segment: Segment,
}

impl Kernel {
    pub(crate) fn up(path: Path, services: u32) -> Result<Self> {
        let segment = Segment::new()?;
        let hosts = [segment.host(1)?, segment.host(2)?];
        let server_node = path.server_node();
        let server_ip = format!("10.244.{server_node}.3");
        let client = pod(&hosts[0], CLIENT_LINK, "10.244.1.2")?;
        let server = pod(
            &hosts[usize::from(server_node) - 1],
            SERVER_LINK,
            &server_ip,
        )?;
        for (own, other) in [(1_u8, 2_u8), (2, 1)] {
            let host = &hosts[usize::from(own) - 1];
            let pods = format!("10.244.{other}.0/24");
            match path {
                Path::SameNode => {}
                Path::Native => {
                    host.ip(&format!("route add {pods} via {}", host_address(other)))?;
                }
                Path::Vxlan => {
                    let (from, to) = (host_address(own), host_address(other));
                    host.ip(&format!(
                        "link add vx0 type vxlan id 1 local {from} remote {to} dstport 4789 dev eth0"
                    ))?;
                    host.ip(&format!("address add 10.200.0.{own}/24 dev vx0"))?;
                    host.ip("link set vx0 up")?;
                    host.ip(&format!(
                        "route add {pods} via 10.200.0.{other} dev vx0 mtu 1450"
                    ))?;
                }
            }
        }
        load_rules(&hosts[0], &rules(services, &server_ip))?;
        Ok(Self {
            client,
            server,
            server_at: SocketAddr::new(server_ip.parse()?, PORT),
            hosts,
            _segment: segment,
        })
    }
}

impl Kernel {
    /// Loads the rules that `of_pod` makes for one pod, on its node: it is told the host's end of the pod's veth.
    pub(crate) fn guard(&self, path: Path, of_pod: impl Fn(Role, &str) -> String) -> Result<()> {
        let server_host = &self.hosts[usize::from(path.server_node()) - 1];
        load_rules(&self.hosts[0], &of_pod(Role::Client, CLIENT_LINK))?;
        load_rules(server_host, &of_pod(Role::Server, SERVER_LINK))
    }
}

impl Site for Kernel {
    fn pair(&self) -> Pair {
        // No program of Fairlead's sees these sockets.
        if let Ok(cgroups) = testbed::cgroup::Hierarchies::mounted() {
            let _ = std::fs::write(cgroups.unified.join("cgroup.procs"), "0");
        }
        let open = |pod: &NetNs| NetNsHandle::open(pod.path()).expect("the pod is there");
        Pair {
            client: open(&self.client),
            server: open(&self.server),
            server_at: self.server_at,
            service_at: (cluster_ip(1), SERVICE_PORT).into(),
        }
    }
}

fn pod(host: &NetNs, link: &str, address: &str) -> Result<NetNs> {
    let pod = NetNs::unique("bench-pod")?;
    let peer = pod.name();
    host.ip(&format!(
        "link add {link} type veth peer name eth0 netns {peer}"
    ))?;
    host.ip(&format!("address add {GATEWAY}/32 dev {link}"))?;
    host.ip(&format!("link set {link} up"))?;
    host.sysctl(&format!("net.ipv4.conf.{link}.rp_filter"), "0")?;
    host.ip(&format!("route add {address}/32 dev {link}"))?;
    pod.ip("link set lo up")?;
    pod.ip(&format!("address add {address}/32 dev eth0"))?;
    pod.ip("link set eth0 up")?;
    pod.ip(&format!("route add {GATEWAY}/32 dev eth0"))?;
    pod.ip(&format!("route add default via {GATEWAY}"))?;
    Ok(pod)
}

/// As `pkg/proxy/nftables/proxier.go` of Kubernetes writes them: one lookup finds the service's chain, which
/// chooses the endpoint's.
fn rules(services: u32, server: &str) -> String {
    let mut chains = String::new();
    let mut elements = Vec::new();
    for number in 1..=services {
        let endpoint = match number {
            1 => server,
            _ => "10.244.2.250",
        };
        let address = cluster_ip(number);
        elements.push(format!(
            "{address} . tcp . {SERVICE_PORT} : goto service-{number}"
        ));
        // Writing to a string does not fail.
        let _ = writeln!(
            chains,
            "chain endpoint-{number} {{ ip saddr {endpoint} jump mark-for-masquerade; \
             meta l4proto tcp dnat to {endpoint}:{PORT}; }}\n\
             chain service-{number} {{ numgen random mod 1 vmap {{ 0 : goto endpoint-{number} }}; }}"
        );
    }
    format!(
        "table ip kube-proxy {{\n\
         chain mark-for-masquerade {{ meta mark set meta mark or 0x4000; }}\n\
         {chains}\
         map service-ips {{ type ipv4_addr . inet_proto . inet_service : verdict; \
         elements = {{ {} }}; }}\n\
         chain services {{ ip daddr . meta l4proto . th dport vmap @service-ips; }}\n\
         chain nat-prerouting {{ type nat hook prerouting priority dstnat; jump services; }}\n\
         chain nat-output {{ type nat hook output priority -100; jump services; }}\n\
         chain nat-postrouting {{ type nat hook postrouting priority srcnat; \
         meta mark and 0x4000 != 0 masquerade fully-random; }}\n\
         }}\n",
        elements.join(", ")
    )
}
