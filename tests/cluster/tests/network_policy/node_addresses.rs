//! NodePolicies and the addresses that the cluster does not know a node by.

use anyhow::{Result, ensure};
use cluster_tests::netctl;
use testbed::Deadline;
use testbed::cluster::{Cluster, Host};

use super::{World, apply};

/// On the nodes' segment.
const FURTHER: &str = "198.18.0.99";

const SERVER: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: further, namespace: z}\nspec:\n  \
    nodeName: node-1\n  hostNetwork: true\n  terminationGracePeriodSeconds: 1\n  containers:\n  - name: c\n    \
    image: fairlead/hello:0.1\n    imagePullPolicy: IfNotPresent\n    \
    env: [{name: PORT, value: \"9091\"}, {name: POD_NAME, value: z-further}]\n";

fn policy(port: u16) -> String {
    format!(
        "apiVersion: net.fairlead.io/v1alpha1\nkind: NodePolicy\nmetadata: {{name: further}}\n\
         spec: {{nodeSelector: {{matchLabels: {{kubernetes.io/hostname: node-1}}}}, \
         ingress: [{{ports: [{{port: {port}}}]}}]}}\n"
    )
}

pub(super) fn further(cluster: &mut Cluster) -> Result<()> {
    let cluster = &*cluster;
    let world = World::find(cluster)?;
    let node = cluster.netns(Host::Node(1))?;
    let request = format!("{FURTHER}:9091 --requests 1 --clients 1 --timeout 1");
    // The client, and a pod of node 2.
    let count_responses = || -> Result<_> {
        let of_pod = cluster.traffic_from_pod(&world.pods["x/b"].0, &request)?;
        Ok([cluster.traffic(Host::Client, &request)?.ok, of_pod.ok])
    };
    let until = |what: &str, holds: &dyn Fn() -> Result<bool>| {
        cluster.wait_for(Deadline::seconds(30), what, || Ok(holds()?.then_some(())))
    };
    let lists = |words: &[&str]| -> Result<bool> {
        let all = netctl(cluster, "policy ls")?;
        let row = all.lines().find(|row| row.contains("further"));
        Ok(row.is_some_and(|row| words.iter().all(|word| row.contains(word))))
    };
    apply(cluster, SERVER)?;
    apply(cluster, &policy(9091))?;
    until("the node has its policy", &|| lists(&["isolated"]))?;
    node.ip(&format!("address add {FURTHER}/24 dev eth0"))?;
    until(
        "a rule opens the port",
        &|| Ok(count_responses()? == [1, 1]),
    )?;
    apply(cluster, &policy(22))?;
    until("the port closes", &|| Ok(count_responses()? == [0, 0]))?;

    node.ip("link add stray up type veth peer name stray-peer")?;
    node.ip("link set stray-peer up")?;
    until("netctl names the link", &|| lists(&["partial", "stray"]))?;
    node.ip("link del stray")?;
    until("the link has gone", &|| lists(&["isolated"]))?;
    ensure!(count_responses()? == [0, 0], "the port has opened again");

    node.ip(&format!("address del {FURTHER}/24 dev eth0"))?;

    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete nodepolicy further")?;
    kubectl.ok("delete pod further -n z")?;
    Ok(())
}
