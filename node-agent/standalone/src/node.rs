//! The values that follow from the file's `node` section: the dataplane's configuration, paths, and the seed.

use std::{net::IpAddr, path::PathBuf};

use anyhow::Context;
use fairlead_api::NodeName;
use fairlead_dataplane::Tc;
use fairlead_plan::capacity::Capacities;

use crate::{field::Seed, file::Node, ids};

impl Node {
    /// Whether `address` is this machine's `address` or `other_address`.
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.address == address || self.other_address == Some(address)
    }

    /// The configuration of the balancer's dataplane.
    pub fn dataplane(&self) -> fairlead_dataplane::Config {
        fairlead_dataplane::Config {
            node_name: NodeName::new(&self.name),
            address: self.address,
            other_address: self.other_address,
            shared_addresses: self.shared_addresses.clone(),
            uplinks: self.uplinks.clone(),
            // A balancer serves only where its file says.
            ignored_interfaces: vec!["*".to_owned()],
            bpffs: self.bpffs.clone(),
            cgroup: self.cgroup.clone(),
            tc: Tc::of_kernel(),
            xdp: self.xdp,
            state_dir: self.state_dir.clone(),
            capacities: self.flows.capacities(Capacities {
                // A balancer has no pods.
                has_history: false,
                ..fairlead_dataplane::default_capacities()
            }),
            flow_limits: self.flows.limits(),
            tunnel_sources: Vec::new(),
        }
    }

    /// The BGP speaker's socket and settings. They must not survive a reboot, so they are not in `state_dir`.
    pub fn bgp_folder(&self) -> PathBuf {
        let owner = self.state_dir.to_string_lossy();
        format!("/run/fairlead-bgp-{}", ids::assign([&*owner])[&*owner]).into()
    }

    /// Where `netctl --socket` finds this agent.
    pub fn socket(&self) -> PathBuf {
        self.state_dir.join("agent.sock")
    }

    /// The seed that the file gives, else one of this balancer's own, made once.
    ///
    /// # Errors
    /// The seed in `state_dir` cannot be read or written, or is damaged.
    pub fn seed(&self) -> anyhow::Result<Seed> {
        if let Some(seed) = self.hash_seed {
            return Ok(seed);
        }
        let path = self.state_dir.join("hash-seed");
        if path.exists() {
            let text = fairlead_config::read(&path)?;
            return Seed::parse(text.trim())
                .with_context(|| format!("{} is damaged: remove it", path.display()));
        }
        let seed = Seed(rand::random());
        fairlead_config::write_private(&path, &format!("{}\n", seed.to_text()))?;
        Ok(seed)
    }
}
