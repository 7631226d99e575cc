//! The setting for encryption between nodes, on a kernel that may lack WireGuard. `cargo xtask kernels` has the proof
//! on kernels that have it.

use anyhow::{Context, Result, ensure};
use cluster_tests::{check_contains, netctl, netctl_command};
use serde_json::{Value, json};
use testbed::cluster::Cluster;
use testbed::{Deadline, NetNs};

use super::{pods, process};

const LACKS: &str = "kernel lacks WireGuard";

pub(super) fn on_and_off(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let patch = |setting: Value| {
        let patch = json!({"spec": {"encryption": setting}});
        format!("patch vpc default --type merge -p {patch}")
    };
    let refused = kubectl.run(&patch(json!({"enabled": true, "keyLifetimeSeconds": 1})))?;
    check_contains(&refused.stderr, &["spec.encryption.keyLifetimeSeconds"])?;

    kubectl.ok(&patch(json!({"enabled": true})))?;
    let status = || kubectl.ok("get vpc default -o jsonpath={.status.encryption}");
    let nodes = || kubectl.ok("get nodes -o jsonpath={.items[*].status.conditions}");
    let probe = NetNs::unique("wireguard")?;
    if probe.ip("link add probe type wireguard").is_ok() {
        shows(cluster, status, &["\"Encrypted\""])?;
    } else {
        shows(cluster, status, &["MakingKeys", "node-1 and 1 more", LACKS])?;
        shows(cluster, nodes, &["EncryptionUnavailable", "NoWireGuard"])?;
        shows(cluster, || netctl(cluster, "node ls"), &[LACKS])?;
        shows(cluster, || doctor(cluster), &["EncryptionFailing", LACKS])?;
    }
    pods_talk_with_mtu(cluster, 1390)?;

    kubectl.ok(&patch(json!({"enabled": false})))?;
    shows(cluster, status, &["\"Plain\""])?;
    pods_talk_with_mtu(cluster, 1450)?;
    cluster.wait_for(Deadline::seconds(30), "nodes without the condition", || {
        Ok((!nodes()?.contains("EncryptionUnavailable")).then_some(()))
    })
}

fn shows(cluster: &Cluster, look: impl Fn() -> Result<String>, parts: &[&str]) -> Result<()> {
    cluster.wait_for(Deadline::seconds(60), &parts.join(", "), || {
        check_contains(&look()?, parts).map(Some)
    })
}

/// The doctor's findings. It exits with an error if it has any.
fn doctor(cluster: &Cluster) -> Result<String> {
    let output = netctl_command(cluster, "doctor -o json")?.output()?;
    Ok(String::from_utf8(output.stdout)?)
}

fn pods_talk_with_mtu(cluster: &Cluster, mtu: u32) -> Result<()> {
    let [from, to] = pods(cluster)?;
    let pod = process(cluster, &from)?;
    let link = || -> Result<String> {
        let ip = cluster.launch_in_pod(&pod, "ip")?;
        let shown = ip.arguments(["link", "show", "eth0"]).command()?.output()?;
        Ok(String::from_utf8(shown.stdout)?)
    };
    shows(cluster, link, &[&format!("mtu {mtu} ")])?;
    let address = to["status"]["podIP"].as_str().context("an address")?;
    let report = cluster.traffic_from_pod(&pod, &format!("{address}:8080 --requests 10"))?;
    ensure!(report.failed == 0, "{report:?}");
    Ok(())
}
