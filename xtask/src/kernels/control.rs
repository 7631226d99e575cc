//! The host beside the virtual machine: it runs the control plane and a server that echoes.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testbed::{Deadline, Launch, NetNs, ProcessId, Workspace};

use super::wiring;

/// The addresses of services.
pub(super) const VIPS: &str = "198.18.100.0/24";

/// The port at which backends echo.
pub(super) const ECHO_PORT: u16 = 9000;

/// How long the node may take to be ready, and its pod: by translation everything is ten times as slow.
pub(super) const READY_S: u64 = 240;

/// A control plane of one member, stopped when dropped.
pub(super) struct Control {
    netns: NetNs,
    data: PathBuf,
    program: PathBuf,
    kubectl: PathBuf,
    processes: Vec<ProcessId>,
}

impl Control {
    pub(super) fn start(workspace: &Workspace, netns: &NetNs, files: &Path) -> Result<Self> {
        Self::start_with(workspace, netns, files, "")
    }

    /// Like [`Self::start`], with further options of `init`.
    pub(super) fn start_with(
        workspace: &Workspace,
        netns: &NetNs,
        files: &Path,
        options: &str,
    ) -> Result<Self> {
        let program = workspace.binary("fairlead-control")?;
        let netns = NetNs::open(netns.name())?;
        let data = files.join("control");
        let mut init = netns.command(&program)?;
        init.arg("init").arg("--data-dir").arg(&data);
        init.args([
            "--name",
            "control",
            "--advertise",
            &wiring::CONTROL.to_string(),
        ]);
        init.args(["--vip-pool", VIPS]);
        init.args(options.split_whitespace());
        output(&mut init, "")?;
        let process = Launch::new(&program)
            .arguments(["run", "--data-dir"])
            .arguments([&data])
            .netns(netns.file()?)
            .start(&files.join("control.log"))?;
        let mut control = Self {
            netns,
            data,
            program,
            kubectl: workspace.tools().join(testbed::cluster::KUBECTL),
            processes: vec![process],
        };
        let echo = Launch::new(workspace.binary("traffic")?)
            .arguments(["echo", &format!("{}:{ECHO_PORT}", wiring::CONTROL)])
            .netns(control.netns.file()?)
            .start(&files.join("echo.log"))?;
        control.processes.push(echo);
        Deadline::seconds(60).wait_for("an answer of the API", || {
            control.get("namespace default").map(Some)
        })?;
        Ok(control)
    }

    /// Runs kubectl with something to read.
    pub(super) fn kubectl(&self, arguments: &str, input: &str) -> Result<String> {
        let mut command = self.netns.command(&self.kubectl)?;
        command
            .env("KUBECONFIG", self.data.join("admin.kubeconfig"))
            .env_remove("HTTPS_PROXY")
            .arg("--cache-dir")
            .arg(self.data.join("kubectl-cache"))
            .args(arguments.split_whitespace());
        output(&mut command, input)
    }

    pub(super) fn get(&self, what: &str) -> Result<Value> {
        let json = self.kubectl(&format!("get {what} -o json"), "")?;
        serde_json::from_str(&json).context("understand kubectl")
    }

    /// Waits for the VIP of a Service.
    pub(super) fn vip(&self, service: &str) -> Result<Ipv4Addr> {
        Deadline::seconds(10).wait_for("the service has a VIP", || {
            let service = self.get(&format!("service {service}"))?;
            let ingress = &service["status"]["loadBalancer"]["ingress"][0]["ip"];
            Ok(ingress.as_str().and_then(|vip| vip.parse().ok()))
        })
    }

    /// Waits until a pod or a node is there, and ready.
    pub(super) fn wait_until_ready(&self, what: &str) -> Result<()> {
        // One kubectl that waits: many that ask take time from the machine.
        for condition in ["create", "condition=Ready"] {
            let wait = format!("wait --for={condition} {what} --timeout={READY_S}s");
            self.kubectl(&wait, "").with_context(|| {
                let seen = self
                    .get(what)
                    .map(|object| object["status"]["conditions"].to_string());
                format!(
                    "{what} is not ready: {}",
                    seen.unwrap_or_else(|error| format!("{error:#}"))
                )
            })?;
        }
        Ok(())
    }

    pub(super) fn token(&self) -> Result<String> {
        let mut create = self.netns.command(&self.program)?;
        create
            .args(["token", "create", "--data-dir"])
            .arg(&self.data);
        Ok(output(&mut create, "")?.trim().to_owned())
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        for process in &self.processes {
            // It has no child, and its data is not needed any more.
            let _ = process.signal(nix::sys::signal::Signal::SIGKILL);
            let _ = process.wait_for_end(Deadline::seconds(10));
        }
    }
}

/// Runs a command with `input` to its end, and answers what it printed.
fn output(command: &mut Command, input: &str) -> Result<String> {
    let what = format!("{command:?}");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("run {what}"))?;
    let mut stdin = child.stdin.take().expect("it is a pipe");
    // Who ends without reading says why on standard error.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let done = child
        .wait_with_output()
        .with_context(|| format!("wait for {what}"))?;
    let errors = String::from_utf8_lossy(&done.stderr).trim().to_owned();
    ensure!(done.status.success(), "{what}: {errors}");
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
