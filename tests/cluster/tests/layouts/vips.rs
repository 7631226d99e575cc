//! VIPs on the office's second card, whose cables are pulled while the nodes still reach the control plane.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Holding, Scenario, Step, check_contains, netctl_command};
use jiff::Timestamp;
use serde_json::json;
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, NetworkLayout, Spec};

const VIP: &str = "198.18.2.200";
const MEMBER: Host = Host::Control(1);

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn vips_follow_the_carrier() {
    let spec = Spec::named("layout-vips").nodes(2);
    Scenario::new(spec.network(NetworkLayout::Office), STEPS).run();
}

const STEPS: &[Step] = &[
    Step::needed("vip_is_announced", create),
    Step::new("pulled_cable_moves_the_vip", cables_are_pulled),
    Step::new("pool_chooses_the_announcing_node", pool_chooses),
];

fn create(cluster: &mut Cluster) -> Result<()> {
    let pool = json!({
        "apiVersion": "net.fairlead.io/v1alpha1", "kind": "AddressPool",
        "metadata": {"name": "dmz"}, "spec": {"addresses": [VIP]},
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "web", "annotations": {"kube-vip.io/loadbalancerIPs": VIP}},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]},
    });
    for object in [pool, service] {
        let kubectl = cluster.kubectl()?;
        let applied = kubectl.run_with("apply -f -", &object.to_string())?;
        ensure!(applied.success, "{}", applied.stderr);
    }
    wait_for_response(cluster)
}

fn cables_are_pulled(cluster: &mut Cluster) -> Result<()> {
    let first = Holding::of(cluster, MEMBER, VIP)?;
    let pulled = Timestamp::now();
    set_carrier(cluster, &first.node, false)?;
    let second = first.check_taken_over(cluster, MEMBER, VIP, pulled)?;
    wait_for_response(cluster)?;

    set_carrier(cluster, &second.node, false)?;
    let events = "get events --field-selector reason=NoCarrier";
    let cause = "no carrier on eth1 of node-1, eth1 of node-2";
    cluster.wait_for_text(Deadline::seconds(30), events, cause)?;
    cluster.wait_for(Deadline::seconds(90), "the doctor's finding", || {
        let output = netctl_command(cluster, "doctor")?.output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        check_contains(&said, &["VipUnannounced", cause]).map(Some)
    })?;

    set_carrier(cluster, &first.node, true)?;
    wait_for_response(cluster)?;
    set_carrier(cluster, &second.node, true)
}

fn pool_chooses(cluster: &mut Cluster) -> Result<()> {
    let holder = format!("get lease vip-{VIP} -n kube-system --no-headers");
    for node in ["node-1", "node-2"] {
        let nodes = json!({"matchLabels": {"kubernetes.io/hostname": node}});
        let announcer = json!({"nodeSelector": nodes, "interfaces": ["eth1"]});
        let patch = json!({"spec": {"announcers": [announcer]}});
        let kubectl = cluster.kubectl()?;
        kubectl.ok(&format!("patch addresspool dmz --type merge -p {patch}"))?;
        cluster.wait_for_text(Deadline::seconds(30), &holder, node)?;
        wait_for_response(cluster)?;
    }
    Ok(())
}

fn set_carrier(cluster: &Cluster, node: &str, is_on: bool) -> Result<()> {
    let interfaces = NetworkLayout::Office.interfaces(node.parse()?);
    let card = interfaces.iter().find(|it| it.name == "eth1");
    cluster.set_carrier(card.context("a node has a card for VIPs")?, is_on)
}

/// The Service has no pods, so the node that gets the router's connection refuses it.
fn wait_for_response(cluster: &Cluster) -> Result<()> {
    let (router, target) = (
        cluster.netns(Host::Router)?,
        SocketAddr::new(VIP.parse()?, 80),
    );
    // The router would notice an outdated neighbour entry by itself only after more than 15 s.
    cluster.wait_for(Deadline::seconds(15), "an answer at the VIP", || {
        let outcome = router.run(|| TcpStream::connect_timeout(&target, Duration::from_secs(1)))?;
        let is_refused = outcome.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
        Ok(is_refused.then_some(()))
    })
}
