//! The machines, and their router, which serves DHCP and the releases.
//!
//! All state is in `target/upgrades/`, so that a later run with fixed steps can go on with the same machines.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::{signal::Signal, stat::Mode};
use serde::{Deserialize, Serialize};
use testbed::cluster::KUBECTL;
use testbed::machine::{MARK, Output, Request};
use testbed::{Deadline, Kubectl, Launch, NetNs, ProcessId, Workspace};

use super::releases;
use crate::cargo::{output, run_to_end};
use crate::dist::Architecture;
use crate::kernels::machine::{Hardware, drive};
use crate::setup::guest;
use crate::setup::server::{Debian, make_disk};

pub(super) const MACHINES: [&str; 3] = ["a", "b", "c"];
pub(super) const ROUTER: &str = "192.0.2.1";
/// How long anything may take in real time. Three emulated processors share this machine's.
pub(super) const TIMEOUT_S: u64 = 1800;
/// The time between two looks at a condition. A look can take seconds of a machine's processor.
const PAUSE_MS: u64 = 5000;

/// The machines' clocks run so many times slower than real time. Otherwise an emulated member answers no heartbeat in
/// time, and the cluster keeps electing leaders. To the programs, this looks like a faster processor.
pub(super) const SLOWDOWN: u32 = 4;
const LIBFAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

const MEMORY_MIB: u32 = 2048;
const STATE: &str = "state.json";

/// The things that must be removed in the end.
#[derive(Serialize, Deserialize)]
struct State {
    netns: String,
    /// By their names. A machine's name stands for its qemu.
    processes: Vec<(String, ProcessId)>,
}

/// The running machines.
pub(super) struct Site {
    pub(super) router: NetNs,
    pub(super) workspace: Workspace,
    /// The rate of the load during an upgrade, if the user chose one.
    pub(super) requests_per_second: Option<u32>,
    /// When this run's first step began.
    pub(super) opened: Instant,
    state: State,
}

pub(super) fn address(machine: &str) -> String {
    format!("192.0.2.{}", number(machine))
}

fn number(machine: &str) -> usize {
    let position = MACHINES.iter().position(|it| *it == machine);
    11 + position.expect("it is one of the machines")
}

pub(super) fn mac(machine: &str) -> String {
    format!("52:54:00:00:00:{}", number(machine))
}

fn folder(workspace: &Workspace) -> PathBuf {
    workspace.target().join("upgrades")
}

/// Replaces the last run's machines with new ones, which begin to boot.
pub(super) fn start(workspace: &Workspace) -> Result<()> {
    stop(workspace)?;
    let folder = folder(workspace);
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    for part in ["release", "home", "disks"] {
        fs::create_dir_all(folder.join(part)).context("make a folder for the machines")?;
    }
    // The machines' clocks fall behind from their start on, and they refuse a signature from their future.
    releases::publish_all(workspace, &folder)?;
    let mut router = NetNs::unique("upgrades")?;
    let mut links = vec![
        "link add eth0 type bridge".to_owned(),
        format!("address add {ROUTER}/24 dev eth0"),
        "link set eth0 up".to_owned(),
    ];
    for machine in MACHINES {
        links.push(format!("tuntap add wire-{machine} mode tap"));
        links.push(format!("link set wire-{machine} master eth0 up"));
    }
    router.ip_batch(&links)?;

    let mut launches = Vec::from(services(workspace, &folder)?);
    let init = folder.join("home/machine-init");
    fs::copy(workspace.binary("machine-init")?, init).context("copy machine-init")?;
    for machine in MACHINES {
        launches.push((machine, qemu(machine, workspace, &folder)?));
    }
    let mut state = State {
        netns: router.name().to_owned(),
        processes: Vec::new(),
    };
    for (name, launch) in launches {
        let log = folder.join(format!("{name}.log"));
        let process = launch.netns(router.file()?).start(&log)?;
        state.processes.push((name.to_owned(), process));
        fs::write(folder.join(STATE), serde_json::to_vec(&state)?).context("write the state")?;
        router.keep();
    }
    Ok(())
}

/// Removes the machines, if there are any. Their journals stay.
pub(super) fn stop(workspace: &Workspace) -> Result<()> {
    let folder = folder(workspace);
    let Ok(state) = fs::read(folder.join(STATE)) else {
        return Ok(());
    };
    let state: State = serde_json::from_slice(&state).context("understand the state")?;
    for (_, process) in state.processes {
        process.signal(Signal::SIGKILL)?;
        process.wait_for_end(Deadline::seconds(60))?;
    }
    if NetNs::names()?.contains(&state.netns) {
        NetNs::delete(&state.netns)?;
    }
    fs::remove_file(folder.join(STATE)).context("remove the state")?;
    for large in ["release", "disks"] {
        fs::remove_dir_all(folder.join(large)).with_context(|| format!("remove {large}"))?;
    }
    Ok(())
}

pub(super) fn busybox(workspace: &Workspace) -> PathBuf {
    guest::root(workspace).join("bin/busybox")
}

fn services(workspace: &Workspace, folder: &Path) -> Result<[(&'static str, Launch); 2]> {
    let (first, last, dir) = (address("a"), address("c"), folder.display());
    let leases = MACHINES.map(|it| format!("static_lease {} {}\n", mac(it), address(it)));
    let settings = format!(
        "interface eth0\nstart {first}\nend {last}\nmax_leases 3\nlease_file {dir}/leases\npidfile {dir}/dhcp.pid\n\
         option subnet 255.255.255.0\noption router {ROUTER}\noption dns {ROUTER}\n{}",
        leases.concat()
    );
    let file = folder.join("dhcp.conf");
    fs::write(&file, settings).context("write the settings of DHCP")?;
    let program = || Launch::new(busybox(workspace));
    let web = program().arguments(["httpd", "-f", "-p", &format!("{ROUTER}:80"), "-h"]);
    Ok([
        (
            "dhcp",
            program().arguments(["udhcpd", "-f"]).arguments([file]),
        ),
        ("web", web.arguments([folder.join("release")])),
    ])
}

/// The first serial port takes requests from `NAME.in`, and writes its replies to `NAME.out`. The second writes
/// `NAME.journal`, which outlasts the machine. A reboot resets the machine, and does not end qemu.
fn qemu(machine: &str, workspace: &Workspace, folder: &Path) -> Result<Launch> {
    let debian = Debian::Trixie.folder(workspace);
    let disks = ["root", "home"].map(|it| folder.join(format!("disks/{machine}-{it}")));
    let mut copy = Command::new("cp");
    copy.arg("--sparse=always").arg(debian.join("disk"));
    run_to_end(copy.arg(&disks[0]), "copy the machine's disk")?;
    make_disk(&folder.join("home"), &disks[1])?;
    let own = folder.join(machine);
    nix::unistd::mkfifo(&own.with_extension("in"), Mode::S_IRWXU).context("make a pipe")?;
    File::create(own.with_extension("out")).context("make a file for the answers")?;
    let devices = [
        "-netdev".to_owned(),
        format!("tap,id=wire,ifname=wire-{machine},script=no,downscript=no"),
        "-device".to_owned(),
        format!("virtio-net-pci,netdev=wire,mac={}", mac(machine)),
        "-serial".to_owned(),
        format!("pipe:{}", own.display()),
        "-serial".to_owned(),
        format!("file:{}.journal", own.display()),
    ];
    let hardware = Hardware {
        architecture: Architecture::Amd64,
        kernel: &debian.join("vmlinuz"),
        initramfs: &debian.join("initrd.img"),
        parameters: &format!(
            "root=/dev/vda net.ifnames=0 tsc=reliable systemd.machine_id={:032}",
            number(machine)
        ),
        memory_mib: MEMORY_MIB,
        processors: 1,
        devices: Vec::from_iter(
            devices
                .into_iter()
                .chain(disks.iter().flat_map(|it| drive(it))),
        ),
        netns: None,
    };
    let speed = format!("+0 x{}", 1.0 / f64::from(SLOWDOWN));
    let qemu = hardware.launch().environment("LD_PRELOAD", LIBFAKETIME);
    Ok(qemu.environment("FAKETIME", speed))
}

impl Site {
    pub(super) fn open(workspace: &Workspace, requests_per_second: Option<u32>) -> Result<Self> {
        let state = fs::read(folder(workspace).join(STATE));
        let state = state.context("no machines are up: run `cargo xtask upgrades --keep`")?;
        let state: State = serde_json::from_slice(&state).context("understand the state")?;
        Ok(Self {
            router: NetNs::open(&state.netns)?,
            workspace: workspace.clone(),
            requests_per_second,
            opened: Instant::now(),
            state,
        })
    }

    /// A path outside the machines. The router serves `release` by HTTP.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        folder(&self.workspace).join(name)
    }

    pub(super) fn is_on(&self, machine: &str) -> bool {
        let mut processes = self.state.processes.iter();
        processes.any(|(name, process)| name == machine && process.is_running())
    }

    /// How often the machine has come up. Each time, its console gives an empty reply.
    pub(super) fn boots(&self, machine: &str) -> usize {
        let outputs = self.outputs(machine).into_iter();
        outputs
            .filter(|it| it.output.is_empty() && it.error.is_none())
            .count()
    }

    /// Runs a script as root, in the home directory. It ends at its first failure.
    pub(super) fn run(&self, machine: &str, script: &str) -> Result<String> {
        ensure!(self.is_on(machine), "no machine {machine} is on");
        // Another process may use the same console.
        let tag = format!("{:016x}", fastrand::u64(..));
        let script = format!("echo {tag}; export HOME=/root; cd; exec 2>&1; {script}");
        let request = Request {
            command: ["sh", "-ec", &script].map(str::to_owned).to_vec(),
            ..Request::default()
        };
        let line = serde_json::to_string(&request)? + "\n";
        let pipe = self.file(&format!("{machine}.in"));
        // For writing alone, it would wait for a qemu that has just ended.
        let mut pipe = File::options().read(true).write(true).open(pipe)?;
        pipe.write_all(line.as_bytes()).context("send a request")?;
        let deadline = Deadline::seconds(2 * TIMEOUT_S).every_ms(300);
        let done = deadline.wait_for(&format!("{machine}: {script}"), || {
            let is_own = |it: &Output| it.error.as_ref().unwrap_or(&it.output).contains(&tag);
            Ok(self.outputs(machine).into_iter().find(is_own))
        })?;
        match done.error {
            None => Ok(done.output.replacen(&tag, "", 1).trim().to_owned()),
            Some(error) => bail!("on {machine}: {error}"),
        }
    }

    fn outputs(&self, machine: &str) -> Vec<Output> {
        let printed = self.read(&format!("{machine}.out"));
        let lines = printed.lines().filter_map(|line| line.strip_prefix(MARK));
        Vec::from_iter(lines.filter_map(|json| serde_json::from_str(json).ok()))
    }

    fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.file(name)).unwrap_or_default()).into_owned()
    }

    /// A shell on the router, which has kubectl and netctl for the cluster. They are ten times as fast there.
    pub(super) fn router_shell(&self, script: &str) -> Result<Command> {
        let mut shell = self.router.command("sh")?;
        shell.args(["-ec", script]).env_clear();
        shell.env("PATH", self.workspace.search_path()?);
        shell.env("HOME", self.file("home"));
        shell.env("KUBECONFIG", self.file("kubeconfig"));
        Ok(shell)
    }

    pub(super) fn on_router(&self, script: &str) -> Result<String> {
        output(&mut self.router_shell(script)?, script)
    }

    /// Repeats kubectl until it succeeds, because the members hold elections if they get too little CPU.
    pub(super) fn kubectl_with(&self, arguments: &str, input: &str) -> Result<String> {
        let program = self.workspace.tools().join(KUBECTL);
        let kubectl = Kubectl::new(program, self.file("kubeconfig"), self.file("cache"));
        until(&format!("kubectl {arguments}"), || {
            let done = self.router.run(|| kubectl.run_with(arguments, input))??;
            ensure!(done.success, "{}", done.stderr.trim());
            Ok(done.stdout.trim().to_owned())
        })
    }

    pub(super) fn kubectl(&self, arguments: &str) -> Result<String> {
        self.kubectl_with(arguments, "")
    }

    /// The cluster's objects, and the ends of the journals.
    pub(super) fn evidence(&self) -> String {
        let objects = "kubectl --request-timeout=30s get nodes,pods,upgrades -A -o wide";
        let mut text = self
            .on_router(objects)
            .unwrap_or_else(|it| format!("{it:#}"));
        for machine in MACHINES {
            let name = format!("{machine}.journal");
            let journal = self.read(&name);
            let lines = Vec::from_iter(journal.lines());
            let end = lines[lines.len().saturating_sub(20)..].join("\n");
            text += &format!("\n\n{} ends with:\n{end}", self.file(&name).display());
        }
        text
    }
}

/// Repeats `check` until it succeeds.
pub(super) fn until<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Deadline::seconds(TIMEOUT_S).every_ms(PAUSE_MS);
    deadline.wait_for(what, || check().map(Some))
}

/// Does the work for all these machines at once.
pub(super) fn on_each(machines: &[&str], work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let work = &work;
        let threads = Vec::from_iter(machines.iter().map(|it| scope.spawn(move || work(it))));
        let mut threads = threads.into_iter();
        threads.try_for_each(|thread| thread.join().expect("the work does not panic"))
    })
}
