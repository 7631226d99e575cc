//! NodePolicies and the node ports of Services.

use anyhow::{Context, Result, ensure};
use cluster_tests::{check_contains, netctl};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, address};

use super::apply;

/// Its pod runs on node 2, and the policy is about node 1.
const SERVICE: &str = "apiVersion: v1\nkind: Service\nmetadata: {name: b, namespace: x}\n\
    spec: {type: NodePort, selector: {pod: b}, ports: [{port: 8080, nodePort: 30080}]}\n";

/// The node ports of node 1, as netctl names them.
const SUBJECT: &str = "node/node-1:node-ports";

fn policy(covers: bool, mode: &str, port: u16) -> String {
    format!(
        "apiVersion: net.fairlead.io/v1alpha1\nkind: NodePolicy\n\
         metadata: {{name: ports, annotations: {{net.fairlead.io/policy-mode: {mode}}}}}\n\
         spec: {{nodeSelector: {{matchLabels: {{kubernetes.io/hostname: node-1}}}}, coversNodePorts: {covers}, \
         ingress: [{{ports: [{{port: {port}}}]}}]}}\n"
    )
}

pub(super) fn covered(cluster: &mut Cluster) -> Result<()> {
    let cluster = &*cluster;
    let reaches = |from: Host, node: u8| -> Result<bool> {
        let node = address(Host::Node(node)).context("a node has an address")?;
        let what = format!("{node}:30080 --requests 1 --clients 1 --timeout 1");
        Ok(cluster.traffic(from, &what)?.ok == 1)
    };
    let until = |what: &str, holds: &dyn Fn() -> Result<bool>| {
        cluster.wait_for(Deadline::seconds(30), what, || Ok(holds()?.then_some(())))
    };
    let lists = |text: &str| Ok(netctl(cluster, "policy ls")?.contains(text));
    apply(cluster, SERVICE)?;
    apply(cluster, &policy(false, "enforce", 22))?;
    until("the node has its policy", &|| lists("node/node-1"))?;
    until("the node port stays open", &|| reaches(Host::Client, 1))?;

    apply(cluster, &policy(true, "audit", 22))?;
    until("the node ports have their policy", &|| lists(SUBJECT))?;
    ensure!(
        reaches(Host::Client, 1)?,
        "an audited policy closed the node port"
    );
    let shown = netctl(cluster, &format!("policy show {SUBJECT}"))?;
    check_contains(&shown, &["ports", "TCP 22"])?;

    apply(cluster, &policy(true, "enforce", 22))?;
    until("the node port closes", &|| Ok(!reaches(Host::Client, 1)?))?;
    ensure!(
        reaches(Host::Client, 2)?,
        "the node port of another node is closed"
    );

    apply(cluster, &policy(true, "enforce", 30_080))?;
    until("a rule opens the node port", &|| reaches(Host::Client, 1))?;
    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete nodepolicy ports")?;
    kubectl.ok("delete service b -n x")?;
    Ok(())
}
