//! The same hosts, links and client without Fairlead: what one would build with nftables.
//!
//! Every node rewrites the destination of a flow to one of the pods, as kube-proxy does, and its
//! source to the node's own address, because the reply must come back through the node that knows
//! the flow. Pods on other nodes are reached by routes.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use super::layout::address;
use super::{Cluster, Host, Layout, Remains, Spec, network};
use crate::{Deadline, Launch, NetNs, ProcessId, Workspace};

/// The virtual address.
const VIP: &str = "198.18.100.1";

/// Three nodes with a pod each, and nftables.
#[derive(Debug)]
pub struct Baseline {
    layout: Layout,
    pods: Vec<NetNs>,
    hello: PathBuf,
    udp_port: u16,
}

impl Baseline {
    /// Builds the network, starts hello in a pod on each node, and loads the rules for TCP port
    /// 80 and UDP port `udp_port`.
    ///
    /// # Errors
    /// Something is not built, or a step failed; what there is is removed.
    pub fn up(name: &str, workspace: &Workspace, udp_port: u16) -> Result<Self> {
        let spec = Spec::named(name);
        let layout = Cluster::layout_of(workspace, name)?;
        Remains::of(&layout).remove()?;
        let mut baseline = Self {
            layout,
            pods: Vec::new(),
            hello: workspace.hello_program(),
            udp_port,
        };
        std::fs::create_dir_all(baseline.layout.folder()).context("make the baseline's folder")?;
        network::build_forwarding(&spec, &baseline.layout)?;
        for node in spec.node_hosts() {
            let pod = baseline.make_pod(&spec, node)?;
            baseline.pods.push(pod);
            baseline.start_server(node, 8080, 0)?;
        }
        baseline.switch(&Vec::from_iter(spec.node_hosts().map(|node| (node, 8080))))?;
        Ok(baseline)
    }

    /// Starts a hello in a node's pod, with `drain_s` for its connections after SIGTERM. Returns when it listens.
    ///
    /// # Errors
    /// It does not start.
    pub fn start_server(&self, node: Host, port: u16, drain_s: u16) -> Result<ProcessId> {
        let (pod, address) = (&self.pods[usize::from(number(node)) - 1], pod_address(node));
        let server = Launch::new(&self.hello)
            .environment("POD_NAME", format!("pod-on-{node}"))
            .environment("NODE_NAME", node.to_string())
            .environment("PORT", port.to_string())
            .environment("DRAIN", drain_s.to_string())
            .netns(pod.file()?)
            .cgroup(self.layout.process_cgroup(node))
            .start(&self.layout.folder().join(format!("{node}-{port}.log")))?;
        let listening = || pod.run(|| std::net::TcpStream::connect((address.as_str(), port)));
        Deadline::seconds(10).wait_for("hello's port", || Ok(listening()?.ok().map(drop)))?;
        Ok(server)
    }

    /// Replaces the rules of one node after the other, so that new TCP connections go to these servers.
    ///
    /// # Errors
    /// nft refuses them.
    pub fn switch(&self, servers: &[(Host, u16)]) -> Result<()> {
        let spec = Spec::named(self.layout.name());
        let rules = rules(&spec, servers, self.udp_port);
        spec.node_hosts()
            .try_for_each(|node| self.load(node, &rules))
    }

    /// The pods' network namespaces.
    pub fn pods(&self) -> &[NetNs] {
        &self.pods
    }

    /// The address that the rules rewrite.
    pub fn vip(&self) -> &'static str {
        VIP
    }

    /// A launch of a program on a host.
    ///
    /// # Errors
    /// There is no such host.
    pub fn launch(&self, host: Host, program: impl AsRef<std::ffi::OsStr>) -> Result<Launch> {
        let netns = NetNs::open(&self.layout.netns(host))?;
        Ok(Launch::new(program.as_ref()).netns(netns.file()?))
    }

    fn make_pod(&self, spec: &Spec, node: Host) -> Result<NetNs> {
        let netns = NetNs::open(&self.layout.netns(node))?;
        let pod = NetNs::unique("pod")?;
        let pod_ip = pod_address(node);
        let gateway = gateway(node);
        let mut lines = vec![
            format!("link add pod type veth peer name eth0 netns {}", pod.name()),
            format!("addr add {gateway}/24 dev pod"),
            "link set pod up".to_owned(),
        ];
        for other in spec.node_hosts().filter(|other| *other != node) {
            let via = address(other).context("a node has an address")?;
            lines.push(format!("route add {}/32 via {via}", pod_address(other)));
        }
        netns.ip_batch(&lines)?;
        netns.make_wire_like("pod")?;
        pod.ip_batch(&[
            format!("addr add {pod_ip}/24 dev eth0"),
            "link set eth0 up".to_owned(),
            format!("route add default via {gateway}"),
        ])?;
        pod.make_wire_like("eth0")?;
        Ok(pod)
    }

    fn load(&self, node: Host, rules: &str) -> Result<()> {
        let mut nft = self
            .launch(node, "nft")?
            .arguments(["-f", "-"])
            .command()?
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("run nft")?;
        nft.stdin
            .take()
            .expect("its standard input is a pipe")
            .write_all(rules.as_bytes())
            .context("hand rules to nft")?;
        let done = nft.wait_with_output().context("wait for nft")?;
        ensure!(
            done.status.success(),
            "nft on {node}: {}",
            String::from_utf8_lossy(&done.stderr).trim()
        );
        Ok(())
    }
}

impl Drop for Baseline {
    fn drop(&mut self) {
        if let Err(error) = Remains::of(&self.layout).remove() {
            eprintln!("{error:#}");
        }
    }
}

fn number(node: Host) -> u8 {
    match node {
        Host::Node(number) => number,
        Host::Switch | Host::Router | Host::Client | Host::Neighbour | Host::Control(_) => 0,
    }
}

fn pod_address(node: Host) -> String {
    format!("10.244.{}.10", number(node))
}

fn gateway(node: Host) -> String {
    format!("10.244.{}.1", number(node))
}

/// One map lookup for each protocol, whatever the number of pods: nftables at its best.
fn rules(spec: &Spec, servers: &[(Host, u16)], udp_port: u16) -> String {
    let choice = |pods: &[(Host, u16)]| {
        let entries: Vec<_> = pods
            .iter()
            .enumerate()
            .map(|(index, (node, port))| format!("{index} : {} . {port}", pod_address(*node)))
            .collect();
        format!(
            "numgen inc mod {} map {{ {} }}",
            pods.len(),
            entries.join(", ")
        )
    };
    format!(
        "add table ip baseline\nflush table ip baseline\ntable ip baseline {{\n\
           chain prerouting {{\n\
             type nat hook prerouting priority dstnat;\n\
             ip daddr {VIP} tcp dport 80 dnat ip addr . port to {}\n\
             ip daddr {VIP} udp dport {udp_port} dnat ip addr . port to {}\n\
           }}\n\
           chain postrouting {{\n\
             type nat hook postrouting priority srcnat;\n\
             ct status dnat masquerade\n\
           }}\n\
         }}\n",
        choice(servers),
        choice(&Vec::from_iter(
            spec.node_hosts().map(|node| (node, udp_port))
        ))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_choose_among_all_pods_with_one_lookup() {
        let rules = rules(
            &Spec::named("a").nodes(2),
            &[(Host::Node(1), 8080), (Host::Node(2), 8080)],
            9,
        );
        assert!(
            rules.contains(
                "tcp dport 80 dnat ip addr . port to numgen inc mod 2 map { 0 : 10.244.1.10 . \
                 8080, 1 : 10.244.2.10 . 8080 }"
            ),
            "{rules}"
        );
    }

    #[test]
    fn requests_through_the_baseline_reach_every_pod_without_the_clients_address() {
        if crate::skip_without_root() {
            return;
        }
        let workspace = Workspace::locate().expect("the workspace");
        if !workspace.hello_program().exists() {
            assert!(std::env::var_os("CI").is_none(), "hello is not built");
            println!("SKIP: needs `cargo xtask image`");
            return;
        }
        let name = format!("nft-{}", std::process::id());
        let baseline = Baseline::up(&name, &workspace, 9).expect("build");
        let client = NetNs::open(&baseline.layout.netns(Host::Client)).expect("open the client");
        let load = crate::traffic::Load {
            target: format!("{VIP}:80").parse().expect("an address"),
            path: "/".to_owned(),
            requests: 30,
            clients: 2,
            keep_alive: false,
            per_second: None,
            timeout: std::time::Duration::from_secs(5),
        };
        // The threads of a load inherit the namespace of the thread that starts them.
        let report = client
            .run(|| load.run(&mut std::io::sink()))
            .expect("enter");
        assert_eq!((report.ok, report.failed), (30, 0), "{report:?}");
        assert_eq!(report.pods().len(), 3, "{report:?}");
        let client_seen = report
            .answers
            .iter()
            .any(|response| response.client == "198.18.1.10");
        assert!(!client_seen, "{report:?}");
    }
}
