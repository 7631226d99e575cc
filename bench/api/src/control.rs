//! The control plane: the program that users run, in a network namespace of its own.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fairlead_client::Kubeconfig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use testbed::{Deadline, NetNs};

use crate::{Call, Connection, Login};

/// How long a member may take to answer: it makes keys and elects itself.
const START_S: u64 = 60;

/// Running members, at 198.18.0.11 and the addresses after it. They are killed when this is dropped.
pub struct Control {
    /// The administrator's credentials, for the first member.
    pub login: Login,
    host: NetNs,
    program: PathBuf,
    members: Vec<Child>,
    files: tempfile::TempDir,
}

impl Control {
    /// Starts a cluster of one member, which gets `arguments` after `run`. Returns when it answers.
    pub fn start(arguments: &[&OsStr]) -> Result<Self> {
        Self::start_with(&[], arguments)
    }

    /// As [`start`](Self::start), with further flags for `init`. The program is `$FAIRLEAD_CONTROL`, or else the one
    /// beside this benchmark.
    pub fn start_with(init: &[&str], arguments: &[&OsStr]) -> Result<Self> {
        let own = std::env::current_exe().context("find this program")?;
        let named = std::env::var_os("FAIRLEAD_CONTROL").map(PathBuf::from);
        let program = named.unwrap_or_else(|| own.with_file_name("fairlead-control"));
        Self::start_from(program, init, arguments)
    }

    /// As [`start_with`](Self::start_with), with any build of `fairlead-control`.
    pub fn start_from(program: PathBuf, init: &[&str], arguments: &[&OsStr]) -> Result<Self> {
        ensure!(
            program.exists(),
            "{} is missing: `cargo xtask bench` builds it",
            program.display()
        );
        let host = NetNs::unique("bench-control")?;
        host.ip("link set lo up")?;
        let files = tempfile::tempdir().context("make a folder for the control plane")?;
        make_member(
            host.command(&program)?.arg("init").args(init),
            &host,
            files.path(),
            0,
        )?;
        let kubeconfig = Kubeconfig::load(&data(files.path(), 0).join("admin.kubeconfig"))?;
        let mut control = Self {
            login: Login {
                kubeconfig,
                token: None,
            },
            host,
            program,
            members: Vec::new(),
            files,
        };
        control.members.push(control.spawn(0, arguments)?);
        // A token is a Secret: when one can be made, the member leads and has its namespaces.
        control.token()?;
        Ok(control)
    }

    /// Adds a member. Returns when it answers.
    pub fn grow(&mut self) -> Result<()> {
        let (member, token) = (self.members.len(), self.token_for("control")?);
        let mut join = self.host.command(&self.program)?;
        join.args([
            "join",
            "--token",
            &token,
            "--server",
            &self.node_endpoint().to_string(),
        ]);
        make_member(&mut join, &self.host, self.files.path(), member)?;
        self.members.push(self.spawn(member, &[])?);
        self.run(async || {
            loop {
                let ready = async {
                    Connection::open(&self.login_at(member))
                        .await?
                        .send(Call::get("/readyz"))
                        .await
                };
                if ready.await.is_ok() {
                    return Ok(());
                }
                ensure!(self.is_running(member), "member {member} has ended");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }

    /// Kills the first member, and starts it again with `arguments` after `run`.
    pub fn restart(&mut self, arguments: &[&OsStr]) -> Result<()> {
        self.kill(0)?;
        self.run_again(0, arguments)
    }

    /// Waits for a member's end, and starts it again with `arguments` after `run`.
    pub fn run_again(&mut self, member: usize, arguments: &[&OsStr]) -> Result<()> {
        self.members[member]
            .wait()
            .context("wait for the member's end")?;
        self.members[member] = self.spawn(member, arguments)?;
        Ok(())
    }

    /// A member's data directory.
    pub fn data_dir(&self, member: usize) -> PathBuf {
        data(self.files.path(), member)
    }

    /// A subcommand of `fairlead-control`, with a member's data directory.
    pub fn command(&self, member: usize, words: &[&str]) -> Result<Command> {
        let mut command = self.host.command(&self.program)?;
        command
            .args(words)
            .arg("--data-dir")
            .arg(self.data_dir(member));
        Ok(command)
    }

    /// Kills a member without warning.
    pub fn kill(&self, member: usize) -> Result<()> {
        let pid = Pid::from_raw(self.members[member].id().cast_signed());
        kill(pid, Signal::SIGKILL).context("kill a member")
    }

    /// The administrator's credentials, for any member.
    pub fn login_at(&self, member: usize) -> Login {
        let mut login = self.login.clone();
        login.kubeconfig.server = format!("https://{}:6443", address(member));
        login
    }

    /// Runs `work` in the member's network namespace. An error comes with the end of the member's log.
    pub fn run<T: Send>(&self, work: impl AsyncFnOnce() -> Result<T> + Send) -> Result<T> {
        let outcome = self.host.run(|| {
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .enable_all()
                .build()?;
            let outcome = runtime.block_on(work());
            runtime.shutdown_timeout(Duration::from_secs(START_S));
            outcome
        })?;
        outcome.with_context(|| format!("the control plane said last:\n{}", self.last_words()))
    }

    /// Where agents find the first member.
    pub fn node_endpoint(&self) -> SocketAddr {
        self.node_endpoints()[0]
    }

    /// Where agents find each member.
    pub fn node_endpoints(&self) -> Vec<SocketAddr> {
        (0..self.members.len())
            .map(|member| (address(member), 6444).into())
            .collect()
    }

    /// A token by which nodes join.
    pub fn token(&self) -> Result<String> {
        self.token_for("node")
    }

    fn token_for(&self, role: &str) -> Result<String> {
        let mut command = self.host.command(&self.program)?;
        command
            .args(["token", "create", "--role", role, "--data-dir"])
            .arg(data(self.files.path(), 0));
        let mut token = None;
        Deadline::seconds(START_S).until("a token from the control plane", || {
            token = printed(&mut command);
            token.is_some()
        })?;
        token.context("the control plane has made a token")
    }

    /// What the first member has had of the CPUs so far.
    pub fn cpu_time(&self) -> Result<Duration> {
        cpu_time(self.members[0].id())
    }

    /// The members' processes.
    pub fn process_ids(&self) -> Vec<u32> {
        self.members.iter().map(Child::id).collect()
    }

    /// The members' network namespace.
    pub fn host(&self) -> &NetNs {
        &self.host
    }

    /// Its resident memory.
    pub fn resident_bytes(&self) -> Result<u64> {
        let path = format!("/proc/{}/status", self.members[0].id());
        let status = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
        Ok(kib.with_context(|| format!("{path} has no VmRSS"))? * 1024)
    }

    fn spawn(&self, member: usize, arguments: &[&OsStr]) -> Result<Child> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.files.path().join("log"));
        let mut run = self.host.command(&self.program)?;
        run.args(["run", "--data-dir"])
            .arg(data(self.files.path(), member))
            .args(arguments);
        run.stderr(log.context("open the log file")?)
            .spawn()
            .context("start fairlead-control")
    }

    fn is_running(&self, member: usize) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.members[member].id()));
        status.is_ok_and(|status| !status.contains("zombie"))
    }

    fn last_words(&self) -> String {
        let log = fs::read_to_string(self.files.path().join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        for member in &mut self.members {
            // It has nothing to save that anybody wants.
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

/// What a process has had of the CPUs so far.
pub fn cpu_time(process_id: u32) -> Result<Duration> {
    let path = format!("/proc/{process_id}/stat");
    let stat = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    // proc_pid_stat(5), fields 14 and 15, counted from the name's closing parenthesis.
    let (_, rest) = stat.rsplit_once(')').context("a process has a name")?;
    let ticks = rest.split_whitespace().skip(11).take(2);
    let ticks: u64 = ticks.filter_map(|field| field.parse::<u64>().ok()).sum();
    // `USER_HZ` of Linux on all machines that Fairlead runs on.
    Ok(Duration::from_millis(ticks * 10))
}

fn address(member: usize) -> Ipv4Addr {
    Ipv4Addr::new(
        198,
        18,
        0,
        11 + u8::try_from(member).expect("a cluster has five members at most"),
    )
}

fn data(files: &Path, member: usize) -> PathBuf {
    files.join(format!("data-{member}"))
}

/// Completes and runs the `init` or `join` of a member.
fn make_member(command: &mut Command, host: &NetNs, files: &Path, member: usize) -> Result<()> {
    let (name, address) = (
        format!("control-{}", member + 1),
        address(member).to_string(),
    );
    host.ip(&format!("address add {address}/32 dev lo"))?;
    command
        .args(["--name", &name, "--advertise", &address, "--data-dir"])
        .arg(data(files, member));
    let made = command.output().context("run fairlead-control")?;
    ensure!(
        made.status.success(),
        "cannot make {name}: {}",
        String::from_utf8_lossy(&made.stderr)
    );
    Ok(())
}

fn printed(command: &mut Command) -> Option<String> {
    let output = command
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
