//! What the paths lead to: a pod on each node with its Service, an Ingress, policies, and the hosts' own servers.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host};

use super::oracle::has_server;
use super::{CALM, DISTURBED};

pub(super) const POD_PORT: u16 = 8080;
/// A server of the disturbed node that its NodePolicy closes. No layout's firewall does.
pub(super) const CLOSED_PORT: u16 = 8087;
/// Every host's own server.
pub(super) const OPEN_PORT: u16 = 8088;
/// Docker's rules lead it to the container.
pub(super) const PUBLISHED_PORT: u16 = 8089;
/// The host port of each node's `web-N`.
pub(super) const HOST_PORT: u16 = 8090;

/// The pod on the calm node that admits only the disturbed node's `web-N`.
pub(super) const GUARDED: &str = "guarded";

/// A pod, and the Service of the same name that leads only to it.
pub(super) struct Workload {
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) cluster_ips: Vec<IpAddr>,
    pub(super) vips: Vec<IpAddr>,
    /// For TCP and for UDP.
    pub(super) node_port: u16,
}

/// The workloads, as the API shows them.
pub(super) struct Workloads {
    all: Vec<Workload>,
    /// The Ingress leads `/NAME` to each pod `web-N`.
    pub(super) ingress_vips: Vec<IpAddr>,
}

impl Workloads {
    /// Fails while an address is missing.
    pub(super) fn read(cluster: &Cluster) -> Result<Self> {
        let list = cluster
            .kubectl()?
            .json("get pods,services,ingresses -o json")?;
        let find = |kind: &str, name: &str| {
            let mut items = list["items"].as_array().into_iter().flatten();
            let found = items.find(|item| item["kind"] == kind && item["metadata"]["name"] == name);
            found.with_context(|| format!("there is no {kind} {name}"))
        };
        let families = cluster.spec().network.addresses(CALM).len();
        let addresses = |object: &Value, pointer: &str| -> Result<Vec<IpAddr>> {
            let entries = object.pointer(pointer).and_then(Value::as_array);
            let texts = entries.into_iter().flatten();
            let texts = texts.filter_map(|entry| entry.as_str().or(entry["ip"].as_str()));
            let found = Vec::from_iter(texts.filter_map(|text| text.parse().ok()));
            let (kind, name) = (&object["kind"], &object["metadata"]["name"]);
            ensure!(
                found.len() == families,
                "{kind} {name} has {found:?} in {pointer}"
            );
            Ok(found)
        };
        let mut all = Vec::new();
        for name in [web(DISTURBED), web(CALM), GUARDED.to_owned()] {
            let service = find("Service", &name)?;
            let node_port = service["spec"]["ports"][0]["nodePort"].as_u64();
            all.push(Workload {
                addresses: addresses(find("Pod", &name)?, "/status/podIPs")?,
                cluster_ips: addresses(service, "/spec/clusterIPs")?,
                vips: addresses(service, "/status/loadBalancer/ingress")?,
                node_port: node_port.context("a node port")?.try_into()?,
                name,
            });
        }
        let ingress_vips = addresses(find("Ingress", "web")?, "/status/loadBalancer/ingress")?;
        Ok(Self { all, ingress_vips })
    }

    pub(super) fn all(&self) -> &[Workload] {
        &self.all
    }

    pub(super) fn named(&self, name: &str) -> &Workload {
        let found = self.all.iter().find(|workload| workload.name == name);
        found.expect("it is one of the three")
    }
}

/// The name of a node's pod.
pub(super) fn web(node: Host) -> String {
    node.to_string().replace("node", "web")
}

pub(super) fn start(cluster: &mut Cluster) -> Result<()> {
    let hello = cluster.workspace().binary("hello")?;
    let hosts = cluster.spec().hosts().into_iter().filter(has_server);
    let servers = hosts.map(|host| (host, OPEN_PORT));
    for (host, port) in servers.chain([(DISTURBED, CLOSED_PORT)]) {
        // It is in the host's cgroup, so it ends with the cluster.
        cluster
            .launch(host, &hello)?
            .environment("POD_NAME", host.to_string())
            .environment("PORT", port.to_string())
            .start(&cluster.layout().folder().join("servers.log"))?;
    }
    let kubectl = cluster.kubectl()?;
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects()});
    let applied = kubectl.run_with("apply --server-side -f -", &list.to_string())?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr);
    cluster.wait_for(Deadline::seconds(120), "ready pods", || {
        let wait = "wait pods --all --for condition=Ready --timeout 60s";
        kubectl.ok(wait).map(Some)
    })?;
    cluster.wait_for(Deadline::seconds(60), "all addresses", || {
        Workloads::read(cluster).map(Some)
    })?;
    cluster.wait_for_ingress("default", "web").map(drop)
}

fn objects() -> Vec<Value> {
    let (first, second) = (web(DISTURBED), web(CALM));
    let route = |name: &str| {
        json!({"path": format!("/{name}"), "pathType": "Prefix",
            "backend": {"service": {"name": name, "port": {"name": "tcp"}}}})
    };
    vec![
        service(&first, 30001),
        service(&second, 30002),
        service(GUARDED, 30003),
        pod(&first, DISTURBED, Some(HOST_PORT)),
        pod(&second, CALM, Some(HOST_PORT)),
        pod(GUARDED, CALM, None),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "web"},
            "spec": {"rules": [{"http": {"paths": [route(&first), route(&second)]}}]}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": GUARDED},
            "spec": {"podSelector": {"matchLabels": {"app": GUARDED}},
                "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": first}}}]}]}}),
        json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": "NodePolicy", "metadata": {"name": "servers"},
            "spec": {"nodeSelector": {"matchLabels": {"kubernetes.io/hostname": DISTURBED.to_string()}},
                "policyTypes": ["Ingress"],
                "ingress": [{"ports": [{"port": OPEN_PORT}, {"port": PUBLISHED_PORT}]}]}}),
    ]
}

fn service(name: &str, node_port: u16) -> Value {
    let port = |protocol: &str| {
        json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 80, "targetPort": POD_PORT,
            "nodePort": node_port})
    };
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack", "selector": {"app": name},
            "ports": [port("TCP"), port("UDP")]}})
}

fn pod(name: &str, node: Host, host_port: Option<u16>) -> Value {
    let ports = Vec::from_iter(host_port.into_iter().flat_map(|port| {
        ["TCP", "UDP"].map(
            |protocol| json!({"protocol": protocol, "containerPort": POD_PORT, "hostPort": port}),
        )
    }));
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"nodeName": node.to_string(), "containers": [{"name": "hello", "image": "fairlead/hello:0.1",
            "imagePullPolicy": "IfNotPresent", "ports": ports, "env": [{"name": "POD_NAME", "value": name}]}]}})
}
