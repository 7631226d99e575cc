//! The table of paths, and the list of those that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::{Result, ensure};
use testbed::cluster::{Cluster, Host, Interface, NetworkLayout};
use testbed::traffic::{Exchange, Probe, Probed};
use testbed::{Deadline, SLOWNESS};

use super::oracle::{self, Way};
use super::origin::{self, Origin};
use super::workloads::{
    CLOSED_PORT, GUARDED, HOST_PORT, OPEN_PORT, POD_PORT, Workload, Workloads, web,
};
use super::{CALM, DISTURBED};

/// How long the nodes may take to follow a change. Their probes of each other need up to 8 s.
const TIMEOUT_S: u64 = 20;

/// The router gives each flow to one node, so a VIP needs several to be tried at both.
const FLOWS_PER_VIP: usize = 6;

const NODES: [Host; 2] = [DISTURBED, CALM];

/// Waits until all paths hold in one round, and all nodes are ready. The hosts have `interfaces`.
pub(super) fn check(cluster: &Cluster, interfaces: &[Interface]) -> Result<()> {
    let (layout, workloads) = (cluster.spec().network, Workloads::read(cluster)?);
    let deadline = Deadline::seconds(TIMEOUT_S).every_ms(100);
    cluster.wait_for(deadline, "round without a fault", || {
        let ways = oracle::ask(cluster, interfaces)?;
        let mut faults = oracle::missing(&ways, interfaces);
        for fault in &mut faults {
            fault.push_str(": the host's own process gets no answer");
        }
        let table = Table::of(layout, &workloads, &ways, interfaces);
        faults.extend(table.faults(cluster)?);
        faults.extend(unready_nodes(cluster)?);
        let count = table.paths.len();
        ensure!(
            faults.is_empty(),
            "in the layout {layout}, of {count} probes:\n  {}",
            faults.join("\n  ")
        );
        println!("       {count} probes");
        Ok(Some(()))
    })
}

/// One probe, and what must come of it.
struct Path {
    from: Origin,
    /// The target in words.
    to: String,
    probe: Probe,
    expect: Expect,
}

#[derive(Clone)]
enum Expect {
    /// This pod or host answers. If there is an address, the server sees it as the source.
    Reply(String, Option<IpAddr>),
    /// A policy lets nothing through.
    Silence,
}

impl Expect {
    fn fault(&self, outcome: Probed) -> Option<String> {
        match (self, outcome) {
            (Self::Silence, Err(_)) => None,
            (Self::Silence, Ok(_)) => Some("answered in spite of a policy".to_owned()),
            (Self::Reply(..), Err(error)) => Some(error),
            (Self::Reply(server, _), Ok(reached)) if reached.server != *server => {
                Some(format!("{} answered", reached.server))
            }
            (Self::Reply(_, source), Ok(reached)) => source
                .filter(|source| *source != reached.client)
                .map(|source| format!("seen as {}, not as {source}", reached.client)),
        }
    }
}

struct Table<'a> {
    workloads: &'a Workloads,
    paths: Vec<Path>,
}

impl<'a> Table<'a> {
    fn of(
        layout: NetworkLayout,
        workloads: &'a Workloads,
        ways: &[Way],
        interfaces: &[Interface],
    ) -> Self {
        let paths = Vec::new();
        let mut table = Self { workloads, paths };
        for node in NODES {
            table.add_inner_paths(Origin::Host(node));
            table.add_inner_paths(Origin::PodOn(node));
        }
        let leads_out =
            |it: &Interface| it.host == DISTURBED && it.segment == 0 && it.has_default_route;
        if layout == NetworkLayout::Docker && interfaces.iter().any(leads_out) {
            table.add_paths_of_container();
        }
        for way in ways {
            if NODES.contains(&way.from) {
                table.add_way_of_pod(way, interfaces);
            }
            if NODES.contains(&way.to()) {
                table.add_ports_of_node(way);
            }
            // Whoever reaches the client's segment has a route to the VIPs.
            if way.to() == Host::Client && !NODES.contains(&way.from) {
                // The oracle has tried only TCP, and a container's way leads through its node.
                let probe = origin::probe(way.target.ip(), OPEN_PORT, Exchange::Udp);
                let reply = Expect::Reply(way.reached.server.clone(), None);
                table.push(Origin::Host(way.from), &way.name, probe, reply);
                let is_seen = way.from == Host::Client && !layout.filters_sources();
                table.add_outer_paths(way, is_seen.then_some(way.reached.client));
            }
        }
        table
    }

    /// From a node or its pod to pods, ClusterIPs, VIPs and the Ingress.
    fn add_inner_paths(&mut self, from: Origin) {
        let workloads = self.workloads;
        for workload in workloads.all() {
            for (kind, addresses, port) in [
                ("pod", &workload.addresses, POD_PORT),
                ("ClusterIP of", &workload.cluster_ips, 80),
                ("VIP of", &workload.vips, 80),
            ] {
                for address in addresses {
                    let source = match from {
                        Origin::PodOn(node) => {
                            like(&workloads.named(&web(node)).addresses, *address)
                        }
                        Origin::Host(_) => None,
                    };
                    let to = format!("{kind} {}", workload.name);
                    self.add(from, &to, (*address, port), expect(from, workload, source));
                }
            }
        }
        for vip in &workloads.ingress_vips {
            self.add_ingress(from, *vip);
        }
    }

    /// Docker masquerades its container, which therefore reaches ClusterIPs while its node routes them through an uplink.
    fn add_paths_of_container(&mut self) {
        let workloads = self.workloads;
        for pod in NODES.map(web) {
            for address in &workloads.named(&pod).cluster_ips {
                let (to, expect) = (
                    format!("ClusterIP of {pod}"),
                    Expect::Reply(pod.clone(), None),
                );
                self.add(Origin::Host(Host::Neighbour), &to, (*address, 80), expect);
            }
        }
    }

    /// A pod reaches what its node reaches. By IPv4, another host sees the same source address.
    fn add_way_of_pod(&mut self, way: &Way, interfaces: &[Interface]) {
        let (address, port) = (way.target.ip(), way.target.port());
        let mut own = interfaces.iter().filter(|each| each.host == way.from);
        let leaves = !own.any(|interface| interface.addresses().contains(&address));
        let first = |node: &Host| interfaces.iter().find(|each| each.host == *node);
        let mut firsts = NODES.iter().filter_map(first);
        let is_internal_ip = firsts.any(|first| first.addresses().contains(&address));
        let source = if is_internal_ip {
            // Kubernetes allows no translation between pods and nodes.
            like(&self.workloads.named(&web(way.from)).addresses, address)
        } else {
            (leaves && address.is_ipv4()).then_some(way.reached.client)
        };
        let expect = Expect::Reply(way.reached.server.clone(), source);
        let from = Origin::PodOn(way.from);
        if NODES.contains(&way.to()) || port != OPEN_PORT {
            // A server with several addresses may reply to a datagram from another one.
            let probe = origin::probe(address, port, Exchange::Tcp);
            self.push(from, &way.name, probe, expect);
        } else {
            self.add(from, &way.name, (address, port), expect);
        }
    }

    /// Whoever reaches a node's process at an address, reaches the node ports and the host port there.
    fn add_ports_of_node(&mut self, way: &Way) {
        let (workloads, address) = (self.workloads, way.target.ip());
        let mut origins = vec![Origin::Host(way.from)];
        if NODES.contains(&way.from) {
            origins.push(Origin::PodOn(way.from));
        } else if way.to() == DISTURBED {
            let to = format!("closed port at {}", way.name);
            let probe = origin::probe(address, CLOSED_PORT, Exchange::Tcp);
            self.push(Origin::Host(way.from), &to, probe, Expect::Silence);
        }
        for from in origins {
            for workload in workloads.all() {
                // Inside, the source on the way to a node port is not defined, and so neither is the policy's verdict.
                if workload.name != GUARDED || !NODES.contains(&way.from) {
                    let to = format!("node port of {} at {}", workload.name, way.name);
                    let target = (address, workload.node_port);
                    self.add(from, &to, target, expect(from, workload, None));
                }
            }
            let (to, server) = (format!("host port at {}", way.name), web(way.to()));
            self.add(from, &to, (address, HOST_PORT), Expect::Reply(server, None));
        }
    }

    /// From outside to VIPs, to the Ingress, and to pods' routed addresses, in the family of `way`.
    fn add_outer_paths(&mut self, way: &Way, source: Option<IpAddr>) {
        let (workloads, from) = (self.workloads, Origin::Host(way.from));
        let family = way.target.ip();
        for _ in 0..FLOWS_PER_VIP {
            for workload in workloads.all() {
                let (to, vip) = (
                    format!("VIP of {}", workload.name),
                    like(&workload.vips, family),
                );
                let target = (vip.expect("it has all families"), 80);
                self.add(from, &to, target, expect(from, workload, source));
            }
            let vip = like(&workloads.ingress_vips, family);
            self.add_ingress(from, vip.expect("it has all families"));
        }
        for workload in workloads.all() {
            if let Some(address @ IpAddr::V6(_)) = like(&workload.addresses, family) {
                let to = format!("pod {}", workload.name);
                self.add(
                    from,
                    &to,
                    (address, POD_PORT),
                    expect(from, workload, source),
                );
            }
        }
    }

    fn add_ingress(&mut self, from: Origin, vip: IpAddr) {
        for pod in NODES.map(web) {
            let probe = origin::probe(vip, 80, Exchange::Http(format!("/{pod}")));
            let to = format!("Ingress to {pod}");
            self.push(from, &to, probe, Expect::Reply(pod, None));
        }
    }

    /// Adds a path for TCP and one for UDP.
    fn add(&mut self, from: Origin, to: &str, (address, port): (IpAddr, u16), expect: Expect) {
        for exchange in [Exchange::Tcp, Exchange::Udp] {
            let probe = origin::probe(address, port, exchange);
            self.push(from, to, probe, expect.clone());
        }
    }

    fn push(&mut self, from: Origin, to: &str, probe: Probe, expect: Expect) {
        let to = to.to_owned();
        self.paths.push(Path {
            from,
            to,
            probe,
            expect,
        });
    }

    /// Sends all probes. Returns a line for each pair of origin and target that has a fault, with the first one's details.
    fn faults(&self, cluster: &Cluster) -> Result<Vec<String>> {
        let mut failed = try_paths(cluster, Vec::from_iter(&self.paths))?;
        // An emulated machine misses some replies when it is busy. A wrong reply gets no second try.
        if std::env::var_os(SLOWNESS).is_some() {
            let (late, wrong): (Vec<_>, _) = failed.into_iter().partition(|it| it.1.is_err());
            failed = try_paths(cluster, late.into_iter().map(|it| it.0).collect())?;
            failed.extend(wrong);
        }
        let mut faults = BTreeMap::new();
        for (path, outcome) in failed {
            let fault = path.expect.fault(outcome).unwrap_or_default();
            let (target, is_udp) = (path.probe.target, path.probe.exchange == Exchange::Udp);
            let (kinds, _) = faults
                .entry((path.from, &path.to))
                .or_insert_with(|| (BTreeSet::new(), format!("{target}: {fault}")));
            let protocol = if is_udp { "udp" } else { "tcp" };
            kinds.insert(format!(
                "{protocol}{}",
                if target.is_ipv4() { 4 } else { 6 }
            ));
        }
        let lines = faults.into_iter().map(|((from, to), (kinds, first))| {
            let kinds = Vec::from_iter(kinds).join(" ");
            format!("{from} → {to} [{kinds}]: {first}")
        });
        Ok(lines.collect())
    }
}

/// The paths that fail, each with its outcome.
fn try_paths<'a>(cluster: &Cluster, paths: Vec<&'a Path>) -> Result<Vec<(&'a Path, Probed)>> {
    let probes = paths.iter().map(|path| (path.from, path.probe.clone()));
    let outcomes = origin::send_all(cluster, &Vec::from_iter(probes))?;
    let tried = paths.into_iter().zip(outcomes);
    let failed = tried.filter(|(path, outcome)| path.expect.fault(outcome.clone()).is_some());
    Ok(failed.collect())
}

/// What `from` gets from a workload. A pod always admits its own node's processes.
fn expect(from: Origin, workload: &Workload, source: Option<IpAddr>) -> Expect {
    let is_admitted = [Origin::PodOn(DISTURBED), Origin::Host(CALM)].contains(&from);
    if workload.name == GUARDED && !is_admitted {
        Expect::Silence
    } else {
        Expect::Reply(workload.name.clone(), source)
    }
}

/// The one of `addresses` that has the family of `other`.
fn like(addresses: &[IpAddr], other: IpAddr) -> Option<IpAddr> {
    let mut addresses = addresses.iter().copied();
    addresses.find(|address| address.is_ipv4() == other.is_ipv4())
}

fn unready_nodes(cluster: &Cluster) -> Result<Vec<String>> {
    let nodes = cluster.kubectl()?.json("get nodes -o json")?;
    let mut unready = Vec::new();
    for node in nodes["items"].as_array().into_iter().flatten() {
        let conditions = node["status"]["conditions"].as_array();
        for condition in conditions.into_iter().flatten() {
            if condition["type"] == "Ready" && condition["status"] != "True" {
                let (name, message) = (&node["metadata"]["name"], &condition["message"]);
                unready.push(format!("{name} is not ready: {message}"));
            }
        }
    }
    Ok(unready)
}
