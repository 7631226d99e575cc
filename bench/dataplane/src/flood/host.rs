//! The machine that is flooded: a node with a pod, or a plain server.

use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result, ensure};
use fairlead_dataplane::{Config, Dataplane, Tc};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::desired::Changes;
use fairlead_plan::examples;
use fairlead_plan::local::FlowLimits;
use fairlead_proto::octets;
use fairlead_proto_node::Guard;
use fairlead_types::Generation;
use nix::sys::socket::{Shutdown, shutdown};
use tempfile::TempDir;
use testbed::{NetNs, NetNsHandle};

use crate::rate::join;

/// The first service of [`examples::state`], and its first node.
pub(super) const VIP: Ipv4Addr = Ipv4Addr::new(198, 18, 100, 1);
pub(super) const PORT: u16 = 80;
const NODE: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 101);
const CLIENT: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 10);

/// The protection of the server.
#[derive(Clone, Copy)]
pub(super) enum Defence {
    /// A plain server with this value of `tcp_syncookies`.
    Kernel(&'static str),
    /// A pod behind a VIP with this value of `syn-cookies`.
    Fairlead(&'static str),
}

impl Defence {
    pub(super) const ALL: [Self; 4] = [
        Self::Kernel("0"),
        Self::Kernel("1"),
        Self::Fairlead("off"),
        Self::Fairlead("auto"),
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kernel("0") => "the kernel without cookies",
            Self::Kernel(_) => "the kernel's cookies",
            Self::Fairlead("off") => "fairlead, the pod's own cookies",
            Self::Fairlead(_) => "fairlead, cookies in XDP",
        }
    }
}

/// A machine that greets each client at the VIP.
pub(super) struct Host {
    pub(super) node: NetNs,
    listener: Option<Arc<TcpListener>>,
    dataplane: Option<Config>,
    files: TempDir,
}

impl Host {
    /// Makes the machine, and joins its `n0` to `g0` of `outside`.
    pub(super) fn new(defence: Defence, outside: &NetNs) -> Result<Self> {
        let node = NetNs::unique("bench-node")?;
        join(outside, "g0", &node, "n0")?;
        outside.take_xdp_frames("g0")?;
        outside.ip(&format!("address add {CLIENT}/24 dev g0"))?;
        outside.ip(&format!("route add {VIP} via {NODE}"))?;
        node.ip(&format!("address add {NODE}/24 dev n0"))?;
        node.ip(&format!("route add default via {CLIENT}"))?;
        let files = tempfile::tempdir().context("make a folder")?;
        let mut host = Self {
            node,
            listener: None,
            dataplane: None,
            files,
        };
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT));
        let listener = match defence {
            Defence::Kernel(cookies) => {
                host.node.sysctl("net.ipv4.tcp_syncookies", cookies)?;
                host.node.ip(&format!("address add {VIP}/32 dev n0"))?;
                host.node.run(listen)?
            }
            Defence::Fairlead(cookies) => {
                let pod = host.files.path().join("netns");
                host.balance(cookies, &pod)?;
                NetNsHandle::open(&pod)?.run(listen)?
            }
        };
        let listener = Arc::new(listener.context("listen")?);
        host.listener = Some(Arc::clone(&listener));
        thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                // The client may have given up.
                let _ = stream.write_all(b"!");
            }
        });
        Ok(host)
    }

    /// Leaves programs that balance the VIP to a pod in the namespace `pod`.
    fn balance(&mut self, cookies: &str, pod: &Path) -> Result<()> {
        let name = format!("bench-flood-{}-{cookies}", std::process::id());
        testbed::mounts::ensure_bpffs()?;
        let config = Config {
            shared_addresses: Vec::new(),
            node_name: examples::own(),
            address: NODE.into(),
            other_address: None,
            uplinks: vec!["n0".to_owned()],
            bpffs: PathBuf::from("/sys/fs/bpf").join(&name),
            cgroup: testbed::cgroup::Hierarchies::mounted()?.unified.join(&name),
            tc: Tc::of_kernel(),
            xdp: true,
            state_dir: self.files.path().join("state"),
            capacities: Capacities::SMALL,
            flow_limits: FlowLimits::default(),
            tunnel_sources: Vec::new(),
            ignored_interfaces: Vec::new(),
        };
        fs::create_dir(&config.cgroup).context("make a cgroup")?;
        self.dataplane = Some(config.clone());
        self.block_on(async || {
            let dataplane = Dataplane::open(config).await?;
            dataplane
                .set_pod_cidrs(vec!["10.244.1.0/24".parse()?])
                .await?;
            let addresses = dataplane.attach_pod("pod", pod).await?;
            let mut state = examples::state();
            state.nodes.truncate(1);
            state.routes.truncate(1);
            state.services.truncate(1);
            let service = &mut state.services[0];
            service.guard = Some(Guard {
                syn_cookies: cookies.to_owned(),
                ..Guard::default()
            });
            service.backends.truncate(1);
            ensure!(
                addresses.len() == 1,
                "the pod has the addresses {addresses:?}"
            );
            service.backends[0].address = octets(addresses[0]);
            service.backends[0].port = PORT.into();
            dataplane
                .apply(Arc::new(Changes::whole(state)), Generation(1))
                .await?;
            Ok(())
        })
    }

    fn block_on(&self, work: impl AsyncFnOnce() -> Result<()> + Send) -> Result<()> {
        self.node.run(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.context("start a runtime")?.block_on(work())
        })?
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(listener) = &self.listener {
            // This ends the thread that accepts.
            let _ = shutdown(listener.as_raw_fd(), Shutdown::Both);
        }
        if let Some(config) = &self.dataplane {
            if let Err(error) = self.block_on(async || Ok(Dataplane::destroy(config).await?)) {
                eprintln!("remove the flooded node's programs: {error:#}");
            }
            let _ = fs::remove_dir(&config.cgroup);
        }
    }
}
