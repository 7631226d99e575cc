//! A node on which the agent's dataplane runs. Its uplink `eth0` leads nowhere.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use fairlead_dataplane::{Config, Dataplane, Tc};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::local::FlowLimits;
use fairlead_types::NodeName;
use testbed::NetNs;

/// A node in a network namespace, with its bpffs directory and cgroup. Gone with the value.
pub(crate) struct Node {
    pub(crate) host: NetNs,
    pub(crate) config: Config,
    _files: tempfile::TempDir,
}

impl Node {
    pub(crate) fn new() -> Result<Self> {
        let name = format!("fairlead-bench-node-{}", std::process::id());
        testbed::mounts::ensure_bpffs()?;
        let cgroups = testbed::cgroup::Hierarchies::mounted()?;
        let files = tempfile::tempdir().context("make a directory for the node's files")?;
        let config = Config {
            node_name: NodeName::new("node-1"),
            address: address(1).into(),
            other_address: None,
            uplinks: vec!["eth0".to_owned()],
            bpffs: PathBuf::from("/sys/fs/bpf").join(&name),
            cgroup: cgroups.unified.join(&name),
            state_dir: files.path().join("state"),
            capacities: Capacities::LARGE,
            flow_limits: FlowLimits::default(),
            tc: Tc::of_kernel(),
            xdp: true,
            tunnel_sources: Vec::new(),
            ignored_interfaces: Vec::new(),
            shared_addresses: Vec::new(),
        };
        fs::create_dir(&config.cgroup)
            .with_context(|| format!("make {}", config.cgroup.display()))?;
        let host = NetNs::unique("bench-agent")?;
        host.ip("link add eth0 type veth peer name eth1")?;
        host.ip(&format!("address add {}/16 dev eth0", address(1)))?;
        for link in ["eth0", "eth1"] {
            host.ip(&format!("link set {link} up"))?;
        }
        Ok(Self {
            host,
            config,
            _files: files,
        })
    }

    /// Runs `work` in the node's namespace, on a runtime of its own: one life of the agent.
    pub(crate) fn live<T: Send, F: Future<Output = Result<T>>>(
        &self,
        work: impl FnOnce(Config) -> F + Send,
    ) -> Result<T> {
        let config = self.config.clone();
        let life = self.host.run(|| {
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .enable_all()
                .build()
                .context("make a runtime")?;
            runtime.block_on(work(config))
        });
        life.map_err(|error| anyhow!(error))?
    }

    /// Removes all maps.
    pub(crate) fn clear(&self) -> Result<()> {
        self.live(async |config| Ok(Dataplane::destroy(&config).await?))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(error) = self.clear() {
            eprintln!("remove the node's maps: {error:#}");
        }
        if let Err(error) = fs::remove_dir(&self.config.cgroup) {
            eprintln!("remove {}: {error}", self.config.cgroup.display());
        }
    }
}

/// The address of the node with this id. A [`Node`] has id 1.
pub(crate) fn address(node: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(Ipv4Addr::new(198, 18, 0, 100)) + node)
}
