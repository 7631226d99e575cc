//! Where a node's pods live, and the node's settings for them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use fairlead_api::NodeName;
use fairlead_shim::{Mounts, PodCgroups, SHIM_ARGUMENT};

use crate::{RuntimeSettings, Settings};

/// Where a node's pods live and what they are told about it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's name.
    pub node_name: NodeName,
    /// The node's addresses: `status.hostIPs`.
    pub node_ips: Vec<IpAddr>,
    /// Images, writable layers and volumes. Image archives are laid into `images/` below it.
    pub data_dir: PathBuf,
    /// Shims and network namespaces; may be lost with a reboot.
    pub run_dir: PathBuf,
    /// Container logs, in the layout of `/var/log/pods`.
    pub log_dir: PathBuf,
    /// The node's cgroup, relative to the root of each v1 hierarchy: `fairlead/CLUSTER/NODE`.
    pub cgroup_prefix: String,
    /// The node's cgroup v2 directory.
    pub cgroup_v2: PathBuf,
    /// What the administrator has chosen.
    pub settings: Settings,
    /// The runtimes of the CRI, by the handler that a RuntimeClass names.
    pub runtimes: BTreeMap<String, RuntimeSettings>,
    /// The node's resolv.conf(5), which some pods inherit.
    pub resolv_conf: PathBuf,
    /// How images are pulled and collected.
    pub images: fairlead_images::Settings,
    /// Program and arguments that enter [`shim_main`](fairlead_shim::shim_main).
    pub shim_command: Vec<OsString>,
}

impl Config {
    /// The command of a program that calls [`shim_main`](fairlead_shim::shim_main) when its first argument
    /// is [`SHIM_ARGUMENT`]: this very program.
    pub fn default_shim_command() -> Vec<OsString> {
        // The link follows the running binary even when an upgrade has replaced the file.
        vec!["/proc/self/exe".into(), SHIM_ARGUMENT.into()]
    }

    /// The pod's directory below `run_dir`: shim, containers, network namespace.
    pub fn pod_run_dir(&self, uid: &str) -> PathBuf {
        self.run_dir.join("pods").join(uid)
    }

    /// Where device plugins put their sockets.
    pub fn device_plugins_dir(&self) -> PathBuf {
        let chosen = self.settings.device_plugins_dir.clone();
        chosen.unwrap_or_else(|| self.data_dir.join("device-plugins"))
    }

    /// Where the links to containers' logs are: `/var/log/containers`, if the logs are in `/var/log/pods`.
    pub fn log_links_dir(&self) -> PathBuf {
        let chosen = self.settings.log_links_dir.clone();
        chosen.unwrap_or_else(|| self.log_dir.with_file_name("containers"))
    }

    /// The pod's cgroups.
    pub fn groups_of(&self, uid: &str) -> io::Result<PodCgroups> {
        Ok(self.groups_among(&Mounts::discover()?, uid))
    }

    /// The same, for a caller that has the machine's hierarchies already.
    pub fn groups_among(&self, mounts: &Mounts, uid: &str) -> PodCgroups {
        if self.pod_slice_mark(uid).exists() {
            PodCgroups::of_slice(mounts, &self.cgroup_prefix, uid)
        } else {
            PodCgroups::of_pod(mounts, &self.cgroup_prefix, &self.cgroup_v2, uid)
        }
    }

    /// The file that exists if the pod's runtime leaves its cgroups to systemd.
    pub(crate) fn pod_slice_mark(&self, uid: &str) -> PathBuf {
        self.pod_data_dir(uid).join("slice")
    }

    /// Where the pod's network namespace is pinned.
    pub fn pod_netns(&self, uid: &str) -> PathBuf {
        self.pod_run_dir(uid).join("netns")
    }

    /// The pod's directory below `data_dir`: writable layers, volumes, generated files.
    pub fn pod_data_dir(&self, uid: &str) -> PathBuf {
        self.data_dir.join("pods").join(uid)
    }

    /// The pod's directory below `log_dir`.
    pub fn pod_log_dir(&self, namespace: &str, name: &str, uid: &str) -> PathBuf {
        self.log_dir.join(format!("{namespace}_{name}_{uid}"))
    }
}
