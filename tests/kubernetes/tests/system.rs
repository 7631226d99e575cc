//! A running cluster of either kind. Both have one node, with the same name, address, registry and files.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Result;
use nix::pty::openpty;
use nix::sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr};
use serde_json::{Value, json};
use test_drivers::Installation;
use testbed::cluster::{Cluster, Host, KUBECTL, Spec, TestCluster};
use testbed::{Deadline, ProcessId, Registry, cgroup};

use crate::cases::{self, Common};
use crate::http::Api;
use crate::images::Images;

const NODE: Host = Host::Node(1);
const KUBECTL_S_MAX: &str = "150";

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
    /// The node's process 1.
    first: ProcessId,
    kind: Kind,
    kubeconfig: PathBuf,
    _registry: Registry,
    cluster: TestCluster,
}

impl System {
    /// Systems that run at the same time need different names.
    pub(crate) fn start(name: &str, kind: Kind, common: &Common) -> Result<Self> {
        let cluster = match kind {
            Kind::Fairlead => joined_cluster(&format!("{name}d"))?,
            Kind::Kubernetes => TestCluster::stopped(Spec::named(name).nodes(1))?,
        };
        let host = cluster.layout().host_folder(NODE);
        let folder = host.join("files").display().to_string();
        let data = cluster.layout().data(NODE).display().to_string();
        cluster.exec(NODE, "sh", &["-ec", &common.node, "-", &folder, &data])?;
        let registry = cluster.launch(NODE, Registry::program(cluster.workspace()))?;
        let registry = Registry::start_without_tls(registry.command()?, &host)?;
        let images = Images::new(cluster.netns(NODE)?, common)?;
        let (script, arguments, kubeconfig): (_, [OsString; 2], _) = match kind {
            Kind::Fairlead => {
                let agent = cluster.workspace().binary("fairlead-agent")?;
                let control = cluster.layout().data(Host::Control(1));
                let arguments = [agent.into(), Registry::HOST.into()];
                ("fairlead.sh", arguments, control.join("admin.kubeconfig"))
            }
            Kind::Kubernetes => {
                let pause = json!({"Entrypoint": ["/bin/reporter", "signal"], "User": "65535"});
                images.push("pause", &pause)?;
                let tools = cluster.workspace().target().join("tools");
                let group = format!("{}/kubernetes", cluster.layout().host_cgroup_name(NODE));
                let arguments = [tools.into(), group.into()];
                ("kubernetes.sh", arguments, host.join("kubeconfig"))
            }
        };
        let (first, namespaces) = start_node(&cluster, script, &arguments)?;
        let api = Api(host.join("api.sock"));
        cluster
            .launch(NODE, cluster.workspace().tools().join(KUBECTL))?
            .environment("KUBECONFIG", &kubeconfig)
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
            first,
            kind,
            kubeconfig,
            _registry: registry,
            cluster,
        })
    }

    /// Where the node looks for a driver of claims, and for its CDI files.
    pub(crate) fn driver_installation(&self) -> Installation {
        let host = self.cluster.layout().host_folder(NODE);
        Installation {
            root: match self.kind {
                Kind::Fairlead => self.cluster.layout().data(NODE),
                Kind::Kubernetes => host.join("var/lib/kubelet"),
            },
            cdi_dir: host.join("cdi"),
            instance: "a".to_owned(),
            version: "v1",
        }
    }

    /// Runs a script among the node's processes and mounts, with `$NODE` set, and returns its output.
    pub(crate) fn on_node(&self, script: &str) -> Result<String> {
        let (pid, script) = (self.first.pid.to_string(), format!("NODE=$1; {script}"));
        let arguments = [
            "-t",
            &pid,
            "-m",
            "-p",
            "sh",
            "-ec",
            &script,
            "-",
            &self.folder,
        ];
        self.cluster.exec(NODE, "nsenter", &arguments)
    }

    /// Returns kubectl's output, and its errors if it fails. With `-it`, it runs on a terminal and gets one empty line.
    pub(crate) fn kubectl(&self, arguments: &[String]) -> Result<(String, Option<String>)> {
        let mut command = (self.cluster.launch(NODE, "timeout")?)
            .environment("KUBECONFIG", &self.kubeconfig)
            .environment("KUBECACHEDIR", self.cluster.layout().folder().join("cache"))
            .environment("NO_PROXY", "*")
            .arguments(["--foreground", KUBECTL_S_MAX])
            .arguments([self.cluster.workspace().tools().join(KUBECTL)])
            .arguments(arguments)
            .command()?;
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut screen = None;
        if arguments.iter().any(|one| one == "-it") {
            let terminal = openpty(None, None)?;
            // Only the container's terminal shall echo the line.
            let mut modes = tcgetattr(&terminal.slave)?;
            cfmakeraw(&mut modes);
            tcsetattr(&terminal.slave, SetArg::TCSANOW, &modes)?;
            // The copies are closed on exec, so the children of other threads do not keep the terminal open.
            let [master, slave] = [terminal.master, terminal.slave].map(|one| one.try_clone());
            let (mut keyboard, slave) = (File::from(master?), slave?);
            keyboard.write_all(b"\n")?;
            command.stdin(slave.try_clone()?).stdout(slave);
            screen = Some(keyboard);
        }
        let child = command.stderr(Stdio::piped()).spawn()?;
        drop(command);
        let mut shown = Vec::new();
        if let Some(mut screen) = screen {
            let _ends_with_an_error = screen.read_to_end(&mut shown);
        }
        let output = child.wait_with_output()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let failure = (!output.status.success()).then(|| text(&output.stderr));
        Ok((text(&shown) + &text(&output.stdout), failure))
    }
}

/// A cluster of Fairlead whose node has joined, and runs nothing.
fn joined_cluster(name: &str) -> Result<TestCluster> {
    let mut cluster = TestCluster::up(Spec::named(name).nodes(1))?;
    cluster.kill(NODE)?;
    // The node's DNS outlives its agent.
    let group = cluster.layout().host_cgroup(NODE);
    fs::write(group.join("cgroup.kill"), "1")?;
    let is_empty = || cgroup::processes_below(&group).is_empty();
    Deadline::seconds(20).until("the end of the node's processes", is_empty)?;
    Ok(cluster)
}

/// Runs a script of this folder as the process 1 of a node. Returns that process, and its namespaces.
fn start_node(
    cluster: &Cluster,
    script: &str,
    arguments: &[OsString],
) -> Result<(ProcessId, String)> {
    let (scripts, host) = (cases::path("tests"), cluster.layout().host_folder(NODE));
    let paths = [scripts.join("node.sh"), scripts.join(script), host];
    cluster.start_init(NODE, &[&paths.map(OsString::from)[..], arguments].concat())
}

/// Replaces a text in all keys and strings.
pub(crate) fn replace(value: &Value, from: &str, to: &str) -> Value {
    serde_json::from_str(&value.to_string().replace(from, to)).expect("neither text has a quote")
}
