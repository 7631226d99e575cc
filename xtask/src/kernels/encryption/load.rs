//! Marked traffic on each path from node `a` to node `b`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use testbed::traffic::Tally;
use testbed::{Deadline, Launch, NetNs, ProcessId};

use crate::kernels::control::{Control, ECHO_PORT, READY_S};
use crate::kernels::guest::Guest;

/// The outcome of each path, by its name.
pub(super) type Tallies = BTreeMap<String, Tally>;

const NAMESPACES: [&str; 2] = ["default", "tenant"];
/// The logs of the senders in node `a`.
const LOGS: [&str; 3] = ["/run/pod.log", "/run/tenant.log", "/run/node.log"];

/// The text at a JSON pointer of an object.
pub(super) fn field(control: &Control, object: &str, pointer: &str) -> Result<String> {
    let found = control.get(object)?;
    let text = found.pointer(pointer).and_then(|text| text.as_str());
    Ok(text
        .with_context(|| format!("{object} has no {pointer}"))?
        .to_owned())
}

fn uid(control: &Control, pod: &str, namespace: &str) -> Result<String> {
    let pod = format!("pod/{pod} -n {namespace}");
    control.wait_until_ready(&pod)?;
    field(control, &pod, "/metadata/uid")
}

/// Starts the servers in node `b` and its pods.
pub(super) fn serve(control: &Control, b: &mut Guest) -> Result<()> {
    let echo = format!("echo 0.0.0.0:{ECHO_PORT}");
    for namespace in NAMESPACES {
        let uid = uid(control, "server", namespace)?;
        b.start_traffic(Some(&uid), &echo, "/dev/null")?;
    }
    b.start_traffic(None, &echo, "/dev/null")
}

/// Starts the senders in node `a` and its pods.
pub(super) fn send(control: &Control, a: &mut Guest, node_b: &str) -> Result<()> {
    let address = |namespace| {
        let pod = format!("pod server -n {namespace}");
        match field(control, &pod, "/status/podIP") {
            Ok(first) if first.contains(':') => field(control, &pod, "/status/podIPs/1/ip"),
            first => first,
        }
    };
    let (pod, tenant) = (address("default")?, address("tenant")?);
    let service = field(control, "service direct", "/spec/clusterIP")?;
    let port = ECHO_PORT;
    let paths = [
        format!("pod={pod}:{port} service={service}:{port} pod-to-node={node_b}:{port}"),
        format!("tenant={tenant}:{port}"),
    ];
    for ((namespace, paths), log) in NAMESPACES.into_iter().zip(paths).zip(LOGS) {
        let uid = uid(control, "client", namespace)?;
        a.start_traffic(Some(&uid), &format!("marked {paths}"), log)?;
    }
    a.start_traffic(None, &format!("marked node-to-pod={pod}:{port}"), LOGS[2])
}

/// The outside client of the VIPs, which is stopped when dropped.
pub(super) struct Client {
    process: ProcessId,
    log: PathBuf,
}

impl Client {
    pub(super) fn start(
        control: &Control,
        netns: &NetNs,
        traffic: &Path,
        files: &Path,
    ) -> Result<Self> {
        let path = |service| -> Result<String> {
            let vip = control.vip(service)?;
            Ok(format!("client-{service}={vip}:{ECHO_PORT}"))
        };
        let log = files.join("client.log");
        let process = Launch::new(traffic)
            .arguments(["marked".to_owned(), path("direct")?, path("nat")?])
            .netns(netns.file()?)
            .start(&log)?;
        Ok(Self { process, log })
    }

    /// The tallies of this client and of the senders in node `a`.
    pub(super) fn tallies(&self, a: &mut Guest) -> Result<Tallies> {
        let lines = a.run(&format!("tail -q -n 1 {}", LOGS.join(" ")))?;
        let own = fs::read_to_string(&self.log)?;
        let lines = Vec::from_iter(lines.lines().chain(own.lines().last()));
        ensure!(lines.len() > LOGS.len(), "a sender is silent: {lines:?}");
        let mut tallies = Tallies::new();
        for line in lines {
            tallies.extend(serde_json::from_str::<Tallies>(line).context(line.to_owned())?);
        }
        Ok(tallies)
    }

    /// Waits until each path has completed a whole round from now on.
    pub(super) fn flowing(&self, a: &mut Guest) -> Result<Tallies> {
        let deadline = Deadline::seconds(READY_S / 2);
        let before = deadline.wait_for("the tallies", || self.tallies(a).map(Some))?;
        deadline.wait_for("traffic on all paths", || {
            let now = self.tallies(a)?;
            let mut pairs = now.values().zip(before.values());
            let flows = pairs.all(|(now, before)| now.rounds >= before.rounds + 2);
            ensure!(flows, "{now:?}");
            Ok(Some(now))
        })
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // It has no child, and may have ended already.
        let _ = self.process.signal(Signal::SIGKILL);
        let _ = self.process.wait_for_end(Deadline::seconds(10));
    }
}
