//! A node's own configuration: `agent.toml` and its certificate.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use fairlead_api::{NodeName, VpcId, cluster_dns, names};
use fairlead_dataplane::settings::{Flows, default_xdp};
use fairlead_dataplane::{OwnAddresses, Tc, default_capacities};
use fairlead_dns::Listen;
use fairlead_images::{NodeCertificate, Proxies, Settings};
use fairlead_plan::capacity::Capacities;
use fairlead_views::history;
use ipnetwork::IpNetwork;
use serde::{Deserialize, Serialize};

use crate::{connectors, log_pipelines};

/// The file that lists a machine's DNS servers.
pub(crate) const RESOLV_CONF: &str = "/etc/resolv.conf";
const DNS_GRACE_SECONDS_MAX: u32 = 86_400;

/// `join` writes this file into the agent's data directory. The agent reads it when it starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The node's name, unique in the cluster.
    pub(crate) node_name: NodeName,
    /// The node's address on an uplink. The other nodes reach it there. If the address no longer exists when the agent
    /// starts, and its interface has exactly one new address, the agent uses the new address.
    pub(crate) address: IpAddr,
    /// The node's address of the other family, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) other_address: Option<IpAddr>,
    /// The outside address that 1:1 NAT translates to `address` or `other_address`, such as a cloud's public address.
    /// It is the Node's `ExternalIP`, and Services can have it in `externalIPs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) external_address: Option<IpAddr>,
    /// The interfaces that lead to the other nodes, and those on which VIPs are announced.
    pub(crate) uplinks: Vec<String>,
    /// Interfaces that the agent ignores even though they have an address, such as `virbr*`. A final `*` matches any
    /// ending. Node ports, masquerading and NodePolicies do not apply on these interfaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ignored_interfaces: Vec<String>,
    /// Members of the control plane. The agent stays connected to the member that is the leader. The agent learns of
    /// further members from the leader, and stores them in `members.toml`.
    pub(crate) control_endpoints: Vec<SocketAddr>,
    /// Where programs, maps and links are pinned.
    pub(crate) bpffs: PathBuf,
    /// Processes in this cgroup (version 2) can connect to Services.
    pub(crate) cgroup: PathBuf,
    /// The name of the cgroup that contains the pods' cgroups.
    pub(crate) cgroup_prefix: String,
    /// The directory for files that do not survive a reboot: pods' sockets and network namespaces.
    pub(crate) run_dir: PathBuf,
    /// The directory for containers' logs.
    pub(crate) log_dir: PathBuf,
    /// The file that lists the DNS servers for names outside the cluster.
    #[serde(default = "resolv_conf")]
    pub(crate) resolv_conf: PathBuf,
    /// DNS servers to use instead of those in `resolv_conf`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) dns_upstreams: Vec<SocketAddr>,
    /// For each domain, the DNS servers to ask for the names in it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dns_stub_domains: BTreeMap<String, Vec<SocketAddr>>,
    /// Fixed addresses for names outside the cluster. The node's DNS server answers queries for these names itself.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dns_hosts: BTreeMap<String, Vec<IpAddr>>,
    /// If an egress rule allows a DNS name, pods may still connect to the name's addresses for this long after their
    /// TTL has expired. At most 86400.
    #[serde(
        default = "default_dns_grace_seconds",
        skip_serializing_if = "is_default_dns_grace_seconds"
    )]
    pub(crate) dns_grace_seconds: u32,
    /// The port at the node's addresses where authorised clients read kubelet's pages. 0 turns it off.
    #[serde(
        default = "default_kubelet_port",
        skip_serializing_if = "is_default_kubelet_port"
    )]
    pub(crate) kubelet_port: u16,
    /// The directory whose files authorised clients read below `/logs/`. An empty path turns that off.
    #[serde(
        default = "default_node_logs_dir",
        skip_serializing_if = "is_default_node_logs_dir"
    )]
    pub(crate) node_logs_dir: PathBuf,
    /// Balancers outside the cluster that send packets for VIPs to this node in IP in IP or GUE.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tunnel_sources: Vec<IpNetwork>,
    /// Limits on tracked flows.
    #[serde(default, skip_serializing_if = "Flows::is_default")]
    pub(crate) flows: Flows,
    /// Whether uplinks may run XDP. If false, programs at the TC hook do the same work, and use more CPU time.
    #[serde(default = "default_xdp", skip_serializing_if = "is_default_xdp")]
    pub(crate) xdp: bool,
    /// Whether the node counts its pods' traffic, and keeps the counts for one day for `netctl flow history`.
    #[serde(
        default = "default_flow_history",
        skip_serializing_if = "is_default_flow_history"
    )]
    pub(crate) flow_history: bool,
    /// How the node pulls images, and when it deletes unused images.
    #[serde(default, skip_serializing_if = "Settings::is_default")]
    pub(crate) images: Settings,
    /// Labels that the agent puts on its Node at every start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    /// How the node runs its pods.
    #[serde(
        default,
        skip_serializing_if = "fairlead_runtime::Settings::is_default"
    )]
    pub(crate) pods: fairlead_runtime::Settings,
    /// A CRI runtime. `NAME` is the handler of the RuntimeClass that selects it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) runtimes: BTreeMap<String, fairlead_runtime::RuntimeSettings>,
}

fn is_default_xdp(xdp: &bool) -> bool {
    *xdp == default_xdp()
}

pub(crate) fn default_flow_history() -> bool {
    true
}

fn is_default_flow_history(is_on: &bool) -> bool {
    *is_on == default_flow_history()
}

/// Java keeps an address for 30 s, whatever its TTL is, and many proxies keep it for a minute.
pub(crate) fn default_dns_grace_seconds() -> u32 {
    120
}

fn is_default_dns_grace_seconds(seconds: &u32) -> bool {
    *seconds == default_dns_grace_seconds()
}

pub(crate) fn default_kubelet_port() -> u16 {
    10_250
}

fn is_default_kubelet_port(port: &u16) -> bool {
    *port == default_kubelet_port()
}

pub(crate) fn default_node_logs_dir() -> PathBuf {
    PathBuf::from("/var/log")
}

fn is_default_node_logs_dir(dir: &Path) -> bool {
    dir == default_node_logs_dir()
}

/// Checks a table of the DNS. The error names the key within it.
fn check_names<T>(table: &BTreeMap<String, Vec<T>>) -> Result<(), String> {
    for (name, addresses) in table {
        let before_cluster = name.strip_suffix(cluster_dns::DOMAIN);
        let why = if before_cluster.is_some_and(|rest| rest.is_empty() || rest.ends_with('.')) {
            Some("names of the cluster come from Services: create one instead".to_owned())
        } else if addresses.is_empty() {
            Some("give at least one address".to_owned())
        } else {
            let mut labels = name.split('.');
            names::dns_1123_subdomain(name).or_else(|| labels.find_map(names::dns_1123_label))
        };
        if let Some(why) = why {
            return Err(format!("{name:?}: {why}"));
        }
    }
    Ok(())
}

/// Checks an external address against the node's `own` ones.
pub(crate) fn check_external(external: IpAddr, own: &[IpAddr]) -> Result<(), String> {
    if external.is_unspecified() || external.is_loopback() || external.is_multicast() {
        Err(format!("{external} cannot be a machine's address"))
    } else if own.iter().all(|own| own.is_ipv4() != external.is_ipv4()) {
        Err(format!(
            "the node has no address of the family of {external}"
        ))
    } else {
        Ok(())
    }
}

fn resolv_conf() -> PathBuf {
    PathBuf::from(RESOLV_CONF)
}

impl Config {
    /// The node's own addresses, the one it is reached at first.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [Some(self.address), self.other_address]
            .into_iter()
            .flatten()
    }

    /// Replaces each of the node's addresses that is gone by its successor.
    pub(crate) async fn follow_addresses(
        &mut self,
        layout: &Layout,
    ) -> anyhow::Result<OwnAddresses> {
        let found = OwnAddresses::find(&layout.state(), self.addresses().collect()).await;
        let found = found.context("cannot read the machine's addresses")?;
        self.address = found.current(self.address);
        self.other_address = self.other_address.map(|other| found.current(other));
        Ok(found)
    }

    /// What the dataplane needs of it.
    pub(crate) fn dataplane(&self, layout: &Layout) -> fairlead_dataplane::Config {
        fairlead_dataplane::Config {
            node_name: self.node_name.clone(),
            address: self.address,
            other_address: self.other_address,
            uplinks: self.uplinks.clone(),
            ignored_interfaces: self.ignored_interfaces.clone(),
            bpffs: self.bpffs.clone(),
            cgroup: self.cgroup.clone(),
            tc: Tc::of_kernel(),
            xdp: self.xdp,
            state_dir: layout.state(),
            capacities: self.flows.capacities(Capacities {
                has_history: self.flow_history,
                ..default_capacities()
            }),
            flow_limits: self.flows.limits(),
            tunnel_sources: self.tunnel_sources.clone(),
            shared_addresses: Vec::new(),
        }
    }

    /// What the pods need of it.
    pub(crate) fn pods(&self, layout: &Layout) -> fairlead_pods::Config {
        fairlead_pods::Config {
            node_name: self.node_name.clone(),
            node_ips: self.addresses().collect(),
            data_dir: layout.root().to_owned(),
            run_dir: self.run_dir.clone(),
            log_dir: self.log_dir.clone(),
            cgroup_prefix: self.cgroup_prefix.clone(),
            cgroup_v2: self.cgroup.clone(),
            settings: self.pods.clone(),
            runtimes: self.runtimes.clone(),
            resolv_conf: self.resolv_conf.clone(),
            images: self.images(layout),
            shim_command: fairlead_pods::Config::default_shim_command(),
        }
    }

    /// The table `[images]`, completed with the environment's proxies and the node's certificate.
    pub(crate) fn images(&self, layout: &Layout) -> Settings {
        Settings {
            proxies: Proxies::from_environment(),
            node_certificate: Some(NodeCertificate {
                certificate: layout.certificate(),
                key: layout.key(),
                authority: layout.authority(),
            }),
            ..self.images.clone()
        }
    }

    /// What the DNS needs of it.
    pub(crate) fn dns(&self, layout: &Layout) -> fairlead_dns::Config {
        let listen = self.addresses().map(|address| Listen {
            vpc: VpcId::default().0,
            address: SocketAddr::new(address, cluster_dns::NODE_PORT),
        });
        fairlead_dns::Config {
            socket: self.run_dir.join("dns.sock"),
            state: layout.state().join("dns.bin"),
            listen: listen.collect(),
            node: self.addresses().collect(),
            upstreams: self.dns_upstreams.clone(),
            stub_domains: self.dns_stub_domains.clone(),
            hosts: self.dns_hosts.clone(),
            names_map: self.dataplane(layout).names_map(),
            grace_seconds: self.dns_grace_seconds,
            resolv_conf: self.resolv_conf.clone(),
        }
    }

    /// The BGP speaker's socket and settings.
    pub(crate) fn bgp_folder(&self) -> PathBuf {
        self.run_dir.join("bgp")
    }

    /// How the proxy is run. Its program lies beside the agent's.
    pub(crate) fn proxy(&self, layout: &Layout) -> anyhow::Result<fairlead_proxy_handle::Config> {
        let agent = std::env::current_exe().context("cannot find the agent's own program")?;
        let addresses = self.addresses();
        let arguments = addresses.flat_map(|address| ["--address".to_owned(), address.to_string()]);
        let mut arguments = Vec::from_iter(arguments.map(OsString::from));
        arguments.extend([
            OsString::from("--legs"),
            connectors::Folder::new(&self.run_dir).sockets().into(),
        ]);
        Ok(fairlead_proxy_handle::Config {
            program: agent.with_file_name("fairlead-proxy"),
            socket: self.run_dir.join("proxy.sock"),
            state: layout.state().join("proxy"),
            logs: self.log_dir.with_file_name("fairlead-proxy"),
            arguments,
        })
    }

    /// How log pipelines are run. The log shipper's program lies beside the proxy's.
    pub(crate) fn log_pipelines(&self, layout: &Layout) -> anyhow::Result<log_pipelines::Config> {
        let proxy = self.proxy(layout)?;
        Ok(log_pipelines::Config {
            program: proxy.program.with_file_name("fairlead-follower"),
            socket: self.run_dir.join("follower.sock"),
            state: layout.state().join("follower"),
            record: layout.state().join("log-sources.json"),
            connectors: self.run_dir.join("log-legs"),
            access_log: proxy.access_log(),
            flow_log: self.flow_export().join(history::EXPORT_FILE),
            pods: self.pods(layout),
        })
    }

    /// The folder from which pipelines read flow records.
    pub(crate) fn flow_export(&self) -> PathBuf {
        self.log_dir.with_file_name(history::EXPORT_FOLDER)
    }
}

/// Where things lie below a node's data directory.
#[derive(Clone)]
pub(crate) struct Layout(PathBuf);

impl Layout {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self(data_dir.to_owned())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.0
    }

    fn config(&self) -> PathBuf {
        self.0.join("agent.toml")
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.0.join("pki/node.pem")
    }

    pub(crate) fn key(&self) -> PathBuf {
        self.0.join("pki/node.key")
    }

    pub(crate) fn authority(&self) -> PathBuf {
        self.0.join("pki/ca.pem")
    }

    /// Where `netctl --socket` finds this agent.
    pub(crate) fn socket(&self) -> PathBuf {
        self.0.join("agent.sock")
    }

    /// The members that a leader named last.
    pub(crate) fn members(&self) -> PathBuf {
        self.0.join("members.toml")
    }

    /// The files of static pods.
    pub(crate) fn manifests(&self) -> PathBuf {
        self.0.join("manifests")
    }

    /// Pod addresses in use, names of the cluster.
    pub(crate) fn state(&self) -> PathBuf {
        self.0.join("state")
    }

    /// Makes the directories, readable by their owner alone, and refuses one that is in use.
    pub(crate) fn create(&self) -> anyhow::Result<()> {
        let config = self.config();
        if config.exists() {
            bail!(
                "{} exists: this host is a node already (for a new certificate, run `fairlead-agent \
                 rejoin`; to start over, run `fairlead-agent cleanup` and remove {})",
                config.display(),
                self.0.display()
            );
        }
        let directories = [self.0.clone(), self.0.join("pki"), self.0.join("images")];
        Ok(fairlead_config::create_private(&directories)?)
    }

    pub(crate) fn load_config(&self) -> anyhow::Result<Config> {
        let path = self.config();
        let config: Config = fairlead_config::load(&path)?.with_context(|| {
            format!(
                "{} does not exist: run `fairlead-agent join` first",
                path.display()
            )
        })?;
        for (key, value) in &config.labels {
            if let Some(why) = names::qualified_name(key)
                .into_iter()
                .chain(names::label_value(value))
                .next()
            {
                bail!("{}: labels.{key:?}: {why}", path.display());
            }
        }
        if let Some(external) = config.external_address
            && let Err(why) = check_external(external, &Vec::from_iter(config.addresses()))
        {
            bail!("{}: external_address: {why}", path.display());
        }
        if config.dns_grace_seconds > DNS_GRACE_SECONDS_MAX {
            bail!(
                "{}: dns_grace_seconds: must be at most {DNS_GRACE_SECONDS_MAX}",
                path.display()
            );
        }
        for (table, checked) in [
            ("dns_stub_domains", check_names(&config.dns_stub_domains)),
            ("dns_hosts", check_names(&config.dns_hosts)),
        ] {
            if let Err(why) = checked {
                bail!("{}: {table}.{why}", path.display());
            }
        }
        Ok(config)
    }

    /// Written last by join: a directory with a configuration is complete.
    pub(crate) fn save_config(&self, config: &Config) -> anyhow::Result<()> {
        Ok(fairlead_config::save(&self.config(), config)?)
    }
}

#[cfg(test)]
mod tests {
    use reference_page::SettingsFile;

    use super::*;

    #[test]
    fn reference_lists_the_keys() {
        let file = SettingsFile {
            title: "agent.toml",
            root: "Config",
            sources: &[
                "node-agent/src/config.rs",
                "node-agent/dataplane/src/settings.rs",
                "lib/images/src/settings.rs",
                "node-agent/runtime/src/settings.rs",
            ],
            defaults: serde_json::json!({
                "resolv_conf": resolv_conf(),
                "dns_grace_seconds": default_dns_grace_seconds(),
                "kubelet_port": default_kubelet_port(),
                "node_logs_dir": default_node_logs_dir(),
                "xdp": default_xdp(),
                "flow_history": default_flow_history(),
                "flows": Flows::default(),
                "images": Settings::default(),
                "pods": fairlead_runtime::Settings::default(),
            }),
        };
        file.check();
    }

    #[test]
    fn new_settings_have_defaults_and_are_checked() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let load = |more: &str| {
            let required = "node_name = 'n'\naddress = '192.0.2.1'\nuplinks = []\ncontrol_endpoints = []\n\
                bpffs = '/b'\ncgroup = '/c'\ncgroup_prefix = 'f'\nrun_dir = '/r'\nlog_dir = '/var/log/pods'\n";
            std::fs::write(layout.config(), format!("{required}{more}")).unwrap();
            layout.load_config().map_err(|error| format!("{error:#}"))
        };
        let config = load("").unwrap();
        assert_eq!(config.kubelet_port, 10_250);
        assert_eq!(
            config.pods(&layout).log_links_dir(),
            Path::new("/var/log/containers")
        );
        load("dns_stub_domains = {'10.in-addr.arpa' = ['192.0.2.53:53']}").unwrap();
        load("external_address = '203.0.113.7'").unwrap();
        for (more, expected) in [
            (
                "external_address = '2001:db8::7'",
                "external_address: the node has no address of the family",
            ),
            (
                "dns_grace_seconds = 86401",
                "dns_grace_seconds: must be at most",
            ),
            (
                "dns_hosts = {'a.cluster.local' = ['192.0.2.7']}",
                "come from Services",
            ),
            (
                "dns_hosts = {'*.example' = ['192.0.2.7']}",
                "dns_hosts.\"*.example\": ",
            ),
            (
                "dns_stub_domains = {corp = []}",
                "dns_stub_domains.\"corp\": give at least",
            ),
        ] {
            let error = load(more).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
