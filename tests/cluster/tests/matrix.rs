//! The matrix of reachability and source addresses. Pods of four VPCs run on three nodes: two on one segment, and
//! one behind a router. Two VPCs have the same addresses, and one of these has a peer.
//!
//! The pods use TCP, UDP and ICMP over both families. They reach each other directly and through every kind of
//! Service, and also the outside and the nodes.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Answering, Scenario, Step};
use serde_json::Value;
use testbed::cluster::{
    Cluster, Host, PodProcess, Spec, VIP_POOL, VIP_POOL_V6, address, address_v6, client_of,
};
use testbed::{Deadline, Launch};

#[test]
#[ignore = "cargo xtask test --long combinations"]
fn everybody_reaches_whom_they_may_and_nobody_else() {
    Scenario::new(Spec::named("matrix").nodes(3), STEPS).run();
}

const STEPS: &[Step] = &[
    Step::needed("tenants_pods_run_on_two_segments", set_up),
    Step::new(
        "pods_reach_the_pods_of_their_vpc_and_of_its_peers_by_their_own_addresses",
        pods,
    ),
    Step::new(
        "services_answer_in_their_vpc_and_outside_where_they_say_so",
        services,
    ),
    Step::new("nodes_and_the_outside_are_reached_in_a_nodes_name", outside),
    Step::new("node_says_when_pods_find_no_port_to_leave_by", exhausted),
    Step::new(
        "policies_deny_what_was_allowed_on_every_way_and_allow_it_again",
        denied,
    ),
    Step::new(
        "nothing_changes_while_agent_and_control_plane_are_killed",
        killed,
    ),
];

/// The VPC and namespace, the ranges of its subnet.
const VPCS: [(&str, &str, &str); 3] = [
    ("shop", "10.0.0.0/16", "fd00::/64"),
    ("bank", "10.0.0.0/16", "fd00::/64"),
    ("store", "10.1.0.0/16", "fd00:1::/64"),
];

/// Pods by name: the namespace's and a letter, and the node.
const PODS: [(&str, &str, u8); 10] = [
    ("shop", "a", 1),
    ("shop", "b", 1),
    ("shop", "c", 2),
    ("shop", "d", 3),
    ("bank", "a", 1),
    ("bank", "c", 2),
    ("bank", "d", 3),
    ("store", "a", 1),
    ("store", "d", 3),
    ("default", "a", 1),
];

const SHOP: &[&str] = &["shop-a", "shop-b", "shop-c", "shop-d"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Tcp,
    Udp,
    Icmp,
}

use Protocol::{Icmp, Tcp, Udp};

/// Someone who asks.
enum Asker<'a> {
    Pod(&'a str),
    Host(Host),
}

impl fmt::Display for Asker<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod(name) => f.write_str(name),
            Self::Host(host) => write!(f, "{host}"),
        }
    }
}

/// Where the pods are.
struct Pods {
    processes: BTreeMap<String, PodProcess>,
    addresses: BTreeMap<String, Vec<IpAddr>>,
}

impl Pods {
    fn of(cluster: &Cluster) -> Result<Self> {
        let (mut processes, mut addresses) = (BTreeMap::new(), BTreeMap::new());
        for (namespace, letter, _) in PODS {
            let name = format!("{namespace}-{letter}");
            let pod = cluster
                .kubectl()?
                .json(&format!("get pod {name} -n {namespace} -o json"))?;
            let ips = pod["status"]["podIPs"].as_array().context("podIPs")?.iter();
            let ips = ips.filter_map(|ip| ip["ip"].as_str()?.parse().ok());
            addresses.insert(name.clone(), ips.collect());
            let process = cluster.pod_process(&name, Deadline::seconds(10))?;
            processes.insert(name, process);
        }
        Ok(Self {
            processes,
            addresses,
        })
    }
}

/// The pods, and the failed expectations so far.
struct World<'a> {
    cluster: &'a Cluster,
    pods: Pods,
    failures: String,
}

impl<'a> World<'a> {
    fn look(cluster: &'a Cluster) -> Result<Self> {
        Ok(Self::with(cluster, Pods::of(cluster)?))
    }

    fn with(cluster: &'a Cluster, pods: Pods) -> Self {
        Self {
            cluster,
            pods,
            failures: String::new(),
        }
    }

    fn address(&self, pod: &str, is_v6: bool) -> IpAddr {
        let mut addresses = self.pods.addresses[pod].iter();
        *addresses
            .find(|address| address.is_ipv6() == is_v6)
            .unwrap_or_else(|| panic!("{pod} has an address of each family"))
    }

    /// The name of the replier, and the source address that it saw; `None` without a reply. An echo's reply gives
    /// only an address, and no source.
    fn ask(
        &self,
        from: &Asker<'_>,
        to: SocketAddr,
        how: Protocol,
        seconds: u64,
    ) -> Result<Option<(String, String)>> {
        let traffic = self.cluster.workspace().binary("traffic")?;
        let launch: Launch = match from {
            Asker::Pod(name) => self
                .cluster
                .launch_in_pod(&self.pods.processes[*name], traffic)?,
            Asker::Host(host) => self.cluster.launch(*host, traffic)?,
        };
        let milliseconds = seconds * 1000;
        let arguments = match how {
            Tcp => format!("http {to} --requests 1 --clients 1 --timeout {seconds}"),
            Udp => format!("datagrams {to} --flows 1 --each 1 --timeout {milliseconds}"),
            Icmp => format!("ping {} --timeout {milliseconds}", to.ip()),
        };
        let output = launch
            .arguments(arguments.split_whitespace())
            .command()?
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("run traffic {arguments}"))?;
        let Ok(report) = serde_json::from_slice::<Value>(&output.stdout) else {
            return Ok(None);
        };
        let replies = match how {
            Tcp => &report["answers"],
            Udp => &report["flows"][0]["answers"],
            Icmp => {
                let from = report["from"].as_str().unwrap_or_default();
                return Ok(Some((from.to_owned(), String::new())));
            }
        };
        let text = |name| replies[0][name].as_str().map(str::to_owned);
        Ok(text("pod").zip(text("client")))
    }

    /// Records a failure if the replier is not in `expected`, or saw another source address.
    fn expect(
        &mut self,
        from: &Asker<'_>,
        to: SocketAddr,
        how: Protocol,
        expected: &[&str],
        seen: Option<IpAddr>,
    ) -> Result<()> {
        // A busy machine delays replies. Only an expected silence costs the whole time.
        let seconds = if expected.is_empty() { 1 } else { 5 };
        let reply = self.ask(from, to, how, seconds)?;
        let is_right = match &reply {
            Some((who, _)) if how == Icmp => !expected.is_empty() && *who == to.ip().to_string(),
            Some((who, client)) => {
                expected.contains(&who.as_str())
                    && seen.is_none_or(|seen| *client == seen.to_string())
            }
            None => expected.is_empty(),
        };
        if !is_right {
            writeln!(
                self.failures,
                "{from} to {to} by {how:?}: {reply:?}, not {expected:?} seeing {seen:?}"
            )?;
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        if self.failures.is_empty() {
            return Ok(());
        }
        let mut drops = String::new();
        for node in self.cluster.spec().node_hosts() {
            let view = self.cluster.node_view(node, "drops")?;
            let rows = view.as_array().into_iter().flatten();
            for row in rows.filter(|row| row["packets"] != 0) {
                writeln!(drops, "{node}: {} {}", row["packets"], row["reason"])?;
            }
        }
        anyhow::bail!("{}{drops}", self.failures)
    }
}

/// Moves the last node off the others' segment. It is then reached only through the router, which answers for both
/// sides.
fn part_segment(cluster: &Cluster) -> Result<()> {
    let (switch, router) = (cluster.netns(Host::Switch)?, cluster.netns(Host::Router)?);
    let far = Host::Node(3);
    let (v4, v6) = (address(far), address_v6(far));
    let (v4, v6) = (v4.context("an address")?, v6.context("an address")?);
    switch.ip("link add br1 type bridge stp_state 0 forward_delay 0 mcast_snooping 0")?;
    switch.ip("link set br1 up")?;
    switch.ip(&format!("link set {far} master br1"))?;
    switch.ip(&format!(
        "link add far type veth peer name eth2 netns {}",
        router.name()
    ))?;
    switch.make_wire_like("far")?;
    switch.take_xdp_frames("far")?;
    switch.ip("link set far master br1 up")?;
    router.make_wire_like("eth2")?;
    router.ip("link set eth2 up")?;
    for device in ["eth0", "eth2"] {
        router.sysctl(&format!("net.ipv4.conf.{device}.proxy_arp"), "1")?;
        router.sysctl(&format!("net.ipv6.conf.{device}.proxy_ndp"), "1")?;
        for family in ["ipv4", "ipv6"] {
            router.sysctl(&format!("net.{family}.neigh.{device}.proxy_delay"), "0")?;
        }
    }
    router.sysctl("net.ipv4.conf.eth2.rp_filter", "0")?;
    router.ip(&format!("route add {v4}/32 dev eth2"))?;
    router.ip(&format!("route add {v6}/128 dev eth2"))?;
    router.ip(&format!("-6 neigh add proxy {v6} dev eth0"))?;
    router.ip("-6 neigh add proxy 2001:db8::1 dev eth2")?;
    for (pool, of) in [(VIP_POOL, false), (VIP_POOL_V6, true)] {
        let mut route = format!("route replace {pool}");
        for node in cluster.spec().node_hosts() {
            let device = if node == far { "eth2 onlink" } else { "eth0" };
            let via = of_family(node, of).context("an address")?;
            write!(route, " nexthop via {via} dev {device}")?;
        }
        router.ip(&route)?;
    }
    for host in cluster.spec().hosts() {
        if let Some(near) = address_v6(host).filter(|near| *near != v6) {
            router.ip(&format!("-6 neigh add proxy {near} dev eth2"))?;
        }
        if !matches!(host, Host::Switch | Host::Client) {
            cluster.netns(host)?.ip("neigh flush dev eth0")?;
        }
    }
    Ok(())
}

fn of_family(host: Host, is_v6: bool) -> Option<IpAddr> {
    if is_v6 {
        address_v6(host).map(IpAddr::from)
    } else {
        address(host).map(IpAddr::from)
    }
}

fn set_up(cluster: &mut Cluster) -> Result<()> {
    part_segment(cluster)?;
    let mut manifest = String::new();
    for (name, v4, v6) in VPCS {
        write!(
            manifest,
            "{{apiVersion: net.fairlead.io/v1alpha1, kind: Vpc, metadata: {{name: {name}}}, spec: {{cidrs: ['{v4}', '{v6}']}}}}\n---\n\
             {{apiVersion: net.fairlead.io/v1alpha1, kind: Subnet, metadata: {{name: {name}}}, spec: {{vpc: {name}, cidrs: ['{v4}', '{v6}']}}}}\n---\n\
             {{apiVersion: v1, kind: Namespace, metadata: {{name: {name}, labels: {{net.fairlead.io/vpc: {name}}}}}}}\n---\n"
        )?;
    }
    for (namespace, letter, node) in PODS {
        let name = format!("{namespace}-{letter}");
        write!(
            manifest,
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: {namespace}, labels: {{app: {namespace}}}}}, spec: {{\
             nodeName: node-{node}, terminationGracePeriodSeconds: 1, containers: [{{name: hello, image: 'fairlead/hello:0.1', \
             env: [{{name: POD_NAME, value: {name}}}], readinessProbe: {{periodSeconds: 1, httpGet: {{path: /healthz, port: 8080}}}}}}]}}}}\n---\n"
        )?;
    }
    for namespace in ["shop", "default"] {
        write!(
            manifest,
            "{{apiVersion: v1, kind: Service, metadata: {{name: web, namespace: {namespace}}}, spec: {{type: LoadBalancer, \
             ipFamilyPolicy: PreferDualStack, selector: {{app: {namespace}}}, ports: [\
             {{name: http, port: 80, targetPort: 8080}}, {{name: datagrams, protocol: UDP, port: 80, targetPort: 8080}}]}}}}\n---\n"
        )?;
    }
    manifest.push_str(
        "{apiVersion: net.fairlead.io/v1alpha1, kind: VpcPeering, metadata: {name: shop-store}, spec: {vpcs: [shop, store]}}\n",
    );
    let kubectl = cluster.kubectl()?;
    let applied = kubectl.run_with("apply -f -", &manifest)?;
    ensure!(applied.success, "{}", applied.stderr);
    for (namespace, letter, _) in PODS {
        let wait = format!(
            "wait -n {namespace} --for=condition=Ready pod/{namespace}-{letter} --timeout=90s"
        );
        kubectl.ok(&wait).with_context(|| {
            let told = kubectl.run(&format!("describe pod {namespace}-{letter} -n {namespace}"));
            told.map_or_else(|error| error.to_string(), |told| told.stdout)
        })?;
    }
    // The bank's first pod has an address that one of the shop's has on the same node.
    let world = World::look(cluster)?;
    let banks = world.address("bank-a", false);
    let has_same = |pod: &&str| world.address(pod, false) == banks;
    let shared = ["shop-a", "shop-b"].iter().any(has_same);
    ensure!(shared, "{:?}", world.pods.addresses);
    let vips = vips(cluster, "shop")?;
    for vip in vips {
        cluster.wait_for(Deadline::seconds(30), "the Service in all maps", || {
            Ok(cluster
                .nodes_without(&vip.to_string(), 4)?
                .is_empty()
                .then_some(()))
        })?;
    }
    // Only the last node is not on the segment.
    for (node, near) in [(1, 2), (2, 1)] {
        cluster.wait_for(Deadline::seconds(30), "the proof of the segment", || {
            let nodes = cluster.node_view(Host::Node(node), "nodes")?;
            let rows = nodes.as_array().context("a list")?.iter();
            let adjacent = rows.filter(|row| row["adjacent"] == true);
            let names: Vec<&str> = adjacent.filter_map(|row| row["name"].as_str()).collect();
            Ok((names == [format!("node-{near}")]).then_some(()))
        })?;
    }
    Ok(())
}

fn pods(cluster: &mut Cluster) -> Result<()> {
    let mut world = World::look(cluster)?;
    // The client, the pod whose address it uses, and the expected replier.
    let cells: &[(&str, &str, &[&str])] = &[
        ("shop-a", "shop-b", &["shop-b"]),
        ("shop-a", "shop-c", &["shop-c"]),
        ("shop-a", "shop-d", &["shop-d"]),
        ("shop-d", "shop-a", &["shop-a"]),
        ("bank-a", "bank-c", &["bank-c"]),
        ("bank-d", "bank-a", &["bank-a"]),
        // The peer, in both directions, on one node and beyond the router.
        ("shop-a", "store-a", &["store-a"]),
        ("shop-c", "store-d", &["store-d"]),
        ("store-d", "shop-a", &["shop-a"]),
        // The bank has no peer.
        ("bank-c", "store-a", &[]),
        // The default VPC has no peer.
        ("default-a", "store-a", &[]),
        ("store-a", "default-a", &[]),
    ];
    for is_v6 in [false, true] {
        for (from, to, expected) in cells {
            let (seen, to) = (world.address(from, is_v6), world.address(to, is_v6));
            for how in [Tcp, Udp, Icmp] {
                let to = SocketAddr::from((to, 8080));
                world.expect(&Asker::Pod(from), to, how, expected, Some(seen))?;
            }
        }
        // The shop has two pods on the first node. The bank has the address of only one of them.
        let shops = ["shop-a", "shop-b"].map(|pod| world.address(pod, is_v6));
        let banks = world.address("bank-a", is_v6);
        for to in shops.into_iter().filter(|shops| *shops != banks) {
            for how in [Tcp, Udp, Icmp] {
                let to = SocketAddr::from((to, 8080));
                world.expect(&Asker::Pod("bank-a"), to, how, &[], None)?;
            }
        }
    }
    world.finish()
}

fn vips(cluster: &Cluster, namespace: &str) -> Result<Vec<IpAddr>> {
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(30), "addresses of the Service", || {
        let service = kubectl.json(&format!("get service web -n {namespace} -o json"))?;
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
        let vips = ingress.into_iter().flatten();
        let vips = vips.filter_map(|one| one["ip"].as_str()?.parse().ok());
        Ok(Some(vips.collect::<Vec<_>>()).filter(|vips| vips.len() == 2))
    })
}

fn services(cluster: &mut Cluster) -> Result<()> {
    let service = cluster.kubectl()?.json("get service web -n shop -o json")?;
    let cluster_ips = service["spec"]["clusterIPs"]
        .as_array()
        .context("clusterIPs")?;
    let cluster_ips: Vec<IpAddr> = cluster_ips
        .iter()
        .filter_map(|ip| ip.as_str()?.parse().ok())
        .collect();
    let node_port = |index: usize| -> Result<u16> {
        let port = service["spec"]["ports"][index]["nodePort"].as_u64();
        Ok(u16::try_from(port.context("a node port")?)?)
    };
    let node_ports = [(Tcp, node_port(0)?), (Udp, node_port(1)?)];
    let vips = vips(cluster, "shop")?;
    let mut world = World::look(cluster)?;
    for how in [Tcp, Udp] {
        for &ip in &cluster_ips {
            let to = SocketAddr::from((ip, 80));
            for from in ["shop-a", "shop-d"] {
                world.expect(&Asker::Pod(from), to, how, SHOP, None)?;
            }
            for from in ["bank-a", "default-a"] {
                world.expect(&Asker::Pod(from), to, how, &[], None)?;
            }
        }
        for &vip in &vips {
            let (client, to) = (client_of(vip), SocketAddr::from((vip, 80)));
            for _ in 0..4 {
                world.expect(&Asker::Host(Host::Client), to, how, SHOP, Some(client))?;
            }
            world.expect(&Asker::Pod("shop-c"), to, how, SHOP, None)?;
        }
    }
    for (how, port) in node_ports {
        for node in [1, 3].map(Host::Node) {
            let addresses = [
                address(node).map(IpAddr::from),
                address_v6(node).map(IpAddr::from),
            ];
            for ip in addresses.into_iter().flatten() {
                let to = SocketAddr::from((ip, port));
                world.expect(&Asker::Host(Host::Client), to, how, SHOP, None)?;
                for from in ["shop-a", "shop-d", "default-a"] {
                    world.expect(&Asker::Pod(from), to, how, SHOP, None)?;
                }
            }
        }
    }
    world.finish()
}

fn outside(cluster: &mut Cluster) -> Result<()> {
    let hosts = [Host::Client, Host::Node(1), Host::Node(2)];
    let _answering = Answering::on(cluster, &hosts)?;
    let mut world = World::look(cluster)?;
    for is_v6 in [false, true] {
        for (from, node) in [("shop-a", 1), ("bank-d", 3), ("default-a", 1)] {
            let own = of_family(Host::Node(node), is_v6).context("an address")?;
            // The default VPC's IPv6 addresses are not masqueraded.
            let is_masqueraded = from != "default-a" || !is_v6;
            let seen = if is_masqueraded {
                own
            } else {
                world.address(from, is_v6)
            };
            let client = client_of(own);
            for how in [Tcp, Udp, Icmp] {
                let to = SocketAddr::from((client, 8088));
                world.expect(&Asker::Pod(from), to, how, &["client"], Some(seen))?;
                for host in [Host::Node(1), Host::Node(2)] {
                    let to = of_family(host, is_v6).context("an address")?;
                    let to = SocketAddr::from((to, 8088));
                    world.expect(&Asker::Pod(from), to, how, &[&host.to_string()], None)?;
                }
            }
        }
    }
    world.finish()
}

/// If the host reserves all other ports, a node has 4,536 ports for each destination.
fn exhausted(cluster: &mut Cluster) -> Result<()> {
    let pod = cluster.pod_process("shop-a", Deadline::seconds(10))?;
    let client = client_of(IpAddr::from([198, 18, 0, 1]));
    let traffic = cluster.workspace().binary("traffic")?;
    let keep = |ports: &str| {
        let setting = format!("net.ipv4.ip_local_reserved_ports={ports}");
        cluster.exec(Host::Node(1), "sysctl", &["-qw", &setting])
    };
    keep("1024-29999")?;
    let kubectl = cluster.kubectl()?;
    // The agent looks at the setting now and then.
    cluster.wait_for(Deadline::seconds(60), "the event", || {
        // A process may have a thousand sockets, and their ports stay taken for a while after it ends.
        for _ in 0..6 {
            let flood = format!("udp-flood {client}:9 --flows 900 --seconds 1");
            let status = cluster
                .launch_in_pod(&pod, &traffic)?
                .arguments(flood.split_whitespace())
                .command()?
                .stdout(Stdio::null())
                .status()
                .context("send datagrams")?;
            ensure!(status.success(), "{flood}: {status}");
        }
        let events = "get events -A --field-selector reason=SourcePortsExhausted";
        let told = kubectl.ok(events)?;
        Ok(told.contains("node/node-1").then_some(()))
    })?;
    keep("").map(drop)
}

/// The shop's pods now refuse every earlier client on every path, except the store's pods and the client host.
fn denied(cluster: &mut Cluster) -> Result<()> {
    let client = client_of(IpAddr::from([198, 18, 0, 1]));
    let policy = format!(
        "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: few, namespace: shop}}, spec: {{\
         podSelector: {{}}, policyTypes: [Ingress], ingress: [{{from: [\
         {{namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: store}}}}}}, \
         {{ipBlock: {{cidr: {client}/32}}}}]}}]}}}}"
    );
    let kubectl = cluster.kubectl()?;
    let applied = kubectl.run_with("apply -f -", &policy)?;
    ensure!(applied.success, "{}", applied.stderr);
    let vips = vips(cluster, "shop")?;
    let [vip, vip_v6] = vips[..] else {
        anyhow::bail!("{vips:?}");
    };
    let mut world = World::look(cluster)?;
    let (shop, first) = (Asker::Pod("shop-a"), world.address("shop-c", false));
    let first = SocketAddr::from((first, 8080));
    cluster.wait_for(Deadline::seconds(20), "the policy in force", || {
        Ok(world.ask(&shop, first, Tcp, 1)?.is_none().then_some(()))
    })?;
    for is_v6 in [false, true] {
        for to in ["shop-b", "shop-c", "shop-d"] {
            let at = SocketAddr::from((world.address(to, is_v6), 8080));
            for how in [Tcp, Udp, Icmp] {
                world.expect(&shop, at, how, &[], None)?;
                world.expect(&Asker::Pod("store-a"), at, how, &[to], None)?;
            }
        }
        let bank = SocketAddr::from((world.address("bank-c", is_v6), 8080));
        world.expect(&Asker::Pod("bank-a"), bank, Tcp, &["bank-c"], None)?;
    }
    // The client is allowed in one family only.
    for how in [Tcp, Udp] {
        let asker = Asker::Host(Host::Client);
        let at = |vip| SocketAddr::from((vip, 80));
        world.expect(&asker, at(vip), how, SHOP, Some(client))?;
        world.expect(&asker, at(vip_v6), how, &[], None)?;
    }
    kubectl.ok("delete networkpolicy few -n shop")?;
    cluster.wait_for(Deadline::seconds(20), "the end of the policy", || {
        Ok(world.ask(&shop, first, Tcp, 1)?.map(drop))
    })?;
    world.finish()
}

fn killed(cluster: &mut Cluster) -> Result<()> {
    let pods = Pods::of(cluster)?;
    for host in [Host::Control(1), Host::Node(1)] {
        cluster.kill(host)?;
    }
    let failures = {
        let mut world = World::with(cluster, pods);
        for (from, to) in [
            ("shop-a", "shop-c"),
            ("shop-d", "shop-a"),
            ("store-a", "shop-b"),
        ] {
            for is_v6 in [false, true] {
                let (seen, ip) = (world.address(from, is_v6), world.address(to, is_v6));
                let to_ip = SocketAddr::from((ip, 8080));
                world.expect(&Asker::Pod(from), to_ip, Tcp, &[to], Some(seen))?;
            }
        }
        world.failures
    };
    for host in [Host::Control(1), Host::Node(1)] {
        cluster.restart(host)?;
    }
    ensure!(failures.is_empty(), "{failures}");
    cluster.wait_for_nodes(&testbed::Progress::quiet())
}
