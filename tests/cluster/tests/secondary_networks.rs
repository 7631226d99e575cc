//! A pod joins the nodes' own segment by macvlan, once an administrator has defined and granted that network.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Step, check_contains, check_responses};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host};
use testbed::{Containerd, Deadline};

pub(crate) const STEPS: &[Step] = &[
    Step::needed("pod_waits_for_its_grant_and_its_definition", start),
    Step::new("owner_of_a_namespace_gets_no_network_alone", owner),
    Step::new("address_is_freed_although_the_definition_has_gone", end),
];

const NODE: Host = Host::Node(2);
const ADDRESS: &str = "198.18.0.77";
const MAC: &str = "02:00:00:00:00:77";

fn leases(cluster: &Cluster) -> PathBuf {
    cluster.layout().host_folder(NODE).join("leases")
}

/// Installs the plugins. `host-local` stands in for `dhcp` and its server: it gives a lease and a router too.
fn install_plugins(cluster: &Cluster) -> Result<PathBuf> {
    let programs = Containerd::root(cluster.workspace()).join("usr/lib/cni");
    let folder = cluster.layout().host_folder(NODE).join("further-plugins");
    fs::create_dir_all(&folder)?;
    for (program, name) in [("macvlan", "macvlan"), ("host-local", "dhcp")] {
        symlink(programs.join(program), folder.join(name))?;
    }
    Ok(folder)
}

fn definition(cluster: &Cluster, namespace: &str) -> String {
    let ipam = json!({
        "type": "dhcp", "subnet": "198.18.0.0/24", "routes": [{"dst": "0.0.0.0/0"}], "dataDir": leases(cluster),
    });
    let config = json!({"cniVersion": "0.3.1", "type": "macvlan", "master": "eth0", "ipam": ipam});
    let definition = json!({
        "apiVersion": "k8s.cni.cncf.io/v1", "kind": "NetworkAttachmentDefinition",
        "metadata": {"namespace": namespace, "name": "lan"}, "spec": {"config": config.to_string()},
    });
    definition.to_string()
}

fn create(cluster: &Cluster, manifest: &str) -> Result<()> {
    let created = cluster.kubectl()?.run_with("create -f -", manifest)?;
    ensure!(created.success, "{}", created.stderr);
    Ok(())
}

/// From the other node, because macvlan keeps a pod from its own.
fn check_reached(cluster: &Cluster) -> Result<()> {
    let report = cluster.traffic(Host::Node(1), &format!("{ADDRESS}:8080 --requests 5"))?;
    check_responses(&report, 5, 1)
}

fn start(cluster: &mut Cluster) -> Result<()> {
    let plugins = install_plugins(cluster)?;
    cluster.reconfigure(NODE, &format!("[pods]\ncni_bin_dir = {plugins:?}\n"))?;
    let kubectl = cluster.kubectl()?;
    kubectl.ok("create namespace home")?;
    let named = json!([{"name": "lan", "namespace": "default", "interface": "lan0", "ips": [ADDRESS], "mac": MAC}]);
    // The probe comes from the node's address, which lies in the secondary network's subnet.
    let probe = json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "home", "name": "hub", "annotations": {"k8s.v1.cni.cncf.io/networks": named.to_string()}},
        "spec": {
            "nodeName": "node-2", "terminationGracePeriodSeconds": 0, "automountServiceAccountToken": false,
            "containers": [{"name": "hello", "image": "fairlead/hello:0.1", "imagePullPolicy": "IfNotPresent", "readinessProbe": probe}],
        },
    });
    create(cluster, &pod.to_string())?;
    let is_told = |text| cluster.wait_for_text(Deadline::seconds(30), "get events -n home", text);
    is_told("network default/lan: it is not granted to the namespace home")?;
    kubectl.ok("annotate namespace home fairlead.io/networks=default/lan")?;
    is_told("its NetworkAttachmentDefinition does not exist")?;
    create(cluster, &definition(cluster, "default"))?;
    kubectl.ok("wait -n home --for=condition=Ready pod/hub --timeout=60s")?;

    let pod = kubectl.json("get pod hub -n home -o json")?;
    let status = pod["metadata"]["annotations"]["k8s.v1.cni.cncf.io/network-status"].as_str();
    let status: Value = serde_json::from_str(status.context("the pod has no network-status")?)?;
    let own = pod["status"]["podIPs"].as_array().into_iter().flatten();
    let own = Vec::from_iter(own.map(|one| &one["ip"]));
    let expected = json!([
        {"name": "fairlead", "interface": "eth0", "ips": own, "default": true, "dns": {}},
        {"name": "default/lan", "interface": "lan0", "ips": [ADDRESS], "mac": MAC, "dns": {}},
    ]);
    ensure!(status == expected, "{status:#}");
    let inside = cluster.process_of("home", "hub")?;
    for (address, interface) in [
        ("198.18.0.102", "dev eth0"),
        ("198.18.0.101", "dev lan0"),
        ("203.0.113.1", "dev eth0"),
    ] {
        let ip = cluster.launch_in_pod(&inside, "ip")?;
        let route = ip
            .arguments(["route", "get", address])
            .command()?
            .output()?;
        check_contains(&String::from_utf8(route.stdout)?, &[interface])?;
    }
    check_reached(cluster)
}

fn owner(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("create rolebinding all -n home --clusterrole cluster-admin --user ann")?;
    let refused = kubectl.run_with("create --as ann -f -", &definition(cluster, "home"))?;
    check_contains(
        &refused.stderr,
        &["runs plugins as root", "ClusterRoleBinding"],
    )?;
    let refused = kubectl
        .run("annotate --as ann --overwrite namespace home fairlead.io/networks=default/*")?;
    check_contains(
        &refused.stderr,
        &["fairlead.io/networks", "ClusterRoleBinding"],
    )?;
    let refused =
        kubectl.run("annotate -n home --overwrite pod hub k8s.v1.cni.cncf.io/networks=lan@eth0")?;
    check_contains(&refused.stderr, &["two interfaces eth0"])
}

fn end(cluster: &mut Cluster) -> Result<()> {
    let lease = leases(cluster).join("lan").join(ADDRESS);
    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete net-attach-def lan -n default")?;
    check_reached(cluster)?;
    ensure!(lease.exists(), "the running pod has no lease");
    kubectl.ok("delete pod hub -n home --grace-period 1 --timeout 60s")?;
    ensure!(!lease.exists(), "the lease has outlived its pod");
    Ok(())
}
