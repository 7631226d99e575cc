//! Plans map changes: a pure function from the desired state, the local facts and the observed maps
//! to an ordered list of actions. It examines only the scope of a change.
//!
//! The order ensures that every packet sees a consistent state, even if the agent dies after any
//! action. A plan *enters* the new state in three steps:
//!
//! 1. It writes the data that the state refers to, before programs use it: nodes, backends, ranges
//!    of the LUT, the inactive bank of services and frontends, routes, VIP prefixes and guards.
//! 2. It flips the bank with one write of `config`, unless services and frontends are unchanged.
//! 3. It writes the generation.
//!
//! The plan *leaves* the old state once every program that read the old bank's number has finished.
//! It removes the entries that only the old state used. The agent then updates the old bank
//! ([`Observed::level`]), so that the next change starts from a copy of the active one.

mod backends;
mod close;
mod frontends;
mod guards;
mod nodes;
mod quic;
mod quorum;
mod routes;
mod services;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use fairlead_dataplane_common::{
    Address, CONFIG_ADDRESSES, CONFIG_NODE_GUARD, CONFIG_NODE_SUBJECT, CONFIG_OWN_SERVER,
    CONFIG_REPLICATION, CONFIG_SERVERS_GATEWAY, CONFIG_SOURCE_RANGES, CONFIG_TRANSLATED,
    CONFIG_VIP_PREFIXES, CONFIG_VPCS, Config, FRONTEND_ADDRESS, FRONTEND_ANNOUNCED, FRONTEND_HERE,
    FRONTEND_TRANSLATED, FrontendEntry, FrontendKey, ServiceEntry, VPC_MASQUERADE, maps,
};
use fairlead_types::{BackendId, Generation, ServiceId, VpcId};

use crate::action::Action;
use crate::desired::{self, DEFAULT_NETWORK, Desired, FrontendAt, NODE_IDENTITY, Scope, Touched};
use crate::entries::{Prefix, range_of, range_of_key};
use crate::left_out::{Full, LeftOut};
use crate::local::Local;
use crate::observed::Observed;
use crate::sweep::Swept;
use crate::tables::moving::Seconds;
use crate::tables::{cuckoo, lut};

/// The node slot of an unreachable backend: one on an unknown node, or a real server in a tenant's
/// VPC. It lies beyond the array, so a lookup fails.
pub const NODE_ELSEWHERE: u32 = maps::NODES_MAX;

/// The actions that bring the maps from one state to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Activates the new state.
    pub enter: Vec<Action>,
    /// Removes the entries that only the old state needed. Execute it once no program reads that
    /// state.
    pub leave: Vec<Action>,
    /// The objects that did not fit the maps. A plan of only the changed objects would never retry them.
    pub left_out: LeftOut,
}

/// The time of a plan, and the knowledge about flows at that time.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlanTime<'a> {
    /// The time on a monotonic clock.
    pub now: Seconds,
    /// The result of the last sweep, if tables are waiting to settle.
    pub swept: Option<&'a Swept>,
    /// Services that saw no packet on this node before their current tables took effect. Their
    /// earlier tables have no connections to preserve.
    pub unused: Option<&'a BTreeSet<ServiceId>>,
}

/// Plans the actions that bring the maps from `observed` to `desired`. The two may differ only
/// within `scope`. If they are equal, the plan is empty.
///
/// # Errors
/// A map is too small, and the state may not be applied [in part](desired::Changes::may_reject).
pub fn plan(
    desired: &Desired,
    scope: &Scope,
    local: &Local,
    observed: &Observed,
    generation: Generation,
    plan_time: PlanTime<'_>,
) -> Result<Plan, Full> {
    let mut planner = Planner {
        desired,
        local,
        observed,
        plan_time,
        plan: Plan::default(),
        node_slots: HashMap::new(),
        server_slots: HashMap::new(),
        free_nodes: Box::new(observed.nodes.free()),
        backend_slots: HashMap::new(),
        shrunk: BTreeSet::new(),
        below_quorum: BTreeSet::new(),
        services: BTreeMap::new(),
        new_source_ranges: 0,
        stale_source_ranges: 0,
        lacks_source_ranges: false,
        translated: desired.translated().collect(),
        lut: observed.lut().clone(),
    };
    if !desired.may_reject() {
        planner.check_capacities()?;
    }
    let everything;
    let touched = match scope {
        Scope::Everything => {
            planner.plan_nodes()?;
            planner.plan_routes()?;
            planner.plan_floating_ips();
            everything = planner.everything();
            &everything
        }
        Scope::Services(touched) => {
            planner.plan_some_routes(&touched.routes)?;
            touched
        }
    };
    planner.plan_networks();
    planner.plan_servers(&touched.servers)?;
    planner.plan_quorums(&touched.services);
    planner.plan_backends(&touched.backends)?;
    planner.plan_quic_servers(&touched.services)?;
    planner.plan_services(&touched.services)?;
    let frontends = planner.plan_frontends(touched)?;
    planner.plan_vip_prefixes(touched);
    if *scope == Scope::Everything {
        planner.plan_strays();
    }
    planner.plan_guards()?;
    let bank = planner.plan_bank(frontends);
    planner.plan_config(bank);

    let mut plan = planner.plan;
    if observed.generation != generation {
        plan.enter.push(Action::SetGeneration { generation });
    }
    Ok(plan)
}

struct Planner<'a> {
    desired: &'a Desired,
    local: &'a Local,
    observed: &'a Observed,
    plan_time: PlanTime<'a>,
    plan: Plan,
    /// Node id → slot, for the nodes that this plan covers.
    node_slots: HashMap<u32, u32>,
    /// Address → slot, for the desired real servers that this plan covers.
    server_slots: HashMap<IpAddr, u32>,
    /// The unassigned slots of `nodes`.
    free_nodes: Box<dyn Iterator<Item = u32> + 'a>,
    /// Backend id → slot, for the desired backends that this plan covers.
    backend_slots: HashMap<BackendId, u32>,
    /// The slots of the services that lose a backend's slot in this plan.
    shrunk: BTreeSet<u32>,
    /// The services of this plan that lack their quorum.
    below_quorum: BTreeSet<ServiceId>,
    /// The changed elements of `services`, by slot.
    services: BTreeMap<u32, ServiceEntry>,
    new_source_ranges: usize,
    stale_source_ranges: usize,
    /// Whether ranges were left out. Their service is restricted even if the map ends up empty.
    lacks_source_ranges: bool,
    /// See [`Desired::translated`].
    translated: BTreeSet<IpAddr>,
    lut: lut::Allocator,
}

impl Planner<'_> {
    /// Records that the plan goes on without `whose` entry. Fails if the state must fit as a whole.
    fn leave_out(&mut self, whose: &str, full: Full) -> Result<(), Full> {
        if !self.desired.may_reject() {
            return Err(full);
        }
        self.plan.left_out.add(full.what, whose);
        Ok(())
    }

    fn check_capacities(&self) -> Result<(), Full> {
        let desired = self.desired;
        // Slot 0 is reserved. It means this node in `nodes`, no backend in `backends`, and a VIP's
        // own entry in `services`.
        let nodes = desired.nodes.len() + desired.servers.len();
        Full::check("nodes and real servers", nodes, maps::NODES_MAX)?;
        Full::check("backends", desired.backends.len(), maps::BACKENDS_MAX - 1)?;
        let services = desired.services.len();
        Full::check("service ports", services, maps::SERVICES_MAX - 1)?;
        let node_ports = desired.node_ports.len();
        let prefixes = desired.vip_prefixes.len();
        let vips = desired.vips.len() + prefixes;
        let further = desired.further_addresses().len();
        let frontends = desired.frontends.len() + vips + node_ports * (1 + further) + further;
        Full::check("frontends", frontends, maps::FRONTENDS_MAX)?;
        Full::check("VIPs that are prefixes", prefixes, maps::VIP_PREFIXES_MAX)?;
        let depth = desired::depth(desired.vip_prefixes.keys());
        let what = "VIPs that are prefixes, each in the one before,";
        Full::check(what, depth, maps::VIP_PREFIXES_NESTED_MAX)?;
        Full::check("networks", desired.networks.len(), maps::VPCS_MAX)
    }

    /// Every key of the desired state and of the maps.
    fn everything(&self) -> Touched {
        let (desired, observed) = (self.desired, self.observed);
        let active = observed.active();
        let services = observed.services(active).values();
        let backends = observed.backend_ids.keys();
        let entries = || observed.frontends(active).iter();
        let is_address = |entry: &&FrontendEntry| {
            let roles = FRONTEND_ADDRESS | FRONTEND_TRANSLATED | FRONTEND_HERE;
            entry.flags & (roles | FRONTEND_ANNOUNCED) != 0
        };
        let frontends = entries()
            .filter(|entry| !is_address(entry))
            .map(|entry| location_of(&entry.key));
        let addresses = entries()
            .filter(is_address)
            .map(|entry| (VpcId(entry.key.vpc), range_of_key(&entry.key)));
        let vips = desired.vips.keys();
        let vips = vips.map(|&(vpc, address)| (vpc, address.into()));
        let translated = self.translated.iter();
        let translated = translated.map(|&address| (DEFAULT_NETWORK, address.into()));
        let further = desired.further_addresses().iter();
        let further = further.chain(&self.local.shared_addresses);
        let further = further.map(|&address| (DEFAULT_NETWORK, address.into()));
        let prefixes = observed.vip_prefixes.iter().map(Prefix::range);
        Touched {
            services: services
                .map(|entry| ServiceId(entry.id))
                .chain(desired.services.keys().copied())
                .chain(
                    observed
                        .quic_servers
                        .keys()
                        .map(|key| ServiceId(key.service)),
                )
                .collect(),
            backends: backends
                .map(|id| BackendId(*id))
                .chain(desired.backends.keys().copied())
                .collect(),
            frontends: frontends.chain(desired.frontends.keys().copied()).collect(),
            node_ports: desired.node_ports.keys().copied().collect(),
            servers: observed
                .servers
                .keys()
                .map(|&address| address.into())
                .chain(desired.servers.keys().copied())
                .collect(),
            addresses: addresses
                .chain(vips)
                .chain(translated)
                .chain(further)
                .chain(prefixes)
                .chain(desired.vip_prefixes.keys().copied())
                .collect(),
            // `plan_routes` has already covered all routes.
            routes: BTreeSet::new(),
        }
    }

    /// Removes stray entries, which only an interrupted plan can leave behind.
    fn plan_strays(&mut self) {
        let observed = self.observed;
        for (slot, entry) in observed.backends.iter() {
            if observed.backend_ids.get(&entry.id) != Some(&slot) {
                self.free_backend(slot, None);
            }
        }
        let services = observed.services(observed.active());
        for (slot, entry) in services.iter() {
            let known = observed.service(ServiceId(entry.id));
            if known.map(|(slot, _)| slot) != Some(slot) {
                self.services.insert(slot, ServiceEntry::default());
            }
        }
        for (&range, table) in &observed.tables {
            if services.get(table.service).map(range_of) != Some(range) {
                self.plan.leave.push(Action::FreeTable { range });
            }
        }
    }

    /// Writes changed services and frontends to the inactive bank. Returns the bank that should be
    /// active afterwards.
    fn plan_bank(&mut self, frontends: Vec<cuckoo::Write>) -> usize {
        let active = self.observed.active();
        if self.services.is_empty() && frontends.is_empty() {
            return active;
        }
        let bank = 1 - active;
        self.plan.enter.extend(self.observed.level());
        let services = std::mem::take(&mut self.services);
        let services = services
            .into_iter()
            .map(|(slot, entry)| Action::WriteService { bank, slot, entry });
        self.plan.enter.extend(services);
        let frontends = frontends
            .into_iter()
            .map(|write| Action::WriteBucket { bank, write });
        self.plan.enter.extend(frontends);
        bank
    }

    fn plan_networks(&mut self) {
        let vpcs = self.vpcs();
        for (&vpc, &flags) in &vpcs {
            if self.observed.vpcs.get(&vpc) != Some(&flags) {
                self.plan.enter.push(Action::SetVpc { vpc, flags });
            }
        }
        let gone = self.observed.vpcs.keys();
        let gone = gone.filter(|vpc| !vpcs.contains_key(vpc));
        let removals = gone.map(|&vpc| Action::RemoveVpc { vpc });
        self.plan.leave.extend(removals);
    }

    /// The flags of every VPC except the default one.
    fn vpcs(&self) -> BTreeMap<u32, u32> {
        let tenants = self.desired.networks.keys();
        let tenants = tenants.filter(|vpc| **vpc != DEFAULT_NETWORK);
        let flags = |vpc: &VpcId| match self.desired.vpcs.get(vpc) {
            Some(vpc) if vpc.masquerade => VPC_MASQUERADE,
            _ => 0,
        };
        tenants.map(|vpc| (vpc.0, flags(vpc))).collect()
    }

    /// Plans both directions of translation for the floating IPs of local pods.
    fn plan_floating_ips(&mut self) {
        let here = |(address, _): &(&IpAddr, _)| self.translated.contains(address);
        let of_pods = self.desired.floating_ips.iter().filter(here);
        let wanted: BTreeMap<(u32, Address), (u32, Address)> = of_pods
            .map(|(outside, pod)| ((0, (*outside).into()), (pod.vpc.0, pod.pod.into())))
            .flat_map(|(outside, pod)| [(outside, pod), (pod, outside)])
            .collect();
        let observed = &self.observed.floating;
        for (&from, &to) in &wanted {
            if observed.get(&from) != Some(&to) {
                self.plan.enter.push(Action::SetFloating { from, to });
            }
        }
        let gone = observed.keys().filter(|from| !wanted.contains_key(from));
        let removals = gone.map(|&from| Action::RemoveFloating { from });
        self.plan.leave.extend(removals);
    }

    fn config_flags(&self) -> u8 {
        let flags = [
            (
                CONFIG_VIP_PREFIXES,
                !self.desired.vip_prefixes.is_empty() || self.desired.port_blocks > 0,
            ),
            (CONFIG_VPCS, !self.vpcs().is_empty()),
            (CONFIG_TRANSLATED, !self.translated.is_empty()),
            (CONFIG_SOURCE_RANGES, self.has_source_ranges()),
            (
                CONFIG_ADDRESSES,
                !self.desired.further_addresses().is_empty(),
            ),
            (
                CONFIG_NODE_SUBJECT,
                self.desired.subjects.contains_key(&NODE_IDENTITY),
            ),
        ];
        let set = flags.iter().filter(|(_, is_set)| *is_set);
        set.fold(self.local.config_flags(), |all, (flag, _)| all | flag)
    }

    /// The flags of `Config::more_flags` that concern real servers.
    fn server_flags(&self) -> u32 {
        let flags = [
            (CONFIG_SERVERS_GATEWAY, &self.desired.keeping_clients),
            (CONFIG_OWN_SERVER, &self.desired.self_served),
        ];
        let set = flags.iter().filter(|(_, services)| !services.is_empty());
        set.fold(0, |all, (flag, _)| all | flag)
    }

    fn plan_config(&mut self, bank: usize) {
        let config = Config {
            seed: self.desired.seed,
            node_id: self.desired.node_id,
            bank: bank as u32,
            vxlan_port_be: self.desired.vxlan_port.to_be(),
            flags: self.config_flags(),
            more_flags: if self.desired.guard.drops() {
                CONFIG_NODE_GUARD
            } else {
                0
            },
            ..self.local.in_config(self.observed.config)
        };
        let config = Config {
            more_flags: config.more_flags
                | crate::encryption::config_flags(self.desired)
                | self.observed.config.more_flags & CONFIG_REPLICATION
                | self.server_flags(),
            ..config
        };
        if config != self.observed.config {
            self.plan.enter.push(Action::WriteConfig { config });
        }
    }
}

/// Converts a frontend's map key to its key in the desired state.
fn location_of(key: &FrontendKey) -> FrontendAt {
    (
        VpcId(key.vpc),
        range_of_key(key),
        key.protocol,
        u16::from_be(key.port_be),
    )
}

#[cfg(test)]
mod tests;
