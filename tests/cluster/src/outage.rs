//! A node that drops off the network.

use anyhow::Result;
use testbed::cluster::{Cluster, Host, VIP_POOL, address};
use testbed::{Deadline, Progress};

/// Ends an outage, and waits until the node is back.
pub type Revive = Box<dyn FnOnce(&Cluster) -> Result<()>>;

/// Disconnects a node and removes it from the router's routes, as a real router would for a silent next hop. The
/// returned function restores both.
///
/// # Errors
/// `ip` fails.
pub fn take_away(cluster: &Cluster, node: Host) -> Result<Revive> {
    let nodes: Vec<Host> = cluster.spec().node_hosts().collect();
    let routes = |left: &[Host]| {
        let hops = left.iter().filter_map(|host| address(*host));
        let hops: String = hops.map(|ip| format!(" nexthop via {ip}")).collect();
        format!("route replace {VIP_POOL}{hops}")
    };
    let left: Vec<Host> = nodes.iter().copied().filter(|host| *host != node).collect();
    let (without, with) = (routes(&left), routes(&nodes));
    cluster
        .netns(Host::Switch)?
        .ip(&format!("link set {node} down"))?;
    cluster.netns(Host::Router)?.ip(&without)?;
    Ok(Box::new(move |cluster| {
        cluster
            .netns(Host::Switch)?
            .ip(&format!("link set {node} up"))?;
        wait_until_heard(cluster)?;
        cluster.netns(Host::Router)?.ip(&with)?;
        cluster.wait_for_nodes(&Progress::quiet())
    }))
}

/// Waits until no node is marked as silent.
///
/// # Errors
/// A node is still silent after a minute.
pub fn wait_until_heard(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(60), "all nodes to be heard of", || {
        let nodes = kubectl.ok("get nodes -o jsonpath={.items[*].metadata.annotations}")?;
        Ok((!nodes.contains("silent-since")).then_some(()))
    })
}
