//! The desired state of one service port, and its validation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use fairlead_dataplane_common::{FrontendKey, protocol};
use fairlead_proto_node::{self as proto, BackendState, FrontendScope, Protocol};
use fairlead_types::balancing::{Forwarding, Scheduler, Tracking, Tunnel};
use fairlead_types::floods::Guard;
use fairlead_types::quic;
use fairlead_types::{BackendId, NodeName, VpcId};
use ipnetwork::IpNetwork;

use super::field::{
    Invalid, address, choice_or_default, invalid, network, nonzero, optional_port, port, vpc,
};
use super::thresholds::{Limit, Quorum};
use super::{DEFAULT_NETWORK, FrontendAt, HealthCheck, NodePortAt};
use crate::tables::moving::Seconds;

/// One port of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// "namespace/name", or "namespace/name:port" if the port has a name.
    pub name: String,
    /// IP protocol number.
    pub protocol: u8,
    /// The VPC of its backends. Each frontend names the VPC of its clients.
    pub vpc: VpcId,
    /// The addresses and ports that clients use.
    pub frontends: Vec<Frontend>,
    /// The backends by id.
    pub backends: BTreeMap<BackendId, Backend>,
    /// The method that picks the backend of a new connection.
    pub scheduler: Scheduler,
    /// How its packets reach backends on other nodes.
    pub forwarding: Forwarding,
    /// Whether nat leaves the client's address as the source.
    pub keeps_client_address: bool,
    /// Whether this node is one of its real servers, and has the VIPs.
    pub is_own_server: bool,
    /// The forwarding that `auto` stands for while no source addresses are filtered. `None` if the
    /// service has asked for a certain one.
    pub automatic: Option<Forwarding>,
    /// The encapsulation towards real servers.
    pub tunnel: Tunnel,
    /// Whether every flow is tracked, even if the table alone would determine its backend.
    pub is_always_tracked: bool,
    /// The format of the QUIC connection ids that its datagrams are routed by. It excludes `affinity`.
    pub quic: Option<quic::Format>,
    /// The idle timeouts of tracked flows.
    pub timeouts: Timeouts,
    /// How long session affinity keeps a client on its backend. With `None`, each connection gets a
    /// new pick.
    pub affinity: Option<Duration>,
    /// The prefix lengths, for IPv4 and IPv6, of the networks whose clients share one affinity.
    pub affinity_prefixes: (u8, u8),
    /// The weight that the usable backends need, if any.
    pub quorum: Option<Quorum>,
    /// Whether any backend has a limit of connections.
    pub is_limited: bool,
    /// Whether packets from outside go only to backends on the node that receives them.
    pub external_local: bool,
    /// Whether a node's sockets connect only to backends on that node.
    pub internal_local: bool,
    /// The clients that may use the external frontends. An empty set allows all.
    pub source_ranges: BTreeSet<IpNetwork>,
    /// Its protection against floods from outside.
    pub guard: Guard,
    /// The service's port at every node's addresses.
    pub node_port: Option<u16>,
    /// The port at which a node reports over HTTP whether it has local backends.
    pub health_check_node_port: Option<u16>,
    /// Whether the backends that take new connections are all terminating.
    pub only_terminating: bool,
    /// The health check that this node runs against the real servers.
    pub health_check: Option<HealthCheck>,
    /// How long a draining backend keeps its connections. With `None`, it keeps them until they
    /// end.
    pub drain: Option<Duration>,
    /// Present if its pods may be scaled to zero while they get no traffic.
    pub sleep: Option<proto::Sleep>,
}

/// How long a tracked flow lives after its last packet, by the flow's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// For an established connection.
    pub established: Duration,
    /// For a connection that the client has begun to close.
    pub closing: Duration,
    /// For a flow of datagrams.
    pub datagrams: Duration,
}

impl Timeouts {
    /// For a connection whose client has sent only a SYN. It equals the SYN_RECV timeout of IPVS
    /// and is not configurable.
    pub const OPENING: Duration = Duration::from_secs(60);
}

impl Default for Timeouts {
    /// The defaults of IPVS.
    fn default() -> Self {
        Self {
            established: Duration::from_secs(900),
            closing: Duration::from_secs(120),
            datagrams: Duration::from_secs(300),
        }
    }
}

/// An address and port at which clients reach a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frontend {
    /// A single address or a prefix.
    pub address: IpNetwork,
    /// The port, or the last port of a block.
    pub port: u16,
    /// Whether this is a [block of ports](FrontendKey::at_block).
    pub is_block: bool,
    /// True for a VIP, which accepts packets from outside. False if only clients inside the cluster
    /// can use it.
    pub external: bool,
    /// The VPC of the clients that use this frontend.
    pub vpc: VpcId,
}

/// An address and port that a service forwards to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend {
    /// The address.
    pub address: IpAddr,
    /// The port. A real server with port 0 gets each flow at the port that the client used.
    pub port: u16,
    /// The backend's node; empty for a real server.
    pub node: NodeName,
    /// Its share of new connections, relative to the service's other backends.
    pub weight: u32,
    /// During its slow start, the percentage of `weight` that counts: 1 to 99.
    pub slow_start: Option<u32>,
    /// Whether it is draining, and so gets no new connections.
    pub draining: bool,
    /// Whether it is a sorry server, which gets new connections only below the service's quorum.
    pub is_sorry: bool,
    /// Its limit of connections.
    pub limit: Option<Limit>,
    /// The server id in its QUIC connection ids.
    pub quic_server_id: Option<u64>,
    /// The name shown to users.
    pub name: String,
    /// Topology hints: the zones that should prefer this backend.
    pub for_zones: Vec<String>,
    /// Topology hints: the nodes that should prefer this backend.
    pub for_nodes: Vec<NodeName>,
}

impl Backend {
    /// Whether it is a real server.
    pub fn is_outside(&self) -> bool {
        self.node.as_str().is_empty()
    }
}

impl Service {
    /// Whether any backend is in its slow start.
    pub fn has_slow_start(&self) -> bool {
        let mut backends = self.backends.values();
        self.scheduler.uses_weights() && backends.any(|backend| backend.slow_start.is_some())
    }

    /// Whether the service accepts packets from outside, at a VIP or a node port.
    pub fn is_external(&self) -> bool {
        self.node_port.is_some() || self.frontends.iter().any(|one| one.external)
    }

    /// Whether it sleeps, so that its new connections and datagrams wait on the node.
    pub fn holds(&self) -> bool {
        self.sleep.as_ref().is_some_and(|sleep| sleep.holds)
    }

    /// How long a table slot stays moving. Every live flow sends a packet within this time.
    pub fn window(&self) -> Seconds {
        let timeout = match self.protocol {
            protocol::UDP => self.timeouts.datagrams,
            _ => self.timeouts.established,
        };
        Seconds::try_from(timeout.as_secs()).unwrap_or(Seconds::MAX)
    }

    /// Whether nodes agree on a client's backend by offering its new flows to the past owners of its
    /// slot. That takes a table that hashes, and backends whose nodes see the client's address.
    pub fn shares_affinity(&self) -> bool {
        self.affinity.is_some()
            && !self.scheduler.is_in_turn()
            && !self.scheduler.counts_connections()
            && !self.external_local
            && self.forwarding != Forwarding::Nat
    }

    /// For how long a table keeps a slot's past owners: one [window](Self::window), or until the
    /// affinity of their idle clients has ended.
    pub fn history(&self) -> Seconds {
        let has_pods = || !self.backends.values().all(Backend::is_outside);
        match self.affinity {
            Some(time) if self.shares_affinity() && has_pods() => {
                let time = Seconds::try_from(time.as_secs()).unwrap_or(Seconds::MAX);
                time.max(self.window())
            }
            _ => self.window(),
        }
    }

    /// Whether nodes search all backends for the owner of an unknown connection, because no table
    /// determines it. With a local policy, the owner is on the node that the connection first
    /// reached. A nat connection cannot be recovered, because its nat port is unknown.
    pub fn is_searched(&self) -> bool {
        let is_tracked = self.is_always_tracked
            || self.affinity.is_some()
            || self.scheduler.is_in_turn()
            || self.scheduler.counts_connections();
        (is_tracked || self.external_local)
            && protocol::has_connections(self.protocol)
            && self.forwarding != Forwarding::Nat
    }

    /// Whether the tables name the backends that may own an unknown connection. Each of their nodes then asks
    /// all its own backends.
    pub fn has_second_chances(&self) -> bool {
        protocol::has_connections(self.protocol)
            && self.forwarding != Forwarding::Nat
            && !self.is_searched()
    }

    /// Whether the scheduler or a limit needs the backends' connection counts.
    pub fn counts_connections(&self) -> bool {
        self.scheduler.counts_connections() || self.is_limited
    }

    /// Whether any backend has topology hints.
    pub fn prefers_close(&self) -> bool {
        let mut backends = self.backends.values();
        backends.any(|backend| !backend.for_zones.is_empty() || !backend.for_nodes.is_empty())
    }

    /// The keys of its frontends, without the node port.
    pub(super) fn locations(&self) -> impl Iterator<Item = FrontendAt> {
        self.frontends.iter().map(|at| {
            let block = if at.is_block { FrontendKey::BLOCK } else { 0 };
            (at.vpc, at.address, self.protocol ^ block, at.port)
        })
    }

    /// The service's own VPC and the VPCs of its frontends.
    pub(super) fn networks(&self) -> BTreeSet<VpcId> {
        let clients = self.frontends.iter().map(|frontend| frontend.vpc);
        clients.chain([self.vpc]).collect()
    }

    /// The addresses of its real servers. Empty in a tenant's VPC, where this node cannot reach
    /// real servers.
    pub(super) fn servers(&self) -> BTreeSet<IpAddr> {
        let is_reachable = |backend: &&Backend| self.vpc == DEFAULT_NETWORK && backend.is_outside();
        let outside = self.backends.values().filter(is_reachable);
        outside.map(|backend| backend.address).collect()
    }

    /// The keys of its node port: one per address family of its frontends, or both families if it
    /// has no frontend.
    pub(super) fn node_port_locations(&self) -> impl Iterator<Item = NodePortAt> {
        let has_family = |is_v4| {
            let same = |frontend: &Frontend| frontend.address.is_ipv4() == is_v4;
            self.frontends.is_empty() || self.frontends.iter().any(same)
        };
        let families = [true, false]
            .into_iter()
            .filter(move |is_v4| has_family(*is_v4));
        families.filter_map(|is_v4| Some((is_v4, self.protocol, self.node_port?)))
    }

    pub(super) fn check(at: &str, service: &proto::Service) -> Result<Self, Invalid> {
        let mut checked = Self {
            name: match service.port_name.as_str() {
                "" => format!("{}/{}", service.namespace, service.name),
                port => format!("{}/{}:{port}", service.namespace, service.name),
            },
            protocol: check_protocol(at, service.protocol)?,
            vpc: vpc(at, service.vpc)?,
            frontends: Vec::with_capacity(service.frontends.len()),
            backends: BTreeMap::new(),
            scheduler: choice_or_default(at, "scheduler", &service.scheduler)?,
            forwarding: choice_or_default(at, "forwarding", &service.forwarding)?,
            keeps_client_address: service.keeps_client_address,
            is_own_server: service.is_own_server,
            automatic: None,
            tunnel: choice_or_default(at, "tunnel", &service.tunnel)?,
            is_always_tracked: match choice_or_default(at, "tracking", &service.tracking)? {
                Tracking::Auto => false,
                Tracking::Always => true,
            },
            quic: check_quic(at, service)?,
            timeouts: check_timeouts(service.timeouts.as_ref()),
            affinity: seconds(service.affinity_seconds),
            affinity_prefixes: (
                prefix_length(at, "affinity_prefix_ipv4", service.affinity_prefix_ipv4, 32)?,
                prefix_length(
                    at,
                    "affinity_prefix_ipv6",
                    service.affinity_prefix_ipv6,
                    128,
                )?,
            ),
            quorum: Quorum::of(service),
            is_limited: service.backends.iter().any(|one| one.max_connections > 0),
            external_local: service.external_local,
            internal_local: service.internal_local,
            source_ranges: BTreeSet::new(),
            guard: super::guard::check(at, service.guard.as_ref())?,
            node_port: optional_port(at, "node_port", service.node_port)?,
            health_check_node_port: optional_port(
                at,
                "health_check_node_port",
                service.health_check_node_port,
            )?,
            only_terminating: service.only_terminating,
            health_check: match &service.health_check {
                Some(check) => Some(HealthCheck::check(&format!("{at}.health_check"), check)?),
                None => None,
            },
            drain: seconds(service.drain_seconds),
            sleep: service.sleep.clone(),
        };
        for (index, text) in service.source_ranges.iter().enumerate() {
            let range = network(&format!("{at}.source_ranges[{index}]"), text)?;
            checked.source_ranges.insert(range);
        }
        for (index, frontend) in service.frontends.iter().enumerate() {
            let at = format!("{at}.frontends[{index}]");
            let first = check_frontend(&at, frontend)?;
            let last = optional_port(&at, "last_port", frontend.last_port)?;
            match last {
                None => checked.frontends.push(first),
                Some(last) if last >= first.port && first.external => {
                    checked.frontends.extend(port_range(first, last));
                }
                Some(_) => {
                    let problem = "is below the port, or the frontend is not external";
                    return Err(invalid(&format!("{at}.last_port"), problem));
                }
            }
        }
        for (index, backend) in service.backends.iter().enumerate() {
            let at = format!("{at}.backends[{index}]");
            let id = BackendId(nonzero(&at, "id", backend.id)?);
            let backend = check_backend(&at, backend)?;
            if checked.backends.insert(id, backend).is_some() {
                return Err(invalid(&format!("{at}.id"), format!("{id} is given twice")));
            }
        }
        if checked.protocol == protocol::SCTP {
            checked.leave_out_translations();
        }
        if checked.is_limited && !checked.backends.values().all(Backend::is_outside) {
            let problem = "have a limit of connections, but are not all real servers";
            return Err(invalid(&format!("{at}.backends"), problem));
        }
        // A node that has passed a connection on must remember it, because its own pod may come a moment later.
        checked.is_always_tracked |= checked.sleep.is_some() && checked.external_local;
        let is_automatic = checked.forwarding == Forwarding::Auto;
        if is_automatic && checked.has_server_at_another_port() {
            checked.forwarding = Forwarding::Nat;
        }
        if checked.forwarding == Forwarding::Auto
            && checked.prefers_close()
            && checked.is_external()
        {
            // The local list then holds the close backends for sockets, so dr cannot use it.
            checked.forwarding = Forwarding::Tun;
        }
        checked.automatic = is_automatic.then_some(checked.forwarding);
        Ok(checked)
    }

    /// Removes all that needs another port, which SCTP's checksum does not allow. Clients in the cluster
    /// reach real servers by nat. The control plane tells the user.
    fn leave_out_translations(&mut self) {
        self.node_port = None;
        let is_nat = self.forwarding == Forwarding::Nat;
        let frontends = &self.frontends;
        self.backends.retain(|_, backend| {
            let is_same = |at: &Frontend| !at.is_block && at.port == backend.port;
            !is_nat && !backend.is_outside() && frontends.iter().all(is_same)
        });
    }

    /// Whether a real server's port differs from an external frontend's. Only nat rewrites the port
    /// for a real server.
    fn has_server_at_another_port(&self) -> bool {
        let mut servers = self
            .backends
            .values()
            .filter(|one| one.is_outside() && one.port != 0);
        servers.any(|server| {
            let mut external = self.frontends.iter().filter(|at| at.external);
            external.any(|at| at.is_block || at.port != server.port)
        })
    }
}

/// Splits the ports from `first`'s to `last` into whole blocks and single ports.
fn port_range(first: Frontend, last: u16) -> impl Iterator<Item = Frontend> {
    const LOW_BITS: u16 = FrontendKey::BLOCK_PORTS - 1;
    (first.port..=last).filter_map(move |port| {
        let is_block = (port & !LOW_BITS).max(1) >= first.port && port | LOW_BITS <= last;
        (!is_block || port & LOW_BITS == LOW_BITS).then_some(Frontend {
            port,
            is_block,
            ..first
        })
    })
}

/// Validates a prefix length; 0 means all `bits` of an address.
fn prefix_length(at: &str, field: &str, length: u32, bits: u8) -> Result<u8, Invalid> {
    match u8::try_from(length) {
        Ok(0) => Ok(bits),
        Ok(length) if length <= bits => Ok(length),
        Ok(_) | Err(_) => Err(invalid(
            &format!("{at}.{field}"),
            format!("is more than {bits}"),
        )),
    }
}

fn check_protocol(at: &str, number: i32) -> Result<u8, Invalid> {
    match Protocol::try_from(number) {
        Ok(Protocol::Unspecified) | Err(_) => {
            let problem = format!("{number} is no protocol of a service");
            Err(invalid(&format!("{at}.protocol"), problem))
        }
        Ok(known) => Ok(known as u8),
    }
}

fn check_quic(at: &str, service: &proto::Service) -> Result<Option<quic::Format>, Invalid> {
    if service.quic.is_empty() {
        return Ok(None);
    }
    let field = format!("{at}.quic");
    if service.protocol() != Protocol::Udp || service.affinity_seconds > 0 {
        return Err(invalid(&field, "needs UDP without affinity"));
    }
    let format = service.quic.parse::<quic::Format>();
    format.map(Some).map_err(|rule| invalid(&field, rule))
}

fn check_timeouts(timeouts: Option<&proto::Timeouts>) -> Timeouts {
    let defaults = Timeouts::default();
    let timeouts = timeouts.copied().unwrap_or_default();
    Timeouts {
        established: seconds(timeouts.established_seconds).unwrap_or(defaults.established),
        closing: seconds(timeouts.fin_seconds).unwrap_or(defaults.closing),
        datagrams: seconds(timeouts.udp_seconds).unwrap_or(defaults.datagrams),
    }
}

/// Converts an optional duration; 0 means none.
fn seconds(value: u32) -> Option<Duration> {
    (value > 0).then(|| Duration::from_secs(value.into()))
}

fn check_frontend(at: &str, frontend: &proto::Frontend) -> Result<Frontend, Invalid> {
    let external = match FrontendScope::try_from(frontend.scope) {
        Ok(FrontendScope::External) => true,
        Ok(FrontendScope::Cluster) => false,
        Ok(FrontendScope::Unspecified) | Err(_) => {
            let problem = format!("{} is no scope", frontend.scope);
            return Err(invalid(&format!("{at}.scope"), problem));
        }
    };
    let first = address(at, &frontend.address)?;
    let address = match frontend.prefix_length {
        0 => first.into(),
        _ if !external => {
            let field = format!("{at}.prefix_length");
            return Err(invalid(&field, "is for external frontends only"));
        }
        length => prefix(at, first, length)?,
    };
    Ok(Frontend {
        address,
        port: port(at, "port", frontend.port)?,
        is_block: false,
        external,
        vpc: vpc(at, frontend.vpc)?,
    })
}

fn prefix(at: &str, first: IpAddr, length: u32) -> Result<IpNetwork, Invalid> {
    let field = || format!("{at}.prefix_length");
    let range = u8::try_from(length)
        .ok()
        .and_then(|length| IpNetwork::new(first, length).ok())
        .ok_or_else(|| invalid(&field(), format!("{length} is more than {first} has bits")))?;
    if range.network() != first {
        return Err(invalid(&field(), format!("{range} has host bits set")));
    }
    Ok(range)
}

fn check_backend(at: &str, backend: &proto::Backend) -> Result<Backend, Invalid> {
    let draining = match BackendState::try_from(backend.state) {
        Ok(BackendState::Active) => false,
        Ok(BackendState::Draining) => true,
        Ok(BackendState::Unspecified) | Err(_) => {
            let problem = format!("{} is no state of a backend", backend.state);
            return Err(invalid(&format!("{at}.state"), problem));
        }
    };
    Ok(Backend {
        address: address(at, &backend.address)?,
        port: match backend.port {
            0 if backend.node.is_empty() => 0,
            number => port(at, "port", number)?,
        },
        node: NodeName::new(&backend.node),
        weight: backend.weight,
        slow_start: Some(backend.slow_start_percent).filter(|percent| (1..100).contains(percent)),
        draining,
        is_sorry: backend.sorry,
        limit: Limit::of(backend),
        quic_server_id: Some(backend.quic_server_id).filter(|id| *id != 0),
        name: backend.name.clone(),
        for_zones: backend.for_zones.clone(),
        for_nodes: backend.for_nodes.iter().map(NodeName::new).collect(),
    })
}
