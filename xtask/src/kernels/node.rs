//! A whole node in a virtual machine: the agent of a real cluster, a pod behind a VIP, and clients on the other ends of
//! its wires, one for each kind of card. The control plane runs beside the machine.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use testbed::machine::Request;
use testbed::traffic::{Report, TransferReport};
use testbed::{Deadline, Progress, Workspace};

use super::control::{Control, ECHO_PORT, READY_S};
use super::guest::{self, DATA, Guest, RUN, words};
use super::{pods, wiring};
use crate::cards::{End, WIRES, Wire, address};
use crate::cargo;

/// How many bytes go each way through a connection.
const TRANSFERRED: u64 = 4 << 20;

/// One pod at two ports, and the server beside the control plane, which is reached by nat.
const APPLICATION: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: hello, namespace: default, labels: {app: hello}}
spec:
  containers:
    - name: hello
      image: fairlead/hello:0.1
      readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: hello, namespace: default}
spec:
  type: LoadBalancer
  selector: {app: hello}
  ports:
    - {name: http, port: 80, targetPort: 8080}
    - {name: echo, port: 9000, targetPort: 9000}
---
apiVersion: v1
kind: Service
metadata: {name: outside, namespace: default, annotations: {net.fairlead.io/forwarding: nat}}
spec: {type: LoadBalancer, ports: [{port: 9000}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: outside, namespace: default, labels: {kubernetes.io/service-name: outside}}
addressType: IPv4
ports: [{port: 9000}]
endpoints: [{addresses: [198.18.10.254]}]
"#;

/// Boots the kernel of a series with a node whose wires take packets of `mtu` bytes, and reaches its VIP by each.
/// One of the nodes then goes on to the checks of [`pods`].
///
/// # Errors
/// The node does not come up, or does not serve by one of the wires; the error has what shows why.
pub(super) fn check(
    workspace: &Workspace,
    progress: &Progress,
    series: &str,
    mtu: u32,
) -> Result<()> {
    let help = cargo::probe("qemu-system-x86_64", &["-device", "help"])
        .context("ask qemu for its devices")?;
    let (wires, absent): (Vec<_>, Vec<_>) = WIRES
        .into_iter()
        .enumerate()
        .partition(|(_, wire)| wire.cards.iter().all(|card| card.is_in(&help)));
    for (_, wire) in absent {
        progress.step(format!(
            "check: {}: left out, as this qemu has none",
            wire.name
        ));
    }
    if (series, mtu) == (pods::KERNEL, pods::MTU) {
        let serve =
            |control: &Control, node: &mut Guest| serve(control, node, &wires, mtu, progress);
        return pods::check(workspace, progress, &wires, serve);
    }
    let files = tempfile::tempdir().context("make a folder for the node")?;
    let netns = wiring::build(&wires, mtu)?;
    let control = Control::start(workspace, &netns, files.path())?;
    let mut memory = guest::memory(workspace, series, &wires, files.path())?;
    memory.file(
        &Path::new(DATA).join("images/hello.tar"),
        &workspace.hello_image(),
    )?;
    let initramfs = memory.save(files.path())?;
    let mut node = Guest::boot(workspace, &netns, &wires, series, mtu, &initramfs, &[])?;
    let checked = node
        .configure(&wires, mtu)
        .and_then(|()| node.join(&control, &wires, mtu))
        .and_then(|()| node.start_agent())
        .and_then(|()| control.wait_until_ready("node/node"))
        .and_then(|()| serve(&control, &mut node, &wires, mtu, progress));
    checked.with_context(|| format!("the end of the agent's log:\n{}", node.log()))
}

/// Puts a pod behind a VIP, and reaches it by each wire.
fn serve(
    control: &Control,
    node: &mut Guest,
    wires: &[(usize, Wire)],
    mtu: u32,
    progress: &Progress,
) -> Result<()> {
    control.kubectl("apply -f -", APPLICATION)?;
    control.wait_until_ready("pod/hello")?;
    let pod = control.get("pod hello")?;
    let uid = &pod["metadata"]["uid"];
    let uid = uid.as_str().context("the pod has a uid")?;
    let (vip, nat_vip) = (control.vip("hello")?, control.vip("outside")?);
    node.ask(Request {
        command: words(&format!("traffic echo 0.0.0.0:{ECHO_PORT}")),
        netns: Some(Path::new(RUN).join("pods").join(uid).join("netns")),
        log: Some("/run/echo.log".into()),
    })?;
    // The node is told of the VIP after kubectl is.
    let deadline = Deadline::seconds(READY_S);
    deadline.wait_for("an answer at the VIP", || node.ask_pod(0, vip, 1).map(Some))?;
    let mut failures = Vec::new();
    for (number, wire) in wires {
        match node.reach(*number, vip, nat_vip) {
            Ok(how) => progress.step(format!("check: {}: {how}", wire.name)),
            Err(error) => {
                progress.step(format!("check: {}: FAILED", wire.name));
                failures.push(format!("by {}: {error:#}", wire.name));
            }
        }
    }
    // After the traffic, because the agent takes XDP off an uplink on which it does not work.
    let status = node.netctl("status -o wide")?;
    for (number, wire) in wires {
        let (uplink, _) = wire.interface(*number, End::Node, mtu);
        if status.contains(&format!("{uplink}: yes")) {
            progress.step(format!("check: {}: runs XDP", wire.name));
        } else if wire.must_run_xdp(mtu) {
            failures.push(format!("{} runs no XDP:\n{status}", wire.name));
        }
    }
    if !failures.is_empty() {
        let drops = node.netctl("drop");
        bail!(
            "{}\ndrops:\n{}",
            failures.join("\n"),
            drops.unwrap_or_default()
        );
    }
    Ok(())
}

/// Traffic from the other ends of the wires.
impl Guest {
    /// Sends requests and bulk data over a wire: to the pod behind `vip`, and through the node to
    /// the server behind `nat_vip`.
    fn reach(&mut self, number: usize, vip: Ipv4Addr, nat_vip: Ipv4Addr) -> Result<String> {
        self.ask_pod(number, vip, 20)?;
        let pod = self.transfer(number, vip).context("to the pod")?;
        let nat = self.transfer(number, nat_vip).context("by nat")?;
        Ok(format!(
            "20 requests answered, {} MiB there and back in {pod:.1} s, by nat in {nat:.1} s",
            TRANSFERRED >> 20
        ))
    }

    /// Has the backend of `vip` echo [`TRANSFERRED`] bytes, and returns the seconds that it took.
    fn transfer(&mut self, number: usize, vip: Ipv4Addr) -> Result<f64> {
        let command = format!("traffic transfer {vip}:{ECHO_PORT} --bytes {TRANSFERRED}");
        let transfer = self.at_client(number, &command)?;
        let transfer: TransferReport =
            serde_json::from_str(&transfer).context("understand the report")?;
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        if let Some(error) = &transfer.error {
            bail!(
                "{:.2} of {} MiB came back, then: {error}",
                mib(transfer.whole_bytes),
                mib(TRANSFERRED)
            );
        }
        Ok(transfer.seconds)
    }

    /// Has the pod behind `vip` answer so many requests from the other end of a wire.
    fn ask_pod(&mut self, number: usize, vip: Ipv4Addr, requests: u32) -> Result<()> {
        let command = format!("traffic http {vip}:80 --requests {requests} --clients 1");
        let report = self.at_client(number, &command)?;
        let report: Report = serde_json::from_str(&report).context("understand the report")?;
        ensure!(
            report.failed == 0,
            "{} of {requests} requests failed: {:?}",
            report.failed,
            report.errors
        );
        let own = address(number, End::Client).to_string();
        let is_seen = report.answers.iter().all(|response| response.client == own);
        ensure!(
            is_seen,
            "the pod saw another address than {own}: {:?}",
            report.answers
        );
        Ok(())
    }

    /// Runs a program at the other end of a wire.
    fn at_client(&mut self, number: usize, command: &str) -> Result<String> {
        self.ask(Request {
            command: words(command),
            netns: Some(format!("/run/netns/client{number}").into()),
            log: None,
        })
    }
}
