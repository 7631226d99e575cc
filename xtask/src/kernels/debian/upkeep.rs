//! Events in a machine's life, and what its pods may notice of them.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use super::images::REGISTRY;
use super::install::AGENT_TOML;
use super::server::Server;
use super::workloads::{self, check_vip, containers};

const PROCESSES: &str = "systemctl show --property=MainPID --value fairlead-agent fairlead-control";

/// systemd waits this long for a process that ignores SIGTERM. A prompt shutdown never makes it wait so.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn restart(server: &mut Server) -> Result<()> {
    undisturbed(server, |server| {
        // Without the agent's unit, systemd has no reason of its own to keep the pods' controllers.
        server.run("systemctl stop fairlead-agent; systemctl daemon-reload")?;
        check_vip(server)?;
        server.run(
            "systemctl restart containerd fairlead-control fairlead-agent
             systemctl daemon-reload; systemctl daemon-reexec",
        )?;
        Ok(())
    })
}

pub(super) fn upgrade(server: &mut Server) -> Result<()> {
    undisturbed(server, |server| {
        let before = server.run(PROCESSES)?;
        server.run("apt install --yes --reinstall ./*.deb")?;
        let after = server.run(PROCESSES)?;
        let runs_on = before
            .lines()
            .any(|pid| !pid.is_empty() && after.lines().any(|new| new == pid));
        ensure!(!runs_on, "an old program runs on");
        check_vip(server)
    })
}

/// A pod without limits takes memory until the agent evicts it or the kernel kills it.
pub(super) fn press(server: &mut Server) -> Result<()> {
    let grow = "while sleep 1; do dd if=/dev/zero bs=100M count=1 | sleep 1d & done";
    let image = format!("{REGISTRY}/busybox:1");
    let container = json!({"name": "a", "image": image, "command": ["sh", "-c", grow]});
    let spec = json!({"restartPolicy": "Never", "containers": [container]});
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "greedy"}, "spec": spec});
    let before = server.run(PROCESSES)?;
    undisturbed(server, |server| {
        server.kubectl_with("create -f -", &pod.to_string())?;
        server.until("the greedy pod ends", |server| {
            let reasons = server.kubectl("get pod greedy -o jsonpath={.status..reason}")?;
            let is_ended = reasons.contains("Evicted") || reasons.contains("OOMKilled");
            ensure!(is_ended, "{reasons}");
            Ok(())
        })
    })?;
    ensure!(server.run(PROCESSES)? == before, "a program has restarted");
    Ok(())
}

pub(super) fn reboot(server: &mut Server) -> Result<()> {
    shut_down_promptly(server, "systemctl reboot")?;
    server.boot_again()?;
    workloads::check(server)?;
    let log = server.kubectl("logs database-0")?;
    ensure!(
        log.contains("database system was shut down at"),
        "PostgreSQL was not stopped in order: {log}"
    );
    let reasons = server.kubectl("get pods -n hello -o jsonpath={..status.reason}")?;
    ensure!(reasons.contains("Terminated"), "the agent stopped no pod");
    let failed = server.run("systemctl --failed --no-legend")?;
    ensure!(failed.is_empty(), "{failed}");
    Ok(())
}

/// Without `[pods.shutdown]`, which is the default.
pub(super) fn halt(server: &mut Server) -> Result<()> {
    server.run(&format!(
        "sed -i '/^.pods.shutdown/,$d' {AGENT_TOML}; systemctl restart fairlead-agent"
    ))?;
    workloads::check(server)?;
    shut_down_promptly(server, "systemctl poweroff")
}

fn shut_down_promptly(server: &mut Server, command: &str) -> Result<()> {
    let took = server.shut_down(command)?;
    eprintln!("{command} took {took:.0?}");
    ensure!(took < STOP_TIMEOUT, "{command} took {took:?}");
    Ok(())
}

/// Checks that the pods work after `event`, and that no container has restarted.
fn undisturbed(server: &mut Server, event: impl FnOnce(&mut Server) -> Result<()>) -> Result<()> {
    let before = containers(server)?;
    ensure!(before.split(' ').count() == 6, "{before}");
    event(server)?;
    workloads::check(server)?;
    let after = containers(server)?;
    ensure!(after == before, "the containers {before} are now {after}");
    Ok(())
}
