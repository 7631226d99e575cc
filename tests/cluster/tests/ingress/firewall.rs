//! A node's firewall that closes the proxy's ports, and a switch that loses packets.

use anyhow::{Context, Result, ensure};
use cluster_tests::{check_contains, check_responses, netctl, netctl_command};
use serde_json::Value;
use testbed::{
    Deadline,
    cluster::{Cluster, Host},
};

use super::ingress_vip;

/// ufw's defaults, with the node's own pods let in.
const FIREWALL: &str = "add table inet own
    add chain inet own input { type filter hook input priority 0; policy drop; }
    add rule inet own input iifname lo accept
    add rule inet own input iifname \"fl*\" accept
    add rule inet own input ct state established,related accept
    add rule inet own input meta l4proto { icmp, ipv6-icmp } accept";

pub(super) fn closed_ports_are_named(cluster: &mut Cluster) -> Result<()> {
    let node = cluster.netns(Host::Node(2))?;
    node.nft(FIREWALL)?;
    let outcome = follow_the_remedy(cluster);
    node.nft("delete table inet own")?;
    outcome
}

fn follow_the_remedy(cluster: &Cluster) -> Result<()> {
    let message = cluster.wait_for(Deadline::seconds(60), "the condition", || closed(cluster))?;
    check_contains(&message, &["1025/tcp", "(the proxy) on eth0", "10250/tcp"])?;
    let requests = format!("{}:80 --requests 60", ingress_vip(cluster)?);
    let wait_for_proxies = |count: usize| {
        cluster.wait_for(Deadline::seconds(60), "the proxies in use", || {
            let slices = "get endpointslices -n kube-system -l kubernetes.io/service-name=ingress-fairlead -o json";
            let slices = cluster.kubectl()?.json(slices)?;
            let endpoints = slices["items"][0]["endpoints"].as_array();
            let endpoints = endpoints.into_iter().flatten();
            let ready = endpoints.filter(|it| it["conditions"]["ready"] == true);
            ensure!(ready.count() == count, "{slices}");
            check_responses(&cluster.traffic(Host::Client, &requests)?, 60, 3).map(Some)
        })
    };
    wait_for_proxies(1)?;

    let rules = message.split('`').nth(1).context("it names no rules")?;
    for rule in rules.split("; ") {
        let rule = format!("add rule inet own input {rule}");
        cluster.netns(Host::Node(2))?.nft(&rule)?;
    }
    wait_for_proxies(2)?;
    cluster.wait_for(Deadline::seconds(60), "the condition's end", || {
        Ok(closed(cluster)?.is_none().then_some(()))
    })
}

/// The message of the second node's condition.
fn closed(cluster: &Cluster) -> Result<Option<String>> {
    let node = cluster.kubectl()?.json("get node node-2 -o json")?;
    let conditions = node["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let closed = conditions.find(|it| it["type"] == "PortsClosed");
    Ok(closed.and_then(|it| it["message"].as_str().map(str::to_owned)))
}

pub(super) fn doctor_tries_the_paths(cluster: &mut Cluster) -> Result<()> {
    let table = netctl(cluster, "doctor --network -o wide")?;
    check_contains(&table, &["pods", "gateway", "works"])?;
    ensure!(!table.contains("unproven"), "{table}");
    for foreign in ["198.18.0.1", "nobody"] {
        let path = format!("get --raw /fairlead/v1/nodes/node-1/paths?to={foreign}");
        let refusal = cluster.kubectl()?.ok(&path).err();
        check_contains(&format!("{:#}", refusal.context(path)?), &["to: "])?;
    }

    // Only echoes are lost, so that the agents keep their sessions.
    let narrow = "ip protocol icmp ip length > 1300";
    let rows = failing(cluster, &[narrow])?;
    for kind in ["node", "gateway"] {
        let row = rows.iter().find(|row| row["kind"] == kind);
        let remedy = row.and_then(|row| row["remedy"].as_str());
        check_contains(remedy.unwrap_or_default(), &["MTU", "to 1300"])?;
    }
    let rows = failing(cluster, &["udp dport 4789", "ip saddr 10.244.0.0/16"])?;
    ensure!(!rows.is_empty(), "no path fails");
    for row in &rows {
        ensure!(row["kind"] == "pods" && row["to"] == "node-2", "{row}");
        check_contains(row["remedy"].as_str().unwrap_or_default(), &["4789/udp"])?;
    }
    Ok(())
}

/// The first node's paths that fail while the switch drops these packets.
fn failing(cluster: &Cluster, dropped: &[&str]) -> Result<Vec<Value>> {
    let switch = cluster.netns(Host::Switch)?;
    let rules = dropped.iter();
    let rules = rules.map(|packets| format!("add rule bridge lossy on {packets} drop\n"));
    switch.nft(&format!(
        "add table bridge lossy\nadd chain bridge lossy on {{ type filter hook forward priority 0; }}\n{}",
        String::from_iter(rules)
    ))?;
    let output = netctl_command(cluster, "doctor --network --node node-1 -o json")?.output();
    switch.nft("delete table bridge lossy")?;
    let output = output?;
    ensure!(!output.status.success(), "{output:?}");
    let mut rows: Vec<Value> = serde_json::from_slice(&output.stdout)?;
    rows.retain(|row| row["verdict"] == "fails");
    Ok(rows)
}
