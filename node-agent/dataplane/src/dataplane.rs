//! [`Dataplane`], the agent's handle on the packet path of its node.

mod connectors;
mod firewall;
mod history;
mod inside;
mod partner;
mod paths;
mod pods;
mod sleep;
mod sockets;
mod surroundings;
mod viewer;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use fairlead_dataplane_common::{DropReason, maps};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::desired::inquiry::{self, LocalBackends, ServerCheck};
use fairlead_plan::desired::{Changes, Desired};
use fairlead_plan::encryption::pod_mtu;
use fairlead_plan::local::{FlowLimits, Local};
use fairlead_plan::sweep::Swept;
use fairlead_types::{BackendId, Generation, NodeName, ServiceId};
use futures::future::BoxFuture;
use ipnetwork::IpNetwork;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

pub use self::firewall::HostFirewall;
pub use self::history::Drained;
pub use self::sleep::{Listeners, SleeperTraffic};
use self::viewer::Viewer;
use crate::Error;
use crate::hooks::links::Tc;
use crate::host::cluster_routes::ClusterRoutes;
use crate::host::monitor::Monitor;
use crate::host::sides::Names;
use crate::host::{sources, uplinks};
use crate::kernel::jiffies::Jiffies;
use crate::kernel::netlink::{Framing, Netlink};
use crate::kernel::packet_socket::PacketSocket;
use crate::loader::{Loaded, Location};
use crate::maps::HistoryMaps;
use crate::pod_network::ipam::Subnet;
use crate::pod_network::{self, PodNetwork};
use crate::state::State;
use crate::state::pods::recover_pods;
use crate::state::shared::{apply, lock, settle_soon, with_state};
use crate::tasks::announce::Announcer;
use crate::tasks::encryption::{self, EncryptionStatus, Keeper, ReplicationPath};
use crate::tasks::follow::{
    follow_addresses, follow_neighbours, follow_sources, follow_uplinks, keep_up,
};
use crate::tasks::holding::Holding;
use crate::tasks::orphans::Orphans;
use crate::tasks::redirects::follow_redirects;
use crate::tasks::resync::keep_in_sync;
use crate::tasks::source_probing::SourceProbing;
use crate::tasks::sweep::{keep_swept, sweep_once};
use crate::tasks::upkeep::Upkeep;
use crate::tasks::{heartbeat, probing};
use crate::telemetry::observer::Observer;

/// The configuration of a node's dataplane.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node_name: NodeName,
    /// The node's address on an uplink. Other nodes send encapsulated packets to it.
    pub address: IpAddr,
    /// Its address of the other family, if it has one.
    pub other_address: Option<IpAddr>,
    /// See [`Local::shared_addresses`].
    pub shared_addresses: Vec<IpAddr>,
    /// Interfaces that lead to other nodes and to clients, the one with `address` first.
    pub uplinks: Vec<String>,
    /// Other interfaces that get no programs although they have an address. A final `*` matches any ending.
    pub ignored_interfaces: Vec<String>,
    /// The node's own directory on a bpffs. The agent mounts a bpffs if necessary.
    pub bpffs: PathBuf,
    /// The cgroup v2 directory of the node's processes and pods. The programs translate service
    /// addresses for its sockets.
    pub cgroup: PathBuf,
    /// How programs are attached to TC's hooks.
    pub tc: Tc,
    /// Whether uplinks may run XDP. Without XDP, TC does all the work.
    pub xdp: bool,
    /// The directory that holds the record of pod addresses.
    pub state_dir: PathBuf,
    /// The capacities of the maps that are not pinned yet.
    pub capacities: Capacities,
    /// The limits on flow tracking.
    pub flow_limits: FlowLimits,
    /// The hosts, besides nodes, that may send packets for VIPs in IP in IP or GUE.
    pub tunnel_sources: Vec<IpNetwork>,
}

impl Config {
    /// The pin of the map into which the node's DNS writes the addresses of names in egress rules.
    pub fn names_map(&self) -> PathBuf {
        self.location().map_pins().join(maps::POLICY_NAMES)
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [Some(self.address), self.other_address]
            .into_iter()
            .flatten()
    }

    fn ipv4_address(&self) -> Option<Ipv4Addr> {
        self.addresses().find_map(|address| match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        })
    }

    fn names(&self) -> Names {
        Names {
            uplinks: self.uplinks.clone(),
            ignored: self.ignored_interfaces.clone(),
        }
    }

    fn cluster_routes(&self, netlink: &Netlink) -> ClusterRoutes {
        ClusterRoutes {
            netlink: netlink.clone(),
            uplink: self.uplinks.first().cloned().unwrap_or_default(),
            own: self.addresses().collect(),
        }
    }

    /// The pin directory and hooks for the current schema version.
    fn location(&self) -> Location {
        Location {
            bpffs: self.bpffs.clone(),
            uplinks: self.uplinks.clone(),
            cgroup: self.cgroup.clone(),
            tc: self.tc,
            xdp: self.xdp,
            capacities: self.capacities,
            version: maps::SCHEMA_VERSION,
        }
    }
}

/// The result of [`Dataplane::apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The generation that the maps now hold.
    pub generation: Generation,
    /// The number of map changes; 0 if the maps already held the state.
    pub actions: usize,
}

/// The packet path of a node. Dropping it leaves programs and maps in the kernel, so forwarding
/// continues. The next [`Dataplane::open`] adopts them.
pub struct Dataplane {
    config: Config,
    state: Arc<Mutex<State>>,
    pods: Arc<PodNetwork>,
    /// The subnets of tenants' pods, by uid.
    subnets: Mutex<HashMap<String, Subnet>>,
    /// One pod is connected or disconnected at a time.
    pod_changes: Arc<tokio::sync::Mutex<()>>,
    upkeep: JoinHandle<()>,
    cluster_routes: ClusterRoutes,
    trouble: watch::Receiver<Option<String>>,
    nodes: watch::Sender<Arc<BTreeSet<IpAddr>>>,
    neighbours: JoinHandle<()>,
    probing: JoinHandle<()>,
    /// Wakes the probing task when there may be a new node to probe.
    to_probe: Arc<Notify>,
    source_probing: SourceProbing,
    encryption: JoinHandle<()>,
    /// Wakes the encryption task when the phase or a node has changed.
    to_encrypt: Arc<Notify>,
    encryption_status: watch::Receiver<EncryptionStatus>,
    replication: Arc<ReplicationPath>,
    uplinks: JoinHandle<()>,
    addresses: JoinHandle<()>,
    sources: JoinHandle<()>,
    heartbeat: JoinHandle<()>,
    announcer: Arc<Announcer>,
    in_force: watch::Sender<Generation>,
    unhealthy: watch::Sender<BTreeSet<BackendId>>,
    maps_bytes: watch::Receiver<u64>,
    redirects: JoinHandle<()>,
    resync: JoinHandle<()>,
    sweep: JoinHandle<()>,
    jiffies: Arc<Jiffies>,
    viewer: Viewer,
    _orphans: Orphans,
    holding: Holding,
    observer: Observer,
    /// `None` if flow history is off.
    history: Option<Mutex<HistoryMaps>>,
}

impl fmt::Debug for Dataplane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dataplane")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Drop for Dataplane {
    fn drop(&mut self) {
        self.upkeep.abort();
        self.neighbours.abort();
        self.probing.abort();
        self.encryption.abort();
        self.uplinks.abort();
        self.addresses.abort();
        self.sources.abort();
        self.heartbeat.abort();
        self.redirects.abort();
        self.resync.abort();
        self.sweep.abort();
    }
}

impl Dataplane {
    /// Loads the programs, adopts any pinned maps, and attaches the programs to the uplinks and the
    /// cgroup. Then reconciles the pods' links, address record and map entries. Services, nodes and
    /// routes in the maps stay unchanged until a state is applied.
    ///
    /// If programs of another schema version are attached, they keep serving until a full state has
    /// been applied.
    pub fn open(config: Config) -> BoxFuture<'static, Result<Self, Error>> {
        let location = config.location();
        Box::pin(Self::open_at(config, location))
    }

    async fn open_at(config: Config, mut location: Location) -> Result<Self, Error> {
        std::fs::create_dir_all(&config.state_dir).map_err(|source| Error::Directory {
            path: config.state_dir.clone(),
            source,
        })?;
        let netlink = Netlink::open().map_err(Error::Socket)?;
        // Subscribe before configuring anything, so that no later removal is missed.
        let monitor = Monitor::open().map_err(Error::Socket)?;
        let routes = Monitor::open().map_err(Error::Socket)?;
        let (uplink, mtu) = inspect_uplinks(&netlink, &config.uplinks).await?;
        for link in netlink.links().await? {
            // Such an uplink gets a side's programs.
            if link.framing == Framing::Bare {
                location.uplinks.retain(|name| *name != link.name);
            }
        }
        let loaded = Loaded::open(&location)?;
        let maps_bytes = loaded.bytes();
        let history = loaded.history()?.map(Mutex::new);
        let addresses = (config.address, config.other_address);
        let local = Local {
            shared_addresses: config.shared_addresses.clone(),
            sources: sources::read(&netlink, config.ipv4_address(), &config.names()).await?,
            flow_limits: config.flow_limits,
            tunnel_sources: config.tunnel_sources.clone(),
            has_one_uplink: config.uplinks.len() == 1,
            uplink_names: config.uplinks.clone(),
            tunnels: encryption::adopt(&netlink).await?,
            ..Local::new(addresses, Vec::new(), uplink, mtu)
        };
        let mut state = State::read(loaded, local)?;
        let pod_mtu = pod_mtu(mtu, config.address, state.has_encryption());
        let addresses = config.addresses().collect();
        let pods = PodNetwork::open(netlink.clone(), addresses, pod_mtu, &config.state_dir)?;
        state.local.pod_ranges = pods.ranges();
        state.refresh_local()?;
        let known_uplinks = uplinks::read(&netlink, &config.names()).await?;
        state.set_uplinks(&known_uplinks)?;
        state.set_addresses(netlink.addresses().await?)?;
        recover_pods(&pods, &mut state).await?;
        let pods = Arc::new(pods);

        let known = state
            .observed
            .nodes
            .values()
            .map(|node| node.address.into())
            .collect();
        let (nodes, wanted) = watch::channel(Arc::new(known));
        let state = Arc::new(Mutex::new(state));
        let socket = PacketSocket::open().map_err(Error::Socket)?;
        let announcer = Arc::new(Announcer::start(
            socket,
            netlink.clone(),
            Arc::clone(&state),
        ));
        announcer.set_uplinks(known_uplinks.entries);
        let names = config.names();
        let (announcing, written) = (Arc::clone(&announcer), Arc::clone(&state));
        let uplinks = tokio::spawn(follow_uplinks(netlink.clone(), names, written, announcing));
        let pod_changes = Arc::new(tokio::sync::Mutex::new(()));
        let (told, trouble) = watch::channel(None);
        let cluster_routes = config.cluster_routes(&netlink);
        let upkeep = Upkeep {
            cluster_routes: cluster_routes.clone(),
            netlink: netlink.clone(),
            pods: Arc::clone(&pods),
            state: Arc::clone(&state),
            pod_changes: Arc::clone(&pod_changes),
            announcer: Arc::clone(&announcer),
            addresses: config.addresses().collect(),
            uplinks: config.uplinks.clone(),
            trouble: told,
        };
        let upkeep = tokio::spawn(keep_up(upkeep, monitor));
        let (status, encryption_status) = watch::channel(EncryptionStatus::default());
        let replication = Arc::<ReplicationPath>::default();
        let keeper = Keeper {
            netlink: netlink.clone(),
            state: Arc::clone(&state),
            pods: Arc::clone(&pods),
            pod_changes: Arc::clone(&pod_changes),
            underlay: (config.address, mtu),
            uplinks: config.uplinks.clone(),
            replication: Arc::clone(&replication),
            status,
            unanswered_since: None,
        };
        let to_encrypt = Arc::clone(&replication.changed);
        let encryption = tokio::spawn(keeper.keep(Arc::clone(&to_encrypt)));
        let addresses = follow_addresses(netlink.clone(), Arc::clone(&state));
        let addresses = tokio::spawn(addresses);
        let (own, names) = (config.ipv4_address(), config.names());
        let sources = follow_sources(netlink.clone(), routes, own, names, Arc::clone(&state));
        let sources = tokio::spawn(sources);
        let heartbeat = tokio::spawn(heartbeat::keep(netlink.clone(), Arc::clone(&state)));
        let to_probe = Arc::new(Notify::new());
        let found = follow_neighbours(netlink, wanted, Arc::clone(&state), Arc::clone(&to_probe));
        let neighbours = tokio::spawn(found);
        let socket = PacketSocket::open().map_err(Error::Socket)?;
        let probing = probing::keep_proving(Arc::clone(&state), socket, Arc::clone(&to_probe));
        let probing = tokio::spawn(probing);
        let source_probing = SourceProbing::start(Arc::clone(&state), Arc::clone(&to_probe))?;
        let redirects = tokio::spawn(follow_redirects(Arc::clone(&pods), Arc::clone(&state)));
        let resync = tokio::spawn(keep_in_sync(Arc::clone(&state)));
        let jiffies = Arc::new(Jiffies::open().map_err(Error::Clock)?);
        let sweep = tokio::spawn(keep_swept(Arc::clone(&state), Arc::clone(&jiffies)));
        let orphans = Orphans::end(Arc::clone(&state));
        let in_force = watch::Sender::new(Generation::default());
        let holding = Holding::start(Arc::clone(&state), in_force.subscribe());
        let observer = Observer::new(lock(&state).loaded.take_observing()?);
        let viewer = Viewer::open(location.pins(), &state)?;
        Ok(Self {
            config,
            state,
            pods,
            subnets: Mutex::default(),
            pod_changes,
            upkeep,
            cluster_routes,
            trouble,
            nodes,
            neighbours,
            probing,
            to_probe,
            source_probing,
            encryption,
            to_encrypt,
            encryption_status,
            replication,
            uplinks,
            addresses,
            sources,
            heartbeat,
            announcer,
            in_force,
            unhealthy: watch::Sender::default(),
            maps_bytes,
            redirects,
            resync,
            sweep,
            jiffies,
            viewer,
            _orphans: orphans,
            holding,
            observer,
            history,
        })
    }

    /// Writes the desired state of `generation` to the maps. `changes` is either a full state or
    /// the difference from the last one applied.
    ///
    /// A state that is older than the current one is refused as a whole. So is one that is too large or
    /// has an invalid object, unless [`Changes::may_reject`]. The current generation may be applied again.
    pub async fn apply(
        &self,
        changes: Arc<Changes>,
        generation: Generation,
    ) -> Result<Applied, Error> {
        let concerns_nodes =
            changes.is_whole || !changes.nodes.is_empty() || !changes.services.is_empty();
        let has_parameters = changes.parameters.is_some();
        let concerns_keys = has_parameters || !changes.nodes.is_empty();
        let own = self.config.node_name.clone();
        let actions = apply(Arc::clone(&self.state), changes, own, generation).await?;
        if concerns_nodes {
            self.follow_nodes();
        }
        if concerns_keys {
            self.to_encrypt.notify_one();
        }
        if has_parameters {
            let ranges = self.desired().cluster_ranges;
            self.cluster_routes.follow(&ranges).await;
        }
        self.announcer.set_vips(&self.state());
        settle_soon(&self.state);
        self.in_force.send_replace(generation);
        if actions > 0 {
            tracing::debug!(%generation, actions, "dataplane state applied");
        }
        Ok(Applied {
            generation,
            actions,
        })
    }

    /// Why objects are left out of the applied state, one message for each.
    pub fn rejected(&self) -> Vec<String> {
        self.state().rejected()
    }

    /// The number of pods' outbound packets dropped because no masquerade port was free.
    pub fn without_source_port(&self) -> Result<u64, Error> {
        let reason = DropReason::SnatExhausted as u32;
        let stats = self.state().loaded.tables.stats_of_drops(reason)?;
        Ok(stats.packets)
    }

    /// Subscribes to this node's part in the encryption between nodes.
    pub fn encryption(&self) -> watch::Receiver<EncryptionStatus> {
        self.encryption_status.clone()
    }

    /// The way by which this node's volumes reach their other copies.
    pub fn replication_path(&self) -> Arc<ReplicationPath> {
        Arc::clone(&self.replication)
    }

    /// Subscribes to the generation of the applied state.
    pub fn in_force(&self) -> watch::Receiver<Generation> {
        self.in_force.subscribe()
    }

    /// The state that the maps hold. `None` until this agent has applied one. The call may block.
    pub fn applied(&self) -> Option<Desired> {
        self.state().desired.clone()
    }

    /// Whether the maps hold a service as lacking its quorum. The call may block.
    pub fn is_below_quorum(&self, service: ServiceId) -> bool {
        self.state().is_below_quorum(service)
    }

    /// The backends that count as removed, because they have drained or are unhealthy. The call may block.
    pub fn lapsed(&self) -> BTreeSet<BackendId> {
        self.state().lapsed()
    }

    /// Subscribes to the ends of drain times, which add to [`Self::lapsed`]. The call may block.
    pub fn drain_ends(&self) -> watch::Receiver<()> {
        self.state().drain_ends.subscribe()
    }

    /// Subscribes to the real servers that [fail their checks](Self::set_unhealthy).
    pub fn unhealthy(&self) -> watch::Receiver<BTreeSet<BackendId>> {
        self.unhealthy.subscribe()
    }

    /// Subscribes to the memory that the maps take while they are empty. It rises when they grow.
    pub fn maps_bytes(&self) -> watch::Receiver<u64> {
        self.maps_bytes.clone()
    }

    /// The health checks that the current state requires for real servers.
    pub fn server_checks(&self) -> Vec<ServerCheck> {
        inquiry::server_checks(&self.desired())
    }

    /// The current state's health-check ports, each with the local backends to report there.
    pub fn local_backends(&self) -> BTreeMap<u16, LocalBackends> {
        inquiry::local_backends(&self.desired())
    }

    /// Sets whether the agent is connected to the control plane. Without a session, the assignment
    /// of VIPs may be stale, so the node gives up any VIP that another host announces.
    pub fn set_in_session(&self, is_in_session: bool) {
        self.announcer.set_in_session(is_in_session);
    }

    /// How often the node has given up VIPs. After that, only a whole state brings them back.
    pub fn withdrawals(&self) -> u64 {
        self.announcer.withdrawals()
    }

    /// Removes the map entries of earlier states, and waits until they are gone. This also happens
    /// automatically soon after each [`Self::apply`].
    pub async fn settle(&self) -> Result<(), Error> {
        self.with_state(|state| {
            state.settle()?;
            state.rest()?;
            state.settle()
        })
        .await
    }

    /// Rereads the maps and repairs any difference from the desired state. Returns the number of
    /// changes. Also runs periodically.
    pub async fn resync(&self) -> Result<usize, Error> {
        self.with_state(State::resync).await
    }

    /// Removes expired flow entries, and advances slot states and drains. Also runs every few
    /// seconds.
    pub async fn sweep(&self) -> Result<Swept, Error> {
        sweep_once(Arc::clone(&self.state), Arc::clone(&self.jiffies)).await
    }

    /// Each backend's connection count on this node, as of the last sweep. Covers only services
    /// whose scheduler counts connections, and omits backends with none.
    pub fn loads(&self) -> HashMap<BackendId, u32> {
        self.state().connections().clone()
    }

    /// The number of nodes that the maps hold.
    pub fn node_count(&self) -> usize {
        self.state().observed.node_ids.len()
    }

    /// Gives the schedulers each backend's connection count on other nodes. Backends missing from
    /// `loads` keep their previous count.
    pub async fn set_loads_elsewhere(&self, loads: Vec<(BackendId, u32)>) -> Result<(), Error> {
        self.with_state(move |state| state.set_loads_elsewhere(loads))
            .await
    }

    /// Replaces the set of unhealthy real servers. A server in the set is left out of its service's
    /// table and loses its connections.
    pub async fn set_unhealthy(&self, backends: BTreeSet<BackendId>) -> Result<(), Error> {
        let set = backends.clone();
        let outcome = self.with_state(move |state| state.set_unhealthy(set)).await;
        // Subscribers read the quorums, so the maps come first.
        if *self.unhealthy.borrow() != backends {
            self.unhealthy.send_replace(backends);
        }
        outcome?;
        settle_soon(&self.state);
        Ok(())
    }

    /// The generation that the maps hold, which survives restarts. 0 if none was ever applied.
    pub fn generation(&self) -> Generation {
        self.state().observed.generation
    }

    /// Uninstalls the dataplane: detaches every program and removes the node's pins, links, routes
    /// and records. The pods' processes must have exited.
    pub async fn destroy(config: &Config) -> Result<(), Error> {
        Loaded::remove(&config.location())?;
        let netlink = Netlink::open().map_err(Error::Socket)?;
        encryption::remove_all(&netlink).await?;
        let routes = config.cluster_routes(&netlink);
        routes.follow(&BTreeSet::new()).await;
        Ok(pod_network::remove_all(&netlink, &config.state_dir).await?)
    }

    /// A cheap snapshot of the current state, to be read without the lock.
    fn desired(&self) -> Desired {
        self.applied().unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(crate) async fn with_state<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        with_state(Arc::clone(&self.state), work).await
    }

    /// Starts resolving the next hops to the current state's nodes and real servers.
    fn follow_nodes(&self) {
        let desired = self.desired();
        let servers = desired.servers.keys().copied();
        let nodes = desired.other_nodes().map(|node| node.address);
        let addresses: BTreeSet<IpAddr> = nodes.chain(servers).collect();
        self.state().retain_paths(&addresses);
        self.nodes.send_if_modified(|known| {
            let changed = **known != addresses;
            *known = Arc::new(addresses);
            changed
        });
        self.to_probe.notify_one();
    }
}

/// The first uplink's index, and the smallest MTU of all.
async fn inspect_uplinks(netlink: &Netlink, names: &[String]) -> Result<(u32, u32), Error> {
    let mut links = Vec::with_capacity(names.len());
    for name in names {
        let link = netlink.link(name).await?;
        links.push(link.ok_or_else(|| Error::NoUplink { name: name.clone() })?);
    }
    let mtu = links.iter().map(|link| link.mtu).min();
    match (links.first(), mtu) {
        (Some(first), Some(mtu)) => Ok((first.index, mtu)),
        _ => Err(Error::NoUplinks),
    }
}

#[cfg(test)]
mod tests;
