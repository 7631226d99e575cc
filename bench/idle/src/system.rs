//! A running Fairlead or Kubernetes with one node. Both get the same objects, and must pass the same checks.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testbed::cluster::{Host, KUBECTL, Spec, TestCluster, address};
use testbed::{Deadline, Workspace, cgroup};

use crate::receiver::Receiver;
use crate::{Part, kubernetes, process};

pub(crate) const NODE: Host = Host::Node(1);
const MEMBER: Host = Host::Control(1);
const PODS_PER_SERVICE: usize = 10;

/// The workload, and the programs that hold the peer's namespaces.
const NEVER_COUNTED: [&str; 5] = ["hello", "dash", "bash", "nsenter", "unshare"];
/// These share a host with kubelet.
const CONTROL_PLANE: [&str; 4] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];
/// The DNS of each system.
const DNS: [&str; 2] = ["coredns", "fairlead-agent dns"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Fairlead,
    Kubernetes,
}

pub(crate) struct System {
    kind: Kind,
    part: Part,
    kubeconfig: PathBuf,
    receiver: Receiver,
    cluster: TestCluster,
}

impl System {
    pub(crate) fn fairlead(workspace: &Workspace, part: Part) -> Result<Self> {
        let cluster = TestCluster::up_in(workspace, Spec::named("bench-idle").nodes(1))?;
        Ok(Self {
            kind: Kind::Fairlead,
            part,
            kubeconfig: cluster.layout().data(MEMBER).join("admin.kubeconfig"),
            receiver: Receiver::start(&cluster)?,
            cluster,
        })
    }

    pub(crate) fn kubernetes(workspace: &Workspace, part: Part) -> Result<Self> {
        let cluster = TestCluster::stopped_in(workspace, Spec::named("bench-idle-peer").nodes(1))?;
        let receiver = Receiver::start(&cluster)?;
        eprintln!("prepare: Kubernetes");
        kubernetes::start(
            &cluster,
            (part == Part::Machine).then_some(receiver.address),
        )?;
        Ok(Self {
            kind: Kind::Kubernetes,
            part,
            kubeconfig: cluster.layout().host_folder(NODE).join("kubeconfig"),
            receiver,
            cluster,
        })
    }

    /// Creates the objects, and waits until everything works.
    pub(crate) fn deploy(&self) -> Result<()> {
        eprintln!("prepare: {} pods on {:?}", self.part.pods(), self.kind);
        let mut items = Vec::new();
        if self.part == Part::Machine {
            items.push(ingress());
            if self.kind == Kind::Fairlead {
                items.push(self.log_pipeline());
            }
        }
        items.extend((0..self.part.pods() / PODS_PER_SERVICE).flat_map(application));
        let path = self.cluster.layout().folder().join("objects.json");
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        fs::write(&path, list.to_string())?;
        self.kubectl(&["create", "-f", &path.to_string_lossy()])?;
        let deadline = Deadline::seconds(900).every_ms(5_000);
        deadline.wait_for("a working system", || self.check().map(Some))
    }

    /// Fails unless all pods run and have never restarted. A whole machine must also serve the Ingress and a
    /// ClusterIP, run its DNS, and have shipped each pod's log.
    pub(crate) fn check(&self) -> Result<()> {
        let states = "jsonpath={range ..containerStatuses[*]}{.ready}:{.restartCount} {end}";
        let running = self.kubectl(&["get", "pods", "-o", states])?;
        let (running, pods) = (running.matches("true:0 ").count(), self.part.pods());
        ensure!(running == pods, "{running} of {pods} pods run");
        if self.part == Part::Node {
            return Ok(());
        }
        let heard = self.receiver.pods_heard();
        ensure!(heard >= pods, "the logs of {heard} pods have arrived");
        let mut names = self.processes().into_iter().flat_map(process::name);
        ensure!(
            names.any(|name| DNS.contains(&name.as_str())),
            "the DNS does not run"
        );
        let field = |object, path| self.kubectl(&["get", object, "-o", path]);
        let service = field("service/web-0", "jsonpath={.spec.clusterIP}")?;
        self.request(NODE, &service)?;
        let vip = match self.kind {
            Kind::Fairlead => field("ingress/web", "jsonpath={.status..ip}")?,
            Kind::Kubernetes => address(NODE).context("a node has an address")?.to_string(),
        };
        let vip = vip.split_whitespace().next();
        self.request(Host::Client, vip.context("no VIP")?)
    }

    /// All processes of the measured hosts, with those of the pods.
    pub(crate) fn processes(&self) -> Vec<i32> {
        let hosts: &[Host] = match self.part {
            Part::Node => &[NODE],
            Part::Machine => &[NODE, MEMBER],
        };
        let groups = (hosts.iter()).map(|host| self.cluster.layout().host_cgroup(*host));
        Vec::from_iter(groups.flat_map(|group| cgroup::processes_below(&group)))
    }

    /// Whether a process of this [name](process::name) belongs to the measured system. An unknown one does.
    pub(crate) fn counts(&self, name: &str) -> bool {
        !NEVER_COUNTED.contains(&name)
            && (self.part == Part::Machine || !CONTROL_PLANE.contains(&name))
    }

    pub(crate) fn down(self) -> Result<()> {
        // One by one, hundreds of processes would take longer to end than the cluster waits.
        let node = self.cluster.layout().host_cgroup(NODE);
        fs::write(node.join("cgroup.kill"), "1").context("kill the node's processes")?;
        self.cluster.down()
    }

    fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let program = self.cluster.workspace().tools().join(KUBECTL);
        let cache = self.cluster.layout().folder().join("kubectl-cache");
        let first = [
            format!("KUBECONFIG={}", self.kubeconfig.display()),
            format!("KUBECACHEDIR={}", cache.display()),
            "NO_PROXY=*".to_owned(),
            program.display().to_string(),
        ];
        let first = first.each_ref().map(String::as_str);
        self.cluster
            .exec(NODE, "env", &[&first, arguments].concat())
    }

    fn request(&self, from: Host, address: &str) -> Result<()> {
        let url = format!("http://{address}/");
        let flags = "-sS --fail --max-time 5 --noproxy * -HHost:web.example";
        let arguments = Vec::from_iter(flags.split(' ').chain([url.as_str()]));
        let response = self.cluster.exec(from, "curl", &arguments)?;
        ensure!(response.contains("web-0-"), "{url} answers {response}");
        Ok(())
    }

    fn log_pipeline(&self) -> Value {
        let syslog = json!({"address": self.receiver.address.to_string(), "framing": "Lines"});
        json!({
            "apiVersion": "net.fairlead.io/v1alpha1", "kind": "LogPipeline", "metadata": {"name": "all"},
            "spec": {"podSelector": {}, "output": {"syslog": syslog}},
        })
    }
}

/// A Deployment and its Service. Its pods have no probes, and get no requests.
fn application(number: usize) -> [Value; 2] {
    let name = format!("web-{number}");
    let (metadata, labels) = (json!({"name": name}), json!({"app": name}));
    let container =
        json!({"name": "web", "image": "fairlead/hello:0.1", "imagePullPolicy": "Never"});
    let pods = json!({
        "replicas": PODS_PER_SERVICE, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
    });
    let service = json!({"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]});
    [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": pods}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service}),
    ]
}

fn ingress() -> Value {
    let backend = json!({"service": {"name": "web-0", "port": {"number": 80}}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": backend});
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "web"},
        "spec": {"rules": [{"host": "web.example", "http": {"paths": [path]}}]},
    })
}
