//! A virtual machine that has everything a node needs, and the commands that make it one.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use testbed::machine::{MARK, Output, Request};
use testbed::{Deadline, NetNs, Progress, Workspace};

use super::control::{Control, VIPS};
use super::initramfs::Cpio;
use super::machine::{Hardware, Machine, drive};
use super::wiring;
use crate::cards::{End, Wire, address, modules};
use crate::cargo;
use crate::dist::Architecture;
use crate::setup::kernels::{folder, image};

/// Of the machine.
const MEMORY_MIB: u32 = 3072;

/// Where the node keeps what is its own, in the machine.
pub(super) const DATA: &str = "/node";
pub(super) const RUN: &str = "/run/fairlead";
/// The cgroup of the node's own processes and pods. The clients are in none: programs would translate their sockets.
const CGROUP: &str = "node";
const AGENT_LOG: &str = "/run/agent.log";
const AGENT_PID: &str = "/run/agent.pid";

/// How long [`Guest::follow`] waits for a script's end.
const TIMEOUT_S: u64 = 3600;

pub(super) fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// The machine, and whoever listens to requests in it.
pub(super) struct Guest {
    machine: Machine,
}

impl Guest {
    /// Boots it. `disks` are files, which become `/dev/vda`, `/dev/vdb` and so on.
    pub(super) fn boot(
        workspace: &Workspace,
        netns: &NetNs,
        wires: &[(usize, Wire)],
        series: &str,
        mtu: u32,
        initramfs: &Path,
        disks: &[PathBuf],
    ) -> Result<Self> {
        let disks = disks.iter().flat_map(|disk| drive(disk));
        let ends = [End::Node, End::Client];
        let plugs = wires
            .iter()
            .flat_map(|(number, wire)| ends.iter().flat_map(|end| wire.plugs(*number, *end)));
        let machine = Machine::start(Hardware {
            architecture: Architecture::Amd64,
            kernel: &image(workspace, series),
            initramfs,
            parameters: "",
            memory_mib: MEMORY_MIB,
            processors: 2,
            devices: plugs
                .flat_map(|plug| plug.arguments())
                .chain(disks)
                .collect(),
            netns: Some(netns.file()?),
        })?;
        wiring::plug_in(netns, wires, mtu)?;
        Self::listening(machine)
    }

    /// Waits until a booting machine takes requests.
    pub(super) fn listening(machine: Machine) -> Result<Self> {
        let mut guest = Self { machine };
        guest.read_output().context("wait for the machine")?;
        Ok(guest)
    }

    /// Starts a command that ends the machine, and waits for that end.
    pub(super) fn shut_down(&mut self, command: &str) -> Result<()> {
        self.ask(Request {
            command: words(command),
            log: Some("/dev/null".into()),
            ..Request::default()
        })?;
        self.machine.wait_for_end()
    }

    /// Cuts the power.
    pub(super) fn switch_off(&mut self) {
        self.machine.switch_off();
    }

    /// Sets up what a hardened host has after each boot: its firewall, its addresses, and the node's cgroup.
    pub(super) fn configure(&mut self, wires: &[(usize, Wire)], mtu: u32) -> Result<()> {
        self.run("nft add table inet hardened")?;
        self.run("nft add chain inet hardened forward { type filter hook forward priority filter ; policy drop ; }")?;
        for links in ["all", "default"] {
            let setting = format!("/proc/sys/net/ipv4/conf/{links}/rp_filter");
            self.shell(&format!("echo 1 > {setting}"))?;
        }
        self.name_cards(wires)?;
        for (number, wire) in wires {
            let (_, commands) = wire.interface(*number, End::Node, mtu);
            for command in commands {
                self.run(&format!("ip {command}"))?;
            }
            let client = format!("client{number}");
            self.run(&format!("ip netns add {client}"))?;
            for plug in wire.plugs(*number, End::Client) {
                self.run(&format!("ip link set {} netns {client}", plug.interface))?;
            }
            let (link, commands) = wire.interface(*number, End::Client, mtu);
            for command in commands {
                self.run(&format!("ip -n {client} {command}"))?;
            }
            // It asks who has the VIP, and the node answers.
            self.run(&format!("ip -n {client} route add {VIPS} dev {link}"))?;
        }
        self.run(&format!("mkdir /sys/fs/cgroup/{CGROUP}"))
            .map(drop)
    }

    /// Makes the machine a node of the cluster, as docs/start/install.md has it.
    pub(super) fn join(
        &mut self,
        control: &Control,
        wires: &[(usize, Wire)],
        mtu: u32,
    ) -> Result<()> {
        let uplinks = wires
            .iter()
            .map(|(number, wire)| wire.interface(*number, End::Node, mtu).0);
        let uplinks = String::from_iter(uplinks.map(|uplink| format!(" --uplink {uplink}")));
        let own = address(0, End::Node).to_string();
        self.join_as(control, "node", &own, &uplinks)
    }

    /// Like [`Self::join`], with a name, addresses, and the options that name the uplinks.
    pub(super) fn join_as(
        &mut self,
        control: &Control,
        name: &str,
        own: &str,
        uplinks: &str,
    ) -> Result<()> {
        let (server, token) = (wiring::CONTROL, control.token()?);
        self.run(&format!(
            "fairlead-agent join --data-dir {DATA} --run-dir {RUN} --log-dir {DATA}/logs \
             --cgroup /sys/fs/cgroup/{CGROUP} \
             --cgroup-prefix {CGROUP} --node-name {name} --address {own}{uplinks} \
             --server {server}:6444 --token {token}"
        ))
        .map(drop)
    }

    pub(super) fn start_agent(&mut self) -> Result<()> {
        self.start(&format!(
            "echo $$ > {AGENT_PID}; exec fairlead-agent run --data-dir {DATA} >> {AGENT_LOG} 2>&1"
        ))
    }

    /// Starts a script, and does not wait for its end.
    pub(super) fn start(&mut self, script: &str) -> Result<()> {
        self.ask(Request {
            command: ["sh", "-ec", script].map(str::to_owned).to_vec(),
            log: Some("/dev/null".into()),
            ..Request::default()
        })
        .map(drop)
    }

    /// Runs a long script to its end, and shows its output as it comes.
    pub(super) fn follow(&mut self, script: &str, progress: &Progress) -> Result<()> {
        const LOG: &str = "/run/check.log";
        /// Begins the log's last line, which has the script's exit status.
        const END: &str = "status ";
        let script = format!("{script}; printf '\\n{END}%s\\n' $?");
        self.ask(Request {
            command: ["sh", "-c", &script].map(str::to_owned).to_vec(),
            log: Some(LOG.into()),
            ..Request::default()
        })?;
        let mut shown = 0;
        let deadline = Deadline::seconds(TIMEOUT_S).every_ms(5000);
        let status = deadline.wait_for("the check's end", || {
            let news = match self.run(&format!("tail -n +{} {LOG}", shown + 1)) {
                Ok(news) => news,
                // A machine that has ended is not worth another look.
                Err(error) => return Ok(Some(Err(error))),
            };
            for line in news
                .split_inclusive('\n')
                .filter_map(|line| line.strip_suffix('\n'))
            {
                if let Some(status) = line.strip_prefix(END) {
                    return Ok(Some(Ok(status.to_owned())));
                }
                progress.step(format!("check: {line}"));
                shown += 1;
            }
            Ok(None)
        })??;
        ensure!(status == "0", "the check ended with the status {status}");
        Ok(())
    }

    pub(super) fn kill_agent(&mut self) -> Result<()> {
        self.shell(&format!("read pid < {AGENT_PID}; kill -9 $pid"))
            .map(drop)
    }

    /// Sends the agent a signal, such as `TERM`, and waits for its end. The machine needs `sleep`.
    pub(super) fn stop_agent(&mut self, signal: &str) -> Result<()> {
        // Nobody collects it, so its folder in /proc stays.
        self.shell(&format!(
            "read pid < {AGENT_PID}; kill -s {signal} $pid; tries=0
             while [ -e /proc/$pid/exe ]; do [ $((tries += 1)) -lt 300 ]; sleep 0.2; done"
        ))
        .map(drop)
    }

    /// What the agent and the kernel have said since the last call. The machine needs busybox.
    pub(super) fn take_logs(&mut self) -> Result<[String; 2]> {
        let agent = self.shell(&format!(
            ": >> {AGENT_LOG}; tail -n 3000 {AGENT_LOG}; : > {AGENT_LOG}"
        ))?;
        Ok([agent, self.run("busybox dmesg -c")?])
    }

    /// Runs netctl against the agent's socket.
    pub(super) fn netctl(&mut self, arguments: &str) -> Result<String> {
        self.run(&format!("netctl --socket {DATA}/agent.sock {arguments}"))
    }

    /// Gives the cards the names that wires know them by.
    fn name_cards(&mut self, wires: &[(usize, Wire)]) -> Result<()> {
        let links: Value =
            serde_json::from_str(&self.run("ip -json link show")?).context("understand ip")?;
        for (number, wire) in wires {
            for plug in [End::Node, End::Client]
                .iter()
                .flat_map(|end| wire.plugs(*number, *end))
            {
                let link = links
                    .as_array()
                    .into_iter()
                    .flatten()
                    .find(|link| link["address"] == *plug.mac);
                let name = link.and_then(|link| link["ifname"].as_str());
                let name = name
                    .with_context(|| format!("no card with the address {}: {links}", plug.mac))?;
                self.run(&format!("ip link set {name} name {}", plug.interface))?;
            }
        }
        Ok(())
    }

    /// The end of what the agent has said.
    pub(super) fn log(&mut self) -> String {
        let log = self.run(&format!("tail -n 40 {AGENT_LOG}"));
        log.unwrap_or_else(|error| format!("{error:#}"))
    }

    /// Runs a command in the machine to its end, and answers what it printed.
    pub(super) fn run(&mut self, command: &str) -> Result<String> {
        self.ask(Request {
            command: words(command),
            ..Request::default()
        })
    }

    /// Like [`Self::run`], for a script that ends at its first failure.
    pub(super) fn shell(&mut self, script: &str) -> Result<String> {
        self.ask(Request {
            command: ["sh", "-ec", script].map(str::to_owned).to_vec(),
            ..Request::default()
        })
    }

    pub(super) fn ask(&mut self, request: Request) -> Result<String> {
        let json = serde_json::to_string(&request).context("write a request")?;
        self.machine.type_line(&json)?;
        self.read_output()
    }

    fn read_output(&mut self) -> Result<String> {
        let json = self.machine.wait_for(MARK)?;
        let response: Output =
            serde_json::from_str(&json).context("understand the machine's answer")?;
        match response.error {
            None => Ok(response.output),
            Some(error) => bail!("in the machine: {error}"),
        }
    }
}

/// What the machine's kernel unpacks: programs of ours and of this machine, and modules.
pub(super) fn memory(
    workspace: &Workspace,
    series: &str,
    wires: &[(usize, Wire)],
    files: &Path,
) -> Result<Cpio> {
    let stripped = |name| stripped(workspace, name, files);
    let mut archive = Cpio::of(&stripped("machine-init")?)?;
    let bin = Path::new("/usr/bin");
    for name in ["fairlead-agent", "netctl", "traffic"] {
        archive.program(&bin.join(name), &stripped(name)?)?;
    }
    archive.installed(&["ip", "mkdir", "nft", "sh", "tail"])?;
    archive.text(
        "/etc/resolv.conf",
        &format!("nameserver {}\n", wiring::CONTROL),
    );
    archive.modules(&folder(workspace, series).join("modules"), modules(wires))?;
    Ok(archive)
}

/// Copies a program of ours into `files`, without its debug information.
pub(super) fn stripped(workspace: &Workspace, name: &str, files: &Path) -> Result<PathBuf> {
    let small = files.join(name);
    let mut strip = Command::new("strip");
    strip
        .args(["--strip-debug", "-o"])
        .arg(&small)
        .arg(workspace.binary(name)?);
    cargo::run_to_end(&mut strip, &format!("strip {name}"))?;
    Ok(small)
}
