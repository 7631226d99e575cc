//! Images from a registry and from a peer: steps of the topic in `kubectl.rs`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::{check_contains, netctl};
use fairlead_pki::{Authority, Subject, Usage};
use serde_json::json;
use testbed::cluster::{Cluster, Host, address};
use testbed::{Deadline, Registry};

const FIRST: Host = Host::Node(1);
const SECOND: Host = Host::Node(2);
const LOOPBACK: &str = "127.0.0.1:*";

pub(crate) fn from_a_registry(cluster: &mut Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let dir = folder.path();
    let authority = Authority::generate("registry")?;
    let subject = Subject {
        common_name: "registry",
        organization: None,
        names: &["127.0.0.1".to_owned()],
    };
    let leaf = authority.issue(&subject, Usage::Server)?;
    let command = cluster.launch(FIRST, Registry::program(cluster.workspace()))?;
    let _registry = Registry::start(
        command.command()?,
        dir,
        &leaf.certificate_pem,
        &leaf.key_pem,
    )?;
    let (ca, login) = (dir.join("ca.pem"), dir.join("config.json"));
    fs::write(&ca, authority.certificate_pem())?;
    fs::write(&login, Registry::login(Registry::PASSWORD))?;
    let (ca, login, host) = (ca.display(), login.display(), Registry::HOST);
    let image = format!("{host}/team/hello:1");
    let push = format!("-t {image} --push --credentials {login}");
    let untrusted = pack(cluster, dir, &push)
        .err()
        .context("pushed to an unknown authority")?;
    check_contains(&format!("{untrusted:#}"), &["the registry's authority"])?;
    pack(cluster, dir, &format!("{push} --authority {ca}"))?;

    let settings = format!("registries.\"{host}\".authority = \"{ca}\"");
    configure(cluster, FIRST, LOOPBACK, &settings)?;
    let kubectl = cluster.kubectl()?;
    kubectl.ok(&format!(
        "create secret docker-registry login --from-file=.dockerconfigjson={login}"
    ))?;
    run_pod(cluster, FIRST, &image)?;
    let refused = on_node(cluster, &format!("pull {image}")).err();
    let refused = refused.context("the node pulled without credentials")?;
    check_contains(&format!("{refused:#}"), &["401 Unauthorized"])?;
    check_contains(&on_node(cluster, "ls")?, &[&image, "pulled"])?;
    on_node(cluster, &format!("rm {image}"))?;
    ensure!(
        !on_node(cluster, "ls")?.contains(&image),
        "{image} is still listed"
    );
    kubectl.ok("delete secret login").map(drop)
}

pub(crate) fn from_a_peer(cluster: &mut Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (image, archive) = ("team/shared:1", folder.path().join("shared.tar"));
    let archive = archive.display();
    pack(
        cluster,
        folder.path(),
        &format!("-t {image} --archive {archive}"),
    )?;
    on_node(cluster, &format!("import {archive}"))?;
    let log = folder.path().join("registry.log");
    let registry = cluster
        .launch(FIRST, cluster.workspace().binary("fairlead-agent")?)?
        .environment("RUST_LOG", "info")
        .arguments(["registry", "--data-dir"])
        .arguments([cluster.layout().data(FIRST)])
        .start(&log)?;
    let is_serving = || fs::read_to_string(&log).is_ok_and(|log| log.contains("serving images"));
    Deadline::seconds(60).until("the node's registry", is_serving)?;
    let rights = registry.rights()?;
    ensure!(
        rights == "user 65525, files 65525, capabilities 0x0",
        "{rights}"
    );
    let peer = address(FIRST).context("a node has an address")?;
    configure(
        cluster,
        SECOND,
        LOOPBACK,
        &format!("peers = [\"{peer}:6446\"]"),
    )?;
    run_pod(cluster, SECOND, image)?;
    let listed = netctl(cluster, "image ls --node node-2")?;
    check_contains(&listed, &["docker.io/team/shared:1", "pulled"])?;
    registry.signal(nix::sys::signal::Signal::SIGTERM)
}

/// Packs the example application on the first node.
pub(crate) fn pack(cluster: &Cluster, dir: &Path, options: &str) -> Result<String> {
    let root = dir.join("root");
    fs::create_dir_all(&root)?;
    fs::copy(cluster.workspace().hello_program(), root.join("hello"))?;
    on_node(
        cluster,
        &format!("pack {} --entrypoint /hello {options}", root.display()),
    )
}

/// Runs `netctl image` on the first node.
fn on_node(cluster: &Cluster, arguments: &str) -> Result<String> {
    let socket = cluster.layout().data(FIRST).join("agent.sock");
    let arguments = format!("--socket {} image {arguments}", socket.display());
    let arguments: Vec<_> = arguments.split(' ').collect();
    cluster.exec(FIRST, cluster.workspace().binary("netctl")?, &arguments)
}

/// Replaces the node's `[images]`, and restarts its agent.
pub(crate) fn configure(
    cluster: &mut Cluster,
    node: Host,
    allowed: &str,
    settings: &str,
) -> Result<()> {
    let path = cluster.layout().data(node).join("agent.toml");
    let text = fs::read_to_string(&path)?;
    let tables = text.split("\n[").filter(|it| !it.starts_with("images"));
    let others = Vec::from_iter(tables).join("\n[");
    fs::write(
        path,
        format!("{others}\n[images]\nallow = [\"{allowed}\"]\n{settings}\n"),
    )?;
    cluster.kill(node)?;
    cluster.restart(node)
}

/// Runs the image to a successful end on a node.
fn run_pod(cluster: &Cluster, node: Host, image: &str) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pulled"}, "spec": {
        "nodeName": node.to_string(), "restartPolicy": "Never", "imagePullSecrets": [{"name": "login"}],
        "volumes": [{"name": "own", "image": {"reference": image}}],
        "containers": [{
            "name": "a", "image": image, "command": ["/volume/hello", "--version"],
            "volumeMounts": [{"name": "own", "mountPath": "/volume"}],
        }],
    }});
    let outcome = kubectl.run_with("create -f -", &pod.to_string())?;
    ensure!(
        outcome.success && outcome.stderr.is_empty(),
        "{}",
        outcome.stderr
    );
    cluster.wait_for(Deadline::seconds(60), "the pod's end", || {
        let described = kubectl.ok("describe pod pulled")?;
        check_contains(&described, &["Succeeded", "Successfully pulled image"]).map(Some)
    })?;
    kubectl.ok("delete pod pulled --timeout=60s").map(drop)
}
