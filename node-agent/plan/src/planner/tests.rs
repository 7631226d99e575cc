//! Runs plans against a model of the maps that the programs read: banks, table slots and backend
//! slots. After every action, a packet must see the old state or the new one, never a mix.

mod affinity;
mod backends;
mod close;
mod frontends;
mod full;
mod guards;
mod histories;
mod local_policy;
mod nodes;
mod quic;
mod real_servers;
mod services;
mod slow_start;
mod states;

use std::net::IpAddr;

use fairlead_dataplane_common::{
    Address, BACKEND_ACTIVE, BACKEND_DRAINING, BACKEND_SILENT, BackendEntry, FORMERS_PER_SLOT,
    FRONTEND_ANNOUNCED, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FRONTEND_USED, LUT_EMPTY,
    NODE_LOCAL, NODE_RESOLVED, NodeEntry, SERVICE_DR,
};
use fairlead_proto_node::{self as proto, BackendState, DataplaneState};

use super::*;
use crate::desired::Changes;
use crate::entries::Prefix;
use crate::examples::{backend, own, service, state};
use crate::local::NodePath;
use crate::observed::Content;
use crate::tables::moving;

/// The model: the observed state and the LUT's elements.
#[derive(Default)]
struct Maps {
    observed: Observed,
    lut: HashMap<u32, u32>,
}

impl Maps {
    fn execute(&mut self, action: &Action) {
        if let Action::WriteTable {
            range, elements, ..
        } = action
        {
            assert_eq!(range.len as usize, elements.len());
            self.lut
                .extend((range.offset..).zip(elements.iter().copied()));
        }
        self.observed.record(action);
    }

    /// Follows the programs' lookups for a frontend. Returns the address and node id of each
    /// reachable backend.
    fn reachable(&self, vip: [u8; 4]) -> Result<BTreeSet<(IpAddr, u32)>, String> {
        let bank = self.observed.active();
        let services = self.observed.services(bank);
        let key = FrontendKey::new(0, Address::from(IpAddr::from(vip)), 6, 80_u16.to_be());
        let Some(frontend) = self.observed.frontends(bank).get(&key) else {
            return Ok(BTreeSet::new());
        };
        let service = services
            .get(frontend.service)
            .ok_or(format!("service slot {} is free", frontend.service))?;
        let mut reachable = BTreeSet::new();
        for slot in service.lut_offset..service.lut_offset + service.lut_length {
            let backend = self
                .lut
                .get(&slot)
                .ok_or(format!("table slot {slot} is unwritten"))?;
            let backend = moving::slot_of(*backend);
            if backend == LUT_EMPTY {
                continue;
            }
            let backend = self
                .observed
                .backends
                .get(backend)
                .ok_or(format!("backend slot {backend} is free"))?;
            let node = match backend.node {
                NODE_LOCAL => 1,
                NODE_ELSEWHERE => 0,
                slot => {
                    let node = self.observed.nodes.get(slot);
                    node.ok_or(format!("node slot {slot} is free"))?.id
                }
            };
            reachable.insert((backend.address.into(), node));
        }
        Ok(reachable)
    }

    fn hello(&self) -> ServiceEntry {
        self.observed.service(ServiceId(1)).unwrap().1
    }

    fn elements(&self, offset: u32, length: u32) -> Vec<u32> {
        (offset..offset + length)
            .map(|index| self.lut[&index])
            .collect()
    }

    fn table(&self, entry: &ServiceEntry) -> Vec<u32> {
        self.elements(entry.lut_offset, entry.lut_length)
    }

    fn local_list(&self, entry: &ServiceEntry) -> Vec<u32> {
        self.elements(entry.lut_offset + entry.lut_length, entry.local_length)
    }

    fn base(&self, entry: &ServiceEntry) -> Vec<u32> {
        self.elements(entry.base_offset(), entry.base_length)
    }

    fn formers(&self, entry: &ServiceEntry) -> Vec<u32> {
        let offset = entry.base_offset() + entry.base_length;
        self.elements(offset, entry.former_length * FORMERS_PER_SLOT)
    }

    fn slot(&self, backend: u32) -> u32 {
        self.observed.backend_ids[&backend]
    }
}

fn count(elements: &[u32], state: u32) -> usize {
    let is_so = |element: &&u32| moving::state_of(**element) == state;
    elements.iter().filter(is_so).count()
}

const HELLO_VIP: [u8; 4] = [198, 18, 100, 1];
const HELLO_CLUSTER: [u8; 4] = [10, 96, 0, 1];
const DNS_CLUSTER: [u8; 4] = [10, 96, 0, 2];

fn local() -> Local {
    let pod_range = "10.244.1.0/24".parse().unwrap();
    let address = [198, 18, 0, 101].into();
    Local::new((address, None), vec![pod_range], 7, 1500)
}

fn desired(state: &DataplaneState) -> Desired {
    let whole = Changes::whole(state.clone());
    Desired::default().advance(&whole, &own()).unwrap().0
}

/// All actions of a plan, followed by those that update the old bank.
fn actions(
    maps: &Maps,
    desired: &Desired,
    scope: &Scope,
    local: &Local,
    generation: u64,
) -> Vec<Action> {
    let generation = Generation(generation);
    let plan_time = PlanTime::default();
    let plan = plan(desired, scope, local, &maps.observed, generation, plan_time).unwrap();
    let mut after = maps.observed.clone();
    let mut actions = plan.enter;
    actions.extend(plan.leave);
    for action in &actions {
        after.record(action);
    }
    actions.extend(after.level());
    actions
}

/// The maps after all windows have ended and all flow entries have expired.
fn at_rest(maps: &Maps, desired: &Desired) -> Maps {
    let mut rested = Maps {
        observed: maps.observed.clone(),
        lut: maps.lut.clone(),
    };
    let tracked: Vec<(ServiceId, &[u32])> = desired
        .services
        .keys()
        .map(|id| (*id, [].as_slice()))
        .collect();
    for now in [100_000, 200_000] {
        let swept = Swept::of(now, &tracked);
        let swept = Some(&swept);
        let plan_time = PlanTime {
            now,
            swept,
            ..PlanTime::default()
        };
        let (scope, generation) = (&Scope::Everything, rested.observed.generation);
        let plan = plan(
            desired,
            scope,
            &local(),
            &rested.observed,
            generation,
            plan_time,
        )
        .unwrap();
        for action in plan.enter.iter().chain(&plan.leave) {
            rested.execute(action);
        }
        for action in rested.observed.level() {
            rested.execute(&action);
        }
    }
    assert!(rested.observed.moving.is_empty());
    rested
}

fn planned(state: &DataplaneState, maps: &Maps, generation: u64) -> Vec<Action> {
    let desired = desired(state);
    actions(maps, &desired, &Scope::Everything, &local(), generation)
}

/// Applies `state`. Checks after each action that all frontends lead to the old backends, or all to
/// the new ones.
fn apply(maps: &mut Maps, state: &DataplaneState, generation: u64) -> Vec<Action> {
    let actions = planned(state, maps, generation);
    execute(maps, &actions);
    actions
}

fn execute(maps: &mut Maps, actions: &[Action]) {
    // Compare only addresses, because a backend's node may change without a bank flip.
    let reachable = |maps: &Maps| {
        [HELLO_VIP, HELLO_CLUSTER, DNS_CLUSTER].map(|vip| {
            let reachable = maps.reachable(vip)?;
            Ok::<BTreeSet<IpAddr>, String>(reachable.into_iter().map(|(at, _)| at).collect())
        })
    };
    let before = reachable(maps);
    let mut after = Maps {
        observed: maps.observed.clone(),
        lut: maps.lut.clone(),
    };
    for action in actions {
        after.execute(action);
    }
    let after = reachable(&after);
    for (step, action) in actions.iter().enumerate() {
        maps.execute(action);
        let now = reachable(maps);
        assert!(
            now.iter().all(Result::is_ok) && (now == before || now == after),
            "after action {step}, {action:?}: {now:?}"
        );
    }
    assert_eq!(maps.observed.level(), [], "both banks are alike");
}

/// The actions that remove one backend from a service that has others.
const BACKEND_LEAVES: [&str; 9] = [
    "write table",
    "write service",
    "write config",
    "set generation",
    "remove backend id",
    "clear backend",
    "fold stats",
    "free table",
    "write service",
];

fn kinds(actions: &[Action]) -> Vec<&'static str> {
    let mut kinds: Vec<&'static str> = actions
        .iter()
        .map(|action| match action {
            Action::WriteNode { entry, .. } if entry.id == 0 => "clear node",
            Action::WriteNode { .. } => "write node",
            Action::SetNodeAddress { .. } => "set node address",
            Action::RemoveNodeAddress { .. } => "remove node address",
            Action::SetNodeId { .. } => "set node id",
            Action::RemoveNodeId { .. } => "remove node id",
            Action::WriteBackend { entry, .. } if entry.id == 0 => "clear backend",
            Action::WriteBackend { .. } => "write backend",
            Action::SetBackendId { .. } => "set backend id",
            Action::RemoveBackendId { .. } => "remove backend id",
            Action::WriteTable { .. } => "write table",
            Action::KeepTable { .. } => "keep table",
            Action::FreeTable { .. } => "free table",
            Action::ResetStats { .. } => "reset stats",
            Action::ForgetDrops { .. } => "forget drops",
            Action::FoldStats { .. } => "fold stats",
            Action::WriteLoad { .. } => "write load",
            Action::AddSourceRange { .. } => "add source range",
            Action::RemoveSourceRange { .. } => "remove source range",
            Action::SetQuicServer { .. } => "set QUIC server",
            Action::RemoveQuicServer { .. } => "remove QUIC server",
            Action::WriteService { entry, .. } if entry.id == 0 => "clear service",
            Action::WriteService { .. } => "write service",
            Action::WriteBucket { .. } => "write bucket",
            Action::SetRoute { .. } => "set route",
            Action::RemoveRoute { .. } => "remove route",
            Action::AddVipPrefix { .. } => "add VIP prefix",
            Action::RemoveVipPrefix { .. } => "remove VIP prefix",
            Action::WriteNextHops { .. } => "write next hops",
            Action::AddRouter { .. } => "add router",
            Action::RemoveRouter { .. } => "remove router",
            Action::SetFloating { .. } => "set floating",
            Action::RemoveFloating { .. } => "remove floating",
            Action::SetVpc { .. } => "set vpc",
            Action::RemoveVpc { .. } => "remove vpc",
            Action::WriteConfig { .. } => "write config",
            Action::WriteGuards { .. } => "write guards",
            Action::FreeGuards => "free guards",
            Action::Policy(_) => "change policies",
            Action::SetGeneration { .. } => "set generation",
        })
        .collect();
    kinds.dedup();
    kinds
}
