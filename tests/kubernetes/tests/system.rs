//! A running cluster of either kind. Both have one node, with the same name, address, registry and files.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, KUBECTL, Spec, TestCluster};
use testbed::{Deadline, Registry};

use crate::cases::{self, Common};
use crate::http::Api;
use crate::images::Images;

const NODE: Host = Host::Node(1);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Fairlead,
    Kubernetes,
}

pub(crate) struct System {
    pub(crate) api: Api,
    pub(crate) images: Images,
    /// The folder that cases call `$NODE`.
    pub(crate) folder: String,
    /// The node's namespaces, as `/proc` names them.
    pub(crate) namespaces: Vec<String>,
    _registry: Registry,
    _cluster: TestCluster,
}

impl System {
    pub(crate) fn start(kind: Kind, common: &Common) -> Result<Self> {
        let mut cluster = match kind {
            Kind::Fairlead => TestCluster::up(Spec::named("judged").nodes(1))?,
            Kind::Kubernetes => TestCluster::stopped(Spec::named("judge").nodes(1))?,
        };
        let host = cluster.layout().host_folder(NODE);
        let folder = host.join("files").display().to_string();
        let data = cluster.layout().data(NODE).display().to_string();
        cluster.exec(NODE, "sh", &["-ec", &common.node, "-", &folder, &data])?;
        let registry = cluster.launch(NODE, Registry::program(cluster.workspace()))?;
        let registry = Registry::start_without_tls(registry.command()?, &host)?;
        let images = Images::new(cluster.netns(NODE)?, common)?;
        let (namespaces, kubeconfig) = match kind {
            Kind::Fairlead => {
                let table = format!("[images.registries.\"{}\"]", Registry::HOST);
                cluster.reconfigure(NODE, &format!("{table}\nplain_http = true\n"))?;
                let script = "readlink /proc/self/ns/*";
                let data = cluster.layout().data(Host::Control(1));
                let namespaces = cluster.exec(NODE, "sh", &["-c", script])?;
                (namespaces, data.join("admin.kubeconfig"))
            }
            Kind::Kubernetes => {
                let pause = json!({"Entrypoint": ["/bin/reporter", "signal"], "User": "65535"});
                images.push("pause", &pause)?;
                (start_kubernetes(&cluster)?, host.join("kubeconfig"))
            }
        };
        let api = Api(host.join("api.sock"));
        cluster
            .launch(NODE, cluster.workspace().tools().join(KUBECTL))?
            .environment("KUBECONFIG", kubeconfig)
            .environment("NO_PROXY", "*")
            .arguments(["proxy", &format!("--unix-socket={}", api.0.display())])
            .start(&host.join("proxy.log"))?;
        Deadline::seconds(180).wait_for("a node that takes pods", || {
            api.get("/api/v1/namespaces/default/serviceaccounts/default")?;
            api.get("/api/v1/namespaces/default/configmaps/kube-root-ca.crt")?;
            let node = api.get("/api/v1/nodes/node-1")?;
            Ok(node["spec"]["taints"].is_null().then_some(()))
        })?;
        // Only Fairlead has a default class, which claims would get.
        api.ok(
            "DELETE",
            "/apis/storage.k8s.io/v1/storageclasses",
            &json!({}),
        )?;
        for (path, object) in &common.objects {
            api.ok("POST", path, &replace(object, "$NODE", &folder))?;
        }
        Ok(Self {
            api,
            images,
            folder,
            namespaces: namespaces.lines().map(str::to_owned).collect(),
            _registry: registry,
            _cluster: cluster,
        })
    }
}

/// Returns the namespaces of its node.
fn start_kubernetes(cluster: &Cluster) -> Result<String> {
    let (layout, workspace) = (cluster.layout(), cluster.workspace());
    let (host, log) = (layout.host_folder(NODE), layout.log(NODE));
    let script = cluster
        .launch(NODE, "unshare")?
        .arguments(["--pid", "--fork", "--kill-child", "--mount-proc", "sh"])
        .arguments([cases::path("tests/kubernetes.sh"), host.clone()])
        .arguments([workspace.target().join("tools")])
        .arguments([format!("{}/kubernetes", layout.host_cgroup_name(NODE))])
        .start(&log)?;
    let started = host.join("namespaces");
    Deadline::seconds(180).until("Kubernetes' start", || {
        started.exists() || !script.is_running()
    })?;
    ensure!(script.is_running(), "{}", fs::read_to_string(log)?);
    Ok(fs::read_to_string(started)?)
}

/// Replaces a text in all keys and strings.
pub(crate) fn replace(value: &Value, from: &str, to: &str) -> Value {
    serde_json::from_str(&value.to_string().replace(from, to)).expect("neither text has a quote")
}
