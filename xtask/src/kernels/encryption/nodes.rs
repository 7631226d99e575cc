//! The two machines of the proof. Each has one card and a disk.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use testbed::machine::Request;
use testbed::{Deadline, NetNs, Workspace};

use super::Family;
use crate::cards::{End, WIRES};
use crate::kernels::control::Control;
use crate::kernels::guest::{self, DATA, Guest, RUN};
use crate::kernels::machine::{Hardware, Machine, drive};
use crate::kernels::wiring::CONTROL;
use crate::setup::kernels::{DISK_MODULES, WIREGUARD_MODULES, folder, image};
use crate::setup::server::make_disk;

/// The parts of a machine, which outlast a reboot.
pub(super) struct Parts {
    /// The name of its node.
    pub(super) name: &'static str,
    /// The last part of its addresses.
    number: usize,
    kernel: PathBuf,
    initramfs: PathBuf,
    disk: PathBuf,
}

impl Parts {
    pub(super) fn make(
        workspace: &Workspace,
        (name, number): (&'static str, usize),
        series: &str,
        files: &Path,
    ) -> Result<Self> {
        let files = files.join(name);
        let (data, disk) = (files.join("data"), files.join("disk"));
        fs::create_dir_all(data.join("images"))?;
        fs::copy(workspace.hello_image(), data.join("images/hello.tar"))?;
        make_disk(&data, &disk)?;

        let mut memory = guest::memory(workspace, series, &[(0, WIRES[0])], &files)?;
        let modules = DISK_MODULES.split(' ').chain(WIREGUARD_MODULES.split(' '));
        memory.modules(&folder(workspace, series).join("modules"), modules)?;
        memory.installed(&["mount", "sync"])?;
        Ok(Self {
            name,
            number,
            kernel: image(workspace, series),
            initramfs: memory.save(&files)?,
            disk,
        })
    }

    /// Its IPv4 address.
    pub(super) fn address(&self) -> String {
        format!("198.18.10.{}", self.number)
    }

    /// Boots a hardened host, whose gateway is the switch.
    pub(super) fn boot(&self, netns: &NetNs) -> Result<Guest> {
        let plug = WIRES[0].plugs(self.number, End::Node).remove(0);
        let devices = plug.arguments().into_iter().chain(drive(&self.disk));
        let machine = Machine::start(Hardware {
            kernel: &self.kernel,
            initramfs: &self.initramfs,
            parameters: "",
            memory_mib: 3072,
            processors: 2,
            devices: devices.collect(),
            netns: Some(netns.file()?),
        })?;
        let plug_in = format!("link set {} master b0 up", plug.tap);
        Deadline::seconds(30).wait_for(&plug_in, || netns.ip(&plug_in).map(Some))?;
        let mut node = Guest::listening(machine)?;
        node.configure(&[], 1500)?;
        node.shell(&format!(
            "mkdir {DATA}; mount /dev/vda {DATA}; ip link set eth0 up
             ip address add {}/24 dev eth0; ip address add 2001:db8::{}/64 dev eth0 nodad
             ip route add default via {CONTROL}",
            self.address(),
            self.number
        ))?;
        Ok(node)
    }

    /// Makes the machine a node. Its first address carries the tunnels.
    pub(super) fn join(&self, node: &mut Guest, control: &Control, family: Family) -> Result<()> {
        let addresses = match family {
            Family::Ipv4 => self.address(),
            Family::Ipv6 => format!("2001:db8::{},{}", self.number, self.address()),
        };
        node.join_as(control, self.name, &addresses, " --uplink eth0")?;
        node.start_agent()
    }
}

impl Guest {
    /// Runs `traffic` until the machine ends, in the network of the pod with this uid or in the node's own.
    pub(super) fn start_traffic(
        &mut self,
        uid: Option<&str>,
        arguments: &str,
        log: &str,
    ) -> Result<()> {
        self.ask(Request {
            command: guest::words(&format!("traffic {arguments}")),
            netns: uid.map(|uid| Path::new(RUN).join("pods").join(uid).join("netns")),
            log: Some(log.into()),
        })
        .map(drop)
        .context("start traffic")
    }
}
