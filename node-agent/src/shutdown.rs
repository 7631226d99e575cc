//! Delays the machine's shutdown until its pods have stopped, by an inhibitor lock of systemd-logind.

use std::{process::Stdio, sync::atomic::Ordering, time::Duration};

use anyhow::{Context, bail};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use crate::work::Node;

const RETRY: Duration = Duration::from_secs(30);
/// The pods' last statuses need a moment to reach the control plane.
const LAST_REPORTS: Duration = Duration::from_secs(1);
const SIGNAL: &str = "type='signal',sender='org.freedesktop.login1',interface='org.freedesktop.login1.Manager',member='PrepareForShutdown'";

/// Never returns.
pub(crate) async fn guard(node: &Node) {
    if node.config.pods.shutdown == fairlead_pods::Shutdown::default() {
        return std::future::pending().await;
    }
    loop {
        let Err(error) = follow(node).await;
        tracing::error!(
            error = format!("{error:#}"),
            "pods.shutdown needs systemd-logind"
        );
        tokio::time::sleep(RETRY).await;
    }
}

async fn follow(node: &Node) -> anyhow::Result<std::convert::Infallible> {
    let mut monitor = start(
        "busctl",
        &["monitor", "--system", "--json=short", "--match", SIGNAL],
    )?;
    let mut lines = BufReader::new(monitor.stdout.take().context("no output")?).lines();
    let mut lock = Some(inhibit()?);
    loop {
        let lost = async {
            match &mut lock {
                // `wait` would close its input.
                Some(lock) => BufReader::new(lock.stdout.as_mut().context("no output")?)
                    .read_line(&mut String::new())
                    .await
                    .context("no lock"),
                None => std::future::pending().await,
            }
        };
        let line = tokio::select! {
            line = lines.next_line() => line?.context("busctl has ended")?,
            _ = lost => bail!("systemd-inhibit has ended"),
        };
        let signal: Value = serde_json::from_str(&line).unwrap_or_default();
        let Some(begins) = signal["payload"]["data"][0].as_bool() else {
            continue;
        };
        tracing::warn!(begins, "the machine's shutdown");
        node.is_shutting_down.store(begins, Ordering::Relaxed);
        node.report();
        node.bgp.set_shutting_down(begins).await;
        if begins {
            node.pods.shut_down().await;
            tokio::time::sleep(LAST_REPORTS).await;
            drop(lock.take());
        } else if lock.is_none() {
            node.pods.resume().await;
            lock = Some(inhibit()?);
        }
    }
}

/// The lock is held until `cat` loses its input, so it also ends with a killed agent.
fn inhibit() -> anyhow::Result<Child> {
    start(
        "systemd-inhibit",
        &[
            "--what=shutdown",
            "--mode=delay",
            "--who=fairlead-agent",
            "--why=Pods must stop first",
            "cat",
        ],
    )
}

fn start(program: &str, arguments: &[&str]) -> anyhow::Result<Child> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    command
        .spawn()
        .with_context(|| format!("cannot run {program}"))
}
