//! Names in egress rules: pods reach the addresses that the node's DNS has given for them, and no others.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use anyhow::{Context, Result, ensure};
use cluster_tests::{
    Answering, NAMED_HOSTS, Running, check_contains, check_lives, netctl, netctl_json,
};
use nix::sys::signal::Signal;
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host, PodProcess};
use testbed::traffic::KeptReport;

use super::{SERVER, dig, dns_processes};

const NODE: Host = Host::Node(1);
const NAMES: &str = "*.hosts.example.org:8088, short.example.org:8088, six.example.org";
/// Both have a pod `client`.
const NAMESPACES: [&str; 2] = ["plain", "tenant"];

const NETWORKS: &str = "
apiVersion: net.fairlead.io/v1alpha1
kind: Vpc
metadata: {name: tenant}
spec: {cidrs: [10.0.0.0/16]}
---
apiVersion: net.fairlead.io/v1alpha1
kind: Subnet
metadata: {name: tenant}
spec: {vpc: tenant, cidrs: [10.0.1.0/24]}
---
apiVersion: v1
kind: Namespace
metadata: {name: tenant, labels: {net.fairlead.io/vpc: tenant}}
---
apiVersion: v1
kind: Namespace
metadata: {name: plain}
";

pub(super) fn only_resolved_names_are_reached(cluster: &mut Cluster) -> Result<()> {
    let route = format!("route add {NAMED_HOSTS} via {CLIENT}");
    cluster.netns(Host::Router)?.ip(&route)?;
    let route = format!("route add local {NAMED_HOSTS} dev lo");
    cluster.netns(Host::Client)?.ip(&route)?;
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let pods = NAMESPACES.map(|namespace| {
        format!(
            "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: client, namespace: {namespace}}}\n\
             spec: {{nodeName: {NODE}, terminationGracePeriodSeconds: 1, containers: [{{name: c, \
             image: 'fairlead/hello:0.1', env: [{{name: POD_NAME, value: {namespace}-client}}]}}]}}\n"
        )
    });
    apply(cluster, &format!("{NETWORKS}{}", pods.concat()))?;
    let (plain, tenant) = (client(cluster, "plain")?, client(cluster, "tenant")?);
    let early = resolve(cluster, &plain, "1.hosts.example.org")?;
    for namespace in NAMESPACES {
        allow(cluster, namespace, NAMES)?;
    }
    cluster.wait_for(Deadline::seconds(30), "both policies", || {
        let shown = netctl(cluster, "policy show tenant/client")?;
        Ok(shown.contains("short.example.org").then_some(()))
    })?;

    let allowed = resolve(cluster, &plain, "2.Hosts.Example.ORG")?;
    let tenants = resolve(cluster, &tenant, "+tcp 3.hosts.example.org")?;
    let six = resolve(cluster, &plain, "six.example.org AAAA")?;
    let unlisted = resolve(cluster, &plain, "4.others.example.org")?;
    let cases = [
        (plain, early, true),
        (plain, allowed.clone(), true),
        (plain, format!("[{six}]"), true),
        (plain, unlisted, false),
        (plain, tenants.clone(), false),
        (tenant, tenants, true),
        (tenant, allowed.clone(), false),
    ];
    let shared = &*cluster;
    std::thread::scope(|scope| {
        let tries = cases.each_ref().map(|(pod, address, expected)| {
            scope.spawn(move || check_reach(shared, pod, address, *expected))
        });
        let mut tries = tries.into_iter();
        tries.try_for_each(|one| one.join().expect("a request does not panic"))
    })?;
    check_contains(
        &netctl(cluster, "policy names")?,
        &["*.hosts.example.org", "2.hosts.example.org", &allowed],
    )
}

/// Every request goes to a new address, so it passes only if the DNS has just written the map.
pub(super) fn restarts_deny_nothing(cluster: &mut Cluster) -> Result<()> {
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let pod = client(cluster, "plain")?;
    let denied_before = denied(cluster)?;
    let observer = Cluster::open(cluster.workspace(), &cluster.spec().name)?;
    let (next, is_done) = (AtomicU16::new(100), AtomicBool::new(false));
    let request = || {
        let name = format!("{}.hosts.example.org", next.load(Ordering::SeqCst));
        // Queries fail while no DNS process runs, and a client then asks again.
        let address =
            Deadline::seconds(20).wait_for(&name, || resolve(&observer, &pod, &name).map(Some))?;
        check_reach(&observer, &pod, &address, true)?;
        next.fetch_add(1, Ordering::SeqCst);
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let requests = scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                request()?;
            }
            anyhow::Ok(())
        });
        let restarted = restart_all(cluster, &|| {
            let from = next.load(Ordering::SeqCst);
            Deadline::seconds(30).until("more requests", || {
                next.load(Ordering::SeqCst) >= from + 5 || requests.is_finished()
            })
        });
        is_done.store(true, Ordering::SeqCst);
        requests.join().expect("a request does not panic")?;
        restarted
    })?;
    println!("{} requests to new addresses", next.into_inner() - 100);
    // A repeated SYN would hide a denial from the client.
    ensure!(denied(cluster)? == denied_before, "connections were denied");
    check_reach(cluster, &pod, "198.19.0.100", true).context("from before the restarts")
}

/// Kills and restarts the agent, and then the DNS. The new agent has a grace time of 1 s.
fn restart_all(cluster: &mut Cluster, await_requests: &dyn Fn() -> Result<()>) -> Result<()> {
    await_requests()?;
    cluster.kill(NODE)?;
    let path = cluster.layout().data(NODE).join("agent.toml");
    let settings = fs::read_to_string(&path)?;
    fs::write(&path, format!("dns_grace_seconds = 1\n{settings}"))?;
    let meanwhile = await_requests();
    cluster.restart(NODE)?;
    meanwhile?;
    denied(cluster)?;
    await_requests()?;
    for process in dns_processes(cluster, NODE)? {
        process.signal(Signal::SIGKILL)?;
    }
    await_requests()
}

pub(super) fn connection_outlives_its_answer(cluster: &mut Cluster) -> Result<()> {
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let pod = client(cluster, "plain")?;
    let traffic = cluster.launch_in_pod(&pod, cluster.workspace().binary("traffic")?)?;
    let address = resolve(cluster, &pod, "short.example.org")?;
    let kept = Running::<KeptReport>::launch(
        traffic,
        &format!("kept {address}:8088 --connections 2 --timeout 3"),
    )?;
    cluster.wait_for(Deadline::seconds(20), "the address to expire", || {
        let names = netctl(cluster, "policy names")?;
        Ok((!names.contains(&address)).then_some(()))
    })?;
    // Each change removes a pattern, so the node checks every open connection again. The second change leaves only a
    // pattern that the connection was not opened for.
    for (names, gone) in [
        ("short.example.org:8088", "*.hosts"),
        ("*.example.org:8088", "short"),
    ] {
        allow(cluster, "plain", names)?;
        cluster.wait_for(Deadline::seconds(30), names, || {
            let shown = netctl(cluster, "policy show plain/client")?;
            Ok((!shown.contains(gone)).then_some(()))
        })?;
        check_reach(cluster, &pod, &address, false).context("after the expiry")?;
    }
    let report = kept.finish()?;
    check_lives(&report, |_| true)?;
    ensure!(report.connections.iter().all(|one| one.answers > 0));
    Ok(())
}

fn apply(cluster: &Cluster, manifest: &str) -> Result<()> {
    let applied = cluster.kubectl()?.run_with("apply -f -", manifest)?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr);
    Ok(())
}

/// Lets the pods of a namespace reach only `names`.
fn allow(cluster: &Cluster, namespace: &str, names: &str) -> Result<()> {
    let policy = format!(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\n\
         metadata: {{name: names, namespace: {namespace}, annotations: {{net.fairlead.io/egress-names: '{names}'}}}}\n\
         spec: {{podSelector: {{}}, policyTypes: [Egress]}}\n"
    );
    apply(cluster, &policy)
}

fn client(cluster: &Cluster, namespace: &str) -> Result<PodProcess> {
    cluster.pod_process(&format!("{namespace}-client"), Deadline::seconds(60))
}

fn resolve(cluster: &Cluster, pod: &PodProcess, question: &str) -> Result<String> {
    let mut response = dig(cluster, pod, &format!("@{SERVER} +time=2 {question}"))?;
    response.data.pop().context(response.text)
}

fn check_reach(cluster: &Cluster, pod: &PodProcess, address: &str, expected: bool) -> Result<()> {
    let timeout = if expected { 10 } else { 1 };
    let request = format!("{address}:8088 --requests 1 --clients 1 --timeout {timeout}");
    let report = cluster.traffic_from_pod(pod, &request)?;
    ensure!(
        (report.ok == 1) == expected,
        "{address} should be reached: {expected}; {:?}",
        report.errors
    );
    Ok(())
}

/// The connections of `plain/client` that were denied. Waits until the agent has a state.
fn denied(cluster: &Cluster) -> Result<u64> {
    Deadline::seconds(60).wait_for("the pod's counters", || {
        let pods = netctl_json(cluster, &format!("policy ls --node {NODE}"))?;
        let mut pods = pods.as_array().into_iter().flatten();
        let pod = pods.find(|pod| pod["pod"] == "plain/client");
        Ok(pod.and_then(|pod| pod["deniedEgress"].as_u64()))
    })
}
