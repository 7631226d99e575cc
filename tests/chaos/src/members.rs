//! The members' processes, disks and firewalls.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use fairlead_client::Kubeconfig;
use nix::mount::{MsFlags, mount};
use nix::sys::{signal::Signal, statvfs::statvfs};
use testbed::ProcessId;
use testbed::cluster::{Cluster, Host, address};

use crate::api::deadline;
use crate::wire::Direct;

/// The size of a member's tmpfs.
const DISK: &str = "size=1g";

/// The hosts of the control plane, by their indexes from 0.
pub(crate) struct Members {
    /// It names the current programs, and runs the agents.
    pub(crate) cluster: Cluster,
    pub(crate) wire: Arc<Direct>,
    members: Vec<Member>,
}

struct Member {
    program: PathBuf,
    /// Which of its host's two addresses and data directories it uses. Its replacement takes the other.
    slot: usize,
    process: Option<ProcessId>,
    /// Whether its host drops packets.
    has_rules: bool,
}

fn host(member: usize) -> Host {
    Host::Control(u8::try_from(member + 1).expect("there are at most 5"))
}

fn addresses(member: usize) -> [Ipv4Addr; 2] {
    let first = address(host(member)).expect("a member has an address");
    [first, Ipv4Addr::from(first.to_bits() + 10)]
}

/// Connects to the members of a cluster at their first addresses.
pub(crate) fn dial(cluster: &Cluster) -> Result<Arc<Direct>> {
    let admin = Kubeconfig::load(&cluster.layout().kubeconfig())?;
    let members = 0..usize::from(cluster.spec().controls);
    let members = Vec::from_iter(members.map(|member| addresses(member)[0]));
    let wire = Direct::new(cluster.netns(Host::Client)?, &admin, &members)?;
    Ok(Arc::new(wire))
}

impl Members {
    /// Restarts the members of a running cluster with `program`, each on a tmpfs of its own.
    pub(crate) fn take_over(cluster: Cluster, program: PathBuf) -> Result<Self> {
        let member = |host| Member {
            program: program.clone(),
            slot: 0,
            process: cluster.process(host),
            has_rules: false,
        };
        let mut members = Self {
            members: cluster.spec().control_hosts().map(member).collect(),
            wire: dial(&cluster)?,
            cluster,
        };
        for member in members.all() {
            members.end(member, Signal::SIGKILL)?;
            fs::create_dir(members.disk(member))?;
            members.mount(member, MsFlags::empty(), DISK)?;
            let old = members.cluster.layout().data(host(member));
            let paths = [old, members.data(member)].map(|path| path.display().to_string());
            (members.cluster).exec(host(member), "cp", &["-a", &paths[0], &paths[1]])?;
            let second = format!("address add {}/24 dev eth0", addresses(member)[1]);
            members.cluster.netns(host(member))?.ip(&second)?;
        }
        members.start_all()?;
        Ok(members)
    }

    pub(crate) fn all(&self) -> std::ops::Range<usize> {
        0..self.members.len()
    }

    pub(crate) fn name(&self, member: usize) -> String {
        host(member).to_string()
    }

    pub(crate) fn address(&self, member: usize) -> Ipv4Addr {
        addresses(member)[self.members[member].slot]
    }

    pub(crate) fn log(&self, member: usize) -> PathBuf {
        self.cluster.layout().log(host(member))
    }

    fn disk(&self, member: usize) -> PathBuf {
        self.cluster.layout().host_folder(host(member)).join("disk")
    }

    pub(crate) fn data(&self, member: usize) -> PathBuf {
        (self.disk(member)).join(self.members[member].slot.to_string())
    }

    /// The last process that was started, unless [`Self::end`] has ended it.
    pub(crate) fn process(&self, member: usize) -> Option<ProcessId> {
        self.members[member].process
    }

    /// Runs `fairlead-control` with these words on a member's host, and returns its output.
    pub(crate) fn control(&self, member: usize, words: &[&str]) -> Result<String> {
        let output = (self.cluster).exec(host(member), &self.members[member].program, words);
        output.with_context(|| words[..2].join(" "))
    }

    /// As [`Self::control`], with the member's data directory.
    pub(crate) fn command(&self, member: usize, words: &[&str]) -> Result<String> {
        let data = self.data(member).display().to_string();
        self.control(member, &[words, &["--data-dir", &data]].concat())
    }

    /// Runs a command that makes a member, in an empty data directory.
    pub(crate) fn install(&self, member: usize, words: &[&str]) -> Result<()> {
        self.wipe(member)?;
        let (name, address) = (self.name(member), self.address(member).to_string());
        let identity = ["--name", &name, "--advertise", &address];
        self.command(member, &[words, &identity].concat()).map(drop)
    }

    /// Lets a new member join, and starts it. Does not wait until it votes.
    pub(crate) fn join(&mut self, member: usize, through: usize, flags: &[&str]) -> Result<()> {
        let token = self.command(through, &["token", "create", "--role", "control"])?;
        let server = format!("{}:6444", self.address(through));
        let join = ["join", "--token", token.trim(), "--server", &server];
        self.install(member, &[&join[..], flags].concat())?;
        self.start(member)
    }

    pub(crate) fn wipe(&self, member: usize) -> Result<()> {
        let data = self.data(member);
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        Ok(())
    }

    /// Gives a member its host's other address and directory. Returns its old process, which goes on running.
    pub(crate) fn step_aside(&mut self, member: usize) -> Option<ProcessId> {
        self.members[member].slot ^= 1;
        self.members[member].process.take()
    }

    pub(crate) fn start(&mut self, member: usize) -> Result<()> {
        let launch = (self.cluster).launch(host(member), &self.members[member].program)?;
        let launch = launch.arguments(["run", "--data-dir"]);
        let process = (launch.arguments([self.data(member)])).start(&self.log(member))?;
        self.members[member].process = Some(process);
        self.wire.redial(member, self.address(member));
        Ok(())
    }

    /// Starts the members that were ended, and lets paused ones go on.
    pub(crate) fn start_all(&mut self) -> Result<()> {
        for member in self.all() {
            match self.process(member) {
                Some(process) => process.signal(Signal::SIGCONT)?,
                None => self.start(member)?,
            }
        }
        Ok(())
    }

    /// Signals a member, and waits until it has ended.
    pub(crate) fn end(&mut self, member: usize, signal: Signal) -> Result<()> {
        let Some(process) = self.members[member].process.take() else {
            return Ok(());
        };
        process.signal(signal)?;
        process.wait_for_end(deadline())
    }

    /// Fails if a member has ended by itself.
    pub(crate) fn check_running_except(&self, excused: Option<usize>) -> Result<()> {
        for member in self.all().filter(|member| Some(*member) != excused) {
            let has_ended = self.process(member).is_some_and(|p| !p.is_running());
            ensure!(!has_ended, "{} has ended by itself", self.name(member));
        }
        Ok(())
    }

    /// The members whose program is not the current one.
    pub(crate) fn outdated(&self) -> Vec<usize> {
        let current = self.cluster.workspace().binaries();
        Vec::from_iter((self.all()).filter(|m| self.members[*m].program.parent() != Some(current)))
    }

    /// The member's next start runs the current program.
    pub(crate) fn upgrade(&mut self, member: usize) -> Result<()> {
        self.members[member].program = self.cluster.workspace().binary("fairlead-control")?;
        Ok(())
    }

    /// Drops the packets from `senders` that match an nftables expression. They are dropped where they arrive, so the
    /// senders get no error.
    pub(crate) fn drop_packets(&mut self, at: usize, senders: &[usize], when: &str) -> Result<()> {
        let senders = senders.iter().flat_map(|sender| addresses(*sender));
        let senders = Vec::from_iter(senders.map(|sender| sender.to_string())).join(", ");
        let rules = format!(
            "add table ip chaos; add chain ip chaos arriving {{ type filter hook input priority 0; }}; \
             add rule ip chaos arriving ip saddr {{ {senders} }} {when} drop"
        );
        self.members[at].has_rules = true;
        self.cluster.exec(host(at), "nft", &[&rules]).map(drop)
    }

    pub(crate) fn fix_network(&mut self) -> Result<()> {
        for member in self.all() {
            if std::mem::take(&mut self.members[member].has_rules) {
                (self.cluster).exec(host(member), "nft", &["delete table ip chaos"])?;
            }
        }
        Ok(())
    }

    /// Shrinks a member's disk to what it uses.
    pub(crate) fn fill_disk(&self, member: usize) -> Result<()> {
        // It fails if the member has written meanwhile.
        deadline().wait_for("a full disk", || {
            let disk = statvfs(&self.disk(member))?;
            let size = format!("nr_blocks={}", disk.blocks() - disk.blocks_free());
            self.mount(member, MsFlags::MS_REMOUNT, &size).map(Some)
        })
    }

    pub(crate) fn free_disk(&self, member: usize) -> Result<()> {
        self.mount(member, MsFlags::MS_REMOUNT, DISK)
    }

    fn mount(&self, member: usize, flags: MsFlags, options: &str) -> Result<()> {
        let disk = self.disk(member);
        mount(Some("tmpfs"), &disk, Some("tmpfs"), flags, Some(options))
            .with_context(|| format!("mount {} with {options}", disk.display()))
    }
}
