//! Starts Kubernetes on a node, by the script of the tests that compare with it.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fairlead_oci::{ImageConfig, Recipe};
use testbed::cluster::Cluster;
use testbed::receivers::Rsyslog;

use crate::system::NODE;

/// As small as Kubernetes' own program for sandboxes, which is also static C.
const PAUSE: &str = "#include <unistd.h>\nint main(void) { for (;;) pause(); }\n";

/// With a receiver of logs, it also starts the programs of a whole machine.
pub(crate) fn start(cluster: &Cluster, receiver: Option<SocketAddr>) -> Result<()> {
    let (workspace, layout) = (cluster.workspace(), cluster.layout());
    let host = layout.host_folder(NODE);
    fs::create_dir_all(host.join("data/seccomp"))?;
    fs::create_dir_all(host.join("images"))?;
    fs::copy(workspace.hello_image(), host.join("images/hello.tar"))?;
    pack_pause(&host)?;
    let (first, _) = cluster.start_init(
        NODE,
        &[
            (workspace
                .root()
                .join("tests/kubernetes/tests/kubernetes.sh"))
            .into(),
            host.clone().into(),
            workspace.target().join("tools").into(),
            format!("{}/kubernetes", layout.host_cgroup_name(NODE)).into(),
        ],
    )?;
    let Some(receiver) = receiver else {
        return Ok(());
    };
    // In the node's mounts, kube-proxy can change only the sysctls of the node's network.
    cluster
        .launch(NODE, "nsenter")?
        .arguments(["--target", &first.pid.to_string()])
        .arguments(["--mount", "--pid", "--uts", "sh", "-c"])
        .arguments([include_str!("machine.sh"), "-"])
        .arguments([host, workspace.tools()])
        .arguments([Rsyslog::program(workspace), Rsyslog::modules(workspace)])
        .arguments([receiver.ip().to_string(), receiver.port().to_string()])
        .start(&layout.log(NODE))?;
    Ok(())
}

fn pack_pause(host: &Path) -> Result<()> {
    let (source, root) = (host.join("pause.c"), host.join("pause"));
    fs::write(&source, PAUSE)?;
    fs::create_dir_all(&root)?;
    let mut compiler = Command::new("cc");
    compiler.args(["-Os", "-static", "-o"]);
    let status = compiler.args([root.join("pause"), source]).status();
    ensure!(
        status.context("run cc")?.success(),
        "cc cannot link a static program: install libc6-dev"
    );
    let recipe = Recipe {
        name: "127.0.0.1:5000/reporter:pause".to_owned(),
        config: ImageConfig {
            entrypoint: Some(vec!["/pause".to_owned()]),
            user: Some("65535".to_owned()),
            ..ImageConfig::default()
        },
        ..Recipe::default()
    };
    fairlead_oci::pack(&root, &recipe, &host.join("images/pause.tar"))?;
    Ok(())
}
