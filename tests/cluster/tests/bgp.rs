//! A real router spreads a VIP over the nodes that announce it, while nodes change under a constant load.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::{
    Running, Scenario, Step, check_contains, check_lossless, check_responses, netctl, netctl_json,
};
use nix::sys::signal::Signal;
use serde_json::json;
use testbed::cluster::{Cluster, Host, Spec, address};
use testbed::traffic::MixedReport;
use testbed::{Deadline, ProcessId, Progress, Router, RouterKind, cgroup};

/// The part of the topic that the short suite runs. It changes the router for good.
pub(crate) const FIRST_STEPS: &[Step] =
    &[Step::new("frr_spreads_vips_over_the_nodes", |cluster| {
        announce(cluster, RouterKind::Frr).map(drop)
    })];

const FRR: (&str, &[Step]) = (
    "bgp-frr",
    &[Step::new("frr_follows_the_nodes", |cluster| {
        follows_the_nodes(cluster, RouterKind::Frr)
    })],
);
const BIRD: (&str, &[Step]) = (
    "bgp-bird",
    &[Step::new("bird_follows_the_nodes", |cluster| {
        follows_the_nodes(cluster, RouterKind::Bird)
    })],
);

#[test]
#[ignore = "cargo xtask test --long bgp"]
fn changes_of_nodes_behind_a_router_lose_no_request() {
    for (name, steps) in [FRR, BIRD] {
        Scenario::new(Spec::named(name), steps).run();
    }
}

/// Starts the router and the example. Returns when the example answers at its VIPs.
fn announce(cluster: &mut Cluster, kind: RouterKind) -> Result<(Router, Vec<IpAddr>)> {
    let (kubectl, quiet) = (cluster.kubectl()?, Progress::quiet());
    let router = cluster.start_bgp(kind, &quiet)?;
    cluster.apply_hello(&quiet)?;
    // An evicted pod serves its upgraded connections to their end.
    kubectl.ok("-n hello set env deployment/hello DRAIN=25")?;
    kubectl.ok("-n hello create pdb hello --selector app=hello --max-unavailable 2")?;
    let vips = cluster.wait_published("hello", "hello", &quiet)?.vips;
    router.await_nodes(&vips, &nodes(cluster))?;
    for vip in &vips {
        let target = std::net::SocketAddr::from((*vip, 80));
        check_responses(
            &cluster.traffic(Host::Client, &format!("{target} --requests 100"))?,
            100,
            3,
        )?;
    }
    is_shown(cluster, &vips)?;
    Ok((router, vips))
}

fn follows_the_nodes(cluster: &mut Cluster, kind: RouterKind) -> Result<()> {
    let (router, vips) = announce(cluster, kind)?;
    let requests = 100_000;
    let arguments = format!("mixed {}:80 --requests {requests}", vips[0]);
    let load = Running::<MixedReport>::start(cluster, &arguments)?;
    let changed = change_nodes(cluster, &router, &vips);
    let report = load.finish()?;
    println!(
        "{kind:?}: {} of {} requests failed",
        report.failed(),
        report.requests
    );
    changed?;
    check_lossless(&report)?;
    ensure!(report.requests >= requests, "too few requests");

    local_policy_follows_the_pods(cluster, &router, kind, &vips)?;
    pod_ranges_lead_to_their_nodes(cluster, &router)?;
    dead_node_loses_its_routes(cluster, &router, vips[0])
}

fn nodes(cluster: &Cluster) -> Vec<Host> {
    cluster.spec().node_hosts().collect()
}

fn is_shown(cluster: &Cluster, vips: &[IpAddr]) -> Result<()> {
    let (kubectl, count) = (cluster.kubectl()?, cluster.spec().nodes);
    kubectl.ok("wait --for condition=Ready bgppeer/router bgpadvertisement/vips --timeout 60s")?;
    cluster.wait_for(Deadline::seconds(60), "the peer's sessions", || {
        check_contains(&kubectl.ok("get bgppeers")?, &[&format!("{count}/{count}")]).map(Some)
    })?;
    let routes = [format!("{}/32", vips[0]), format!("{}/128", vips[1])];
    let shown = netctl(cluster, "bgp show router")?;
    check_contains(&shown, &["Established", "AS 64512", &routes[0], &routes[1]])
}

fn change_nodes(cluster: &mut Cluster, router: &Router, vips: &[IpAddr]) -> Result<()> {
    let (kubectl, all) = (cluster.kubectl()?, nodes(cluster));
    // To the agent, another file is another version.
    let upgraded = cluster.layout().folder().join("fairlead-agent");
    fs::copy(cluster.workspace().binary("fairlead-agent")?, &upgraded)?;
    let old = speaker(cluster, all[0])?;
    cluster.kill(all[0])?;
    cluster.start_agent_from(all[0], &upgraded)?;
    cluster.wait_for(Deadline::seconds(60), "the old speaker's end", || {
        let hops = router.next_hops(&vips[0].to_string())?;
        assert_eq!(hops.len(), all.len(), "the upgrade has cost a route");
        Ok((!old.is_running()).then_some(()))
    })?;
    wait_for_session(cluster, all[0])?;

    let killed = speaker(cluster, all[1])?;
    killed.signal(Signal::SIGKILL)?;
    killed.wait_for_end(Deadline::seconds(10))?;
    wait_for_session(cluster, all[1])?;
    router.await_nodes(vips, &all)?;

    kubectl.ok(&format!("drain {} --timeout=120s", all[0]))?;
    router.await_nodes(vips, &all[1..])?;
    let shown = netctl(cluster, &format!("bgp show router --node {}", all[0]))?;
    check_contains(&shown, &["Established", "the node is drained"])?;
    kubectl.ok(&format!("uncordon {}", all[0]))?;
    router.await_nodes(vips, &all)?;

    cluster.add_node()?;
    router.await_nodes(vips, &nodes(cluster))
}

fn speaker(cluster: &Cluster, node: Host) -> Result<ProcessId> {
    let folder = cluster.layout().run(node).join("bgp");
    let is_speaker = |pid: &i32| {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline"));
        line.is_ok_and(|line| line.contains(&*folder.to_string_lossy()))
    };
    let processes = cgroup::processes_below(&cluster.layout().process_cgroup(node));
    let pid = processes.into_iter().find(is_speaker);
    pid.and_then(ProcessId::of)
        .with_context(|| format!("{node} has no speaker"))
}

fn wait_for_session(cluster: &Cluster, node: Host) -> Result<()> {
    cluster.wait_for(Deadline::seconds(60), "the node's session", || {
        let peers = cluster.node_view(node, "bgp")?;
        ensure!(peers[0]["state"] == "Established", "{peers}");
        Ok(Some(()))
    })
}

/// The drained node and the new one have no pod. With a fourth pod, FRR's percentages are whole numbers.
fn local_policy_follows_the_pods(
    cluster: &Cluster,
    router: &Router,
    kind: RouterKind,
    vips: &[IpAddr],
) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let set_policy = |policy: &str| {
        let patch = json!({"spec": {"externalTrafficPolicy": policy}});
        kubectl.ok(&format!("-n hello patch service hello -p {patch}"))
    };
    kubectl.ok("-n hello scale deployment/hello --replicas 4")?;
    kubectl.ok("-n hello rollout status deployment/hello --timeout 120s")?;
    set_policy("Local")?;
    let homes = kubectl.ok("-n hello get pods -o jsonpath={.items[*].spec.nodeName}")?;
    let homes: Vec<Host> = homes.split(' ').map(str::parse).collect::<Result<_>>()?;
    router.await_nodes(vips, &Vec::from_iter(BTreeSet::from_iter(homes.clone())))?;
    cluster.wait_for(Deadline::seconds(60), "weights by the pods", || {
        let sessions = netctl_json(cluster, "bgp ls")?;
        for session in sessions.as_array().context("a list")? {
            let pods = homes
                .iter()
                .filter(|it| session["node"] == it.to_string())
                .count();
            let weight = session["routes"][0]["weight"].as_u64().unwrap_or(0);
            ensure!(weight == pods as u64, "{pods} pods: {session}");
        }
        Ok(Some(()))
    })?;
    if kind == RouterKind::Frr {
        let netns = cluster.netns(Host::Router)?;
        cluster.wait_for(Deadline::seconds(60), "the router's weights", || {
            let hops = Router::next_hops_in(&netns, &vips[0].to_string())?;
            let total: u64 = hops.iter().map(|(_, weight)| weight).sum();
            for (hop, weight) in &hops {
                let is_hop = |home: &&Host| address(**home).map(IpAddr::from) == Some(*hop);
                let pods = homes.iter().filter(is_hop).count() as u64;
                ensure!(weight * 4 == total * pods, "{hops:?} for pods on {homes:?}");
            }
            Ok((!hops.is_empty()).then_some(()))
        })?;
    }
    set_policy("Cluster")?;
    router.await_nodes(vips, &nodes(cluster))
}

/// Checks IPv4, because the router has static routes to the IPv6 ranges.
fn pod_ranges_lead_to_their_nodes(cluster: &Cluster, router: &Router) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let patch = json!({"spec": {"announce": ["VIPs", "PodRanges"]}});
    kubectl.ok(&format!(
        "patch bgpadvertisement vips --type merge -p {patch}"
    ))?;
    for node in nodes(cluster) {
        let ranges = kubectl.ok(&format!(
            "get node {node} -o jsonpath={{.spec.podCIDRs[*]}}"
        ))?;
        let range = ranges.split_whitespace().find(|it| it.contains('.'));
        let range = range.context("an IPv4 range")?;
        let own = Vec::from_iter(address(node).map(IpAddr::from));
        router.await_next_hops(range, &own, Deadline::seconds(60))?;
    }
    Ok(())
}

fn dead_node_loses_its_routes(cluster: &Cluster, router: &Router, vip: IpAddr) -> Result<()> {
    let node = Host::Node(1);
    cluster.wait_for(Deadline::seconds(60), "BFD", || {
        Ok((cluster.node_view(node, "bgp")?[0]["bfd"] == "Up").then_some(()))
    })?;
    let (switch, own) = (
        cluster.netns(Host::Switch)?,
        address(node).map(IpAddr::from),
    );
    switch.ip(&format!("link set {node} down"))?;
    // The hold time is 90 s, so only BFD can meet this limit.
    let (died, limit) = (Instant::now(), Duration::from_secs(1));
    loop {
        let waited = died.elapsed();
        let hops = router.next_hops(&vip.to_string())?;
        if hops.iter().all(|hop| Some(*hop) != own) {
            println!("a dead node's route was gone after {waited:?}");
            ensure!(!hops.is_empty(), "the other nodes' routes went too");
            return switch.ip(&format!("link set {node} up")).map(drop);
        }
        ensure!(waited < limit, "the route is still there after {waited:?}");
    }
}
