//! Debian's FRR or BIRD as the BGP router of a network namespace.

mod config;

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::process::last_lines;
use crate::{Deadline, Launch, NetNsHandle, ProcessId, Workspace};

/// FRR insists on a group of its own, and leaves files in `/var/tmp`. It gets both in a mount namespace.
const FRR_SCRIPT: &str = r#"mount --bind "$0" /etc/group && mkdir -p /var/tmp/frr && mount -t tmpfs tmpfs /var/tmp/frr && exec "$@""#;

/// The program that routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouterKind {
    /// FRR 8. It weighs next hops by their link bandwidth.
    Frr,
    /// BIRD 2.
    Bird,
}

/// A router's configuration. It waits for its neighbours to connect, takes both families from each, and helps with
/// graceful restarts.
#[derive(Clone, Debug)]
pub struct RouterSpec {
    /// The program.
    pub kind: RouterKind,
    /// Its BGP identifier.
    pub id: Ipv4Addr,
    /// Its AS.
    pub local_as: u32,
    /// The neighbours' AS.
    pub peer_as: u32,
    /// The neighbours' addresses. They need not exist yet.
    pub neighbors: Vec<IpAddr>,
    /// An interface with an unnumbered neighbour. Only FRR has these.
    pub unnumbered: Option<String>,
    /// Whether it runs BFD, at 3 × 300 ms.
    pub bfd: bool,
    /// For TCP-MD5.
    pub password: Option<String>,
    /// It takes only routes with this community and this large community.
    pub required_communities: Option<([u16; 2], [u32; 3])>,
    /// A whole file, which replaces all settings but `kind`. Each of FRR's daemons skips the others' lines.
    pub config: Option<String>,
}

impl RouterSpec {
    /// The default of [`local_as`](Self::local_as).
    pub const ROUTER_AS: u32 = 64_512;
    /// The default of [`peer_as`](Self::peer_as).
    pub const NODE_AS: u32 = 64_513;

    /// A router with BFD, and without a password or a filter.
    pub fn new(kind: RouterKind, id: Ipv4Addr, neighbors: Vec<IpAddr>) -> Self {
        Self {
            kind,
            id,
            local_as: Self::ROUTER_AS,
            peer_as: Self::NODE_AS,
            neighbors,
            unnumbered: None,
            bfd: true,
            password: None,
            required_communities: None,
            config: None,
        }
    }
}

/// A running router, which writes its routes into the namespace's main table. Dropping it kills its processes.
#[derive(Debug)]
pub struct Router {
    netns: NetNsHandle,
    log: PathBuf,
    processes: Vec<ProcessId>,
}

impl Router {
    /// Where `cargo xtask setup` unpacks the packages.
    pub fn root(workspace: &Workspace) -> PathBuf {
        workspace.target().join("tools/routers")
    }

    /// Starts the router, and makes the namespace spread flows over next hops by their ports. `folder` is emptied,
    /// and gets its files; its path must be short enough for Unix sockets. The processes join `cgroup`, if given.
    ///
    /// # Errors
    /// The packages are missing, or a daemon does not start.
    pub fn start(
        workspace: &Workspace,
        netns: &NetNsHandle,
        folder: &Path,
        cgroup: Option<&Path>,
        spec: &RouterSpec,
    ) -> Result<Self> {
        let root = Self::root(workspace);
        ensure!(
            root.exists(),
            "FRR and BIRD are missing: run `cargo xtask setup`"
        );
        let _may_be_absent = fs::remove_dir_all(folder);
        fs::create_dir_all(folder).with_context(|| format!("make {}", folder.display()))?;
        for family in ["ipv4", "ipv6"] {
            netns.sysctl(&format!("net.{family}.fib_multipath_hash_policy"), "1")?;
        }
        let mut router = Self {
            netns: NetNsHandle::open(netns.path())?,
            log: folder.join("router.log"),
            processes: Vec::new(),
        };
        let file = |name: &str| folder.join(name).display().to_string();
        let mut run = |launch: Launch, socket: String| {
            let launch = cgroup.into_iter().fold(launch, Launch::cgroup);
            router.run(launch, Path::new(&socket))
        };
        match spec.kind {
            RouterKind::Bird => {
                let config = spec.config.clone().unwrap_or_else(|| config::bird(spec));
                fs::write(file("bird.conf"), config)?;
                let launch = Launch::new(root.join("usr/sbin/bird")).arguments([
                    "-f",
                    "-c",
                    &file("bird.conf"),
                    "-s",
                    &file("bird.ctl"),
                ]);
                run(launch, file("bird.ctl"))?;
            }
            RouterKind::Frr => {
                fs::write(file("group"), "root:x:0:root\nfrrvty:x:0:root\n")?;
                let libraries = format!("usr/lib/{}-linux-gnu/frr", std::env::consts::ARCH);
                for (daemon, config) in config::frr(spec) {
                    let own = |ending: &str| file(&format!("{daemon}.{ending}"));
                    fs::write(own("conf"), spec.config.as_ref().unwrap_or(&config))?;
                    let mut launch = Launch::new("unshare")
                        .environment("LD_LIBRARY_PATH", root.join(&libraries))
                        .arguments(["--mount", "sh", "-c", FRR_SCRIPT, &file("group")])
                        .arguments([root.join("usr/lib/frr").join(daemon)])
                        .arguments(["-u", "root", "-g", "root", "-P", "0"])
                        .arguments(["-f", &own("conf"), "-i", &own("pid")])
                        .arguments(["-z", &file("zserv.api"), "--vty_socket", &file("")]);
                    if daemon == "bfdd" {
                        launch = launch.arguments(["--bfdctl", &own("sock")]);
                    }
                    run(launch, own("vty"))?;
                }
            }
        }
        Ok(router)
    }

    /// The next hops of exactly this prefix in a router's namespace, sorted, with their weights.
    ///
    /// # Errors
    /// `prefix` is none.
    pub fn next_hops_in(netns: &NetNsHandle, prefix: &str) -> Result<Vec<(IpAddr, u64)>> {
        let family = if prefix.contains(':') { "-6" } else { "-4" };
        let listed = netns.ip(&format!("-j {family} route show {prefix}"))?;
        let routes: Vec<Value> = serde_json::from_str(&listed).context("read the routes")?;
        let hops = routes.iter().flat_map(|route| {
            let several = route["nexthops"].as_array();
            several.map_or(std::slice::from_ref(route), Vec::as_slice)
        });
        let mut hops = Vec::from_iter(hops.filter_map(|hop| {
            let address = hop["gateway"].as_str().or(hop["via"]["host"].as_str())?;
            Some((address.parse().ok()?, hop["weight"].as_u64().unwrap_or(1)))
        }));
        hops.sort_unstable();
        Ok(hops)
    }

    /// The next hops of exactly this prefix, sorted.
    ///
    /// # Errors
    /// `prefix` is none.
    pub fn next_hops(&self, prefix: &str) -> Result<Vec<IpAddr>> {
        let hops = Self::next_hops_in(&self.netns, prefix)?;
        Ok(hops.into_iter().map(|(address, _)| address).collect())
    }

    /// Waits until the prefix has exactly these next hops, which must be sorted.
    ///
    /// # Errors
    /// The deadline passed. The error holds the end of the router's log.
    pub fn await_next_hops(
        &self,
        prefix: &str,
        wanted: &[IpAddr],
        deadline: Deadline,
    ) -> Result<()> {
        let arrived = deadline.wait_for(&format!("{prefix} via {wanted:?}"), || {
            let hops = self.next_hops(prefix)?;
            ensure!(hops == wanted, "it leads to {hops:?}");
            Ok(Some(()))
        });
        arrived.with_context(|| self.log())
    }

    /// The end of its log.
    pub fn log(&self) -> String {
        last_lines(&self.log, 40)
    }

    /// Leaves the processes running, and returns them.
    pub fn keep(mut self) -> Vec<ProcessId> {
        std::mem::take(&mut self.processes)
    }

    /// Starts a daemon, and waits for its control socket.
    fn run(&mut self, launch: Launch, socket: &Path) -> Result<()> {
        let process = launch.netns(self.netns.file()?).start(&self.log)?;
        self.processes.push(process);
        let has_ended = || !process.is_running();
        Deadline::seconds(60).until("the router's start", || socket.exists() || has_ended())?;
        ensure!(!has_ended(), "the router has ended:\n{}", self.log());
        Ok(())
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        for process in &self.processes {
            let killed = process.signal(Signal::SIGKILL);
            if let Err(error) = killed.and_then(|()| process.wait_for_end(Deadline::seconds(10))) {
                eprintln!("{error:#}");
            }
        }
    }
}
