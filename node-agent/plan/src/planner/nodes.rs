//! Plans `nodes`, which holds the paths to other nodes and to real servers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use fairlead_dataplane_common::{Address, NODE_SERVER, NodeEntry, maps};

use super::{NODE_ELSEWHERE, Planner};
use crate::action::Action;
use crate::desired::Node;
use crate::encryption::tunnel_to;
use crate::left_out::Full;

impl Planner<'_> {
    pub(super) fn plan_nodes(&mut self) -> Result<(), Full> {
        let nodes = self.observed.nodes.iter();
        let held: BTreeMap<u32, u32> = nodes
            .filter(|(_, entry)| entry.flags & NODE_SERVER == 0)
            .map(|(slot, entry)| (entry.id, slot))
            .collect();
        let mut addresses = BTreeMap::new();
        for node in self.desired.other_nodes() {
            let slot = match held.get(&node.id) {
                Some(slot) => *slot,
                None => match self.free_node(node.address)? {
                    Some(slot) => slot,
                    None => continue,
                },
            };
            let before = self.observed.nodes.get(slot);
            let tunnel = tunnel_to(self.desired, &self.local.tunnels, node);
            let entry = self
                .local
                .node_entry_by(node.id, node.address, before, tunnel);
            self.write_node(slot, entry);
            self.node_slots.insert(node.id, slot);
            addresses.insert(Address::from(node.address), slot);
        }
        for (&address, &slot) in &addresses {
            if self.observed.node_addresses.get(&address) != Some(&slot) {
                self.plan
                    .enter
                    .push(Action::SetNodeAddress { address, slot });
            }
        }
        for &address in self.observed.node_addresses.keys() {
            if !addresses.contains_key(&address) {
                self.plan.leave.push(Action::RemoveNodeAddress { address });
            }
        }
        for (&id, &slot) in &self.node_slots {
            if self.observed.node_ids.get(&id) != Some(&slot) {
                self.plan.enter.push(Action::SetNodeId { id, slot });
            }
        }
        for &id in self.observed.node_ids.keys() {
            if !self.node_slots.contains_key(&id) {
                self.plan.leave.push(Action::RemoveNodeId { id });
            }
        }
        for (slot, entry) in self.observed.nodes.iter() {
            let is_server = entry.flags & NODE_SERVER != 0;
            if !is_server && self.node_slots.get(&entry.id) != Some(&slot) {
                self.free_slot(slot);
            }
        }
        Ok(())
    }

    /// Gives each real server one slot, shared by all its services.
    pub(super) fn plan_servers(&mut self, touched: &BTreeSet<IpAddr>) -> Result<(), Full> {
        for &server in touched {
            let held = self.observed.servers.get(&server.into()).copied();
            if !self.desired.servers.contains_key(&server) {
                if let Some(slot) = held {
                    self.free_slot(slot);
                }
                continue;
            }
            let slot = match held {
                Some(slot) => slot,
                None => match self.free_node(server)? {
                    Some(slot) => slot,
                    None => continue,
                },
            };
            let before = self.observed.nodes.get(slot);
            let entry = self.local.server_entry(slot, server, before);
            self.write_node(slot, entry);
            self.server_slots.insert(server, slot);
        }
        Ok(())
    }

    /// Another node's slot. A node that was left out has none, and is unreachable.
    pub(super) fn node_slot(&self, node: &Node) -> u32 {
        let address = Address::from(node.address);
        let planned = self.node_slots.get(&node.id);
        let slot = planned.or_else(|| self.observed.node_addresses.get(&address));
        slot.copied().unwrap_or(NODE_ELSEWHERE)
    }

    /// A real server's slot. A server in a tenant's VPC gets none, and is unreachable.
    pub(super) fn server_slot(&self, server: IpAddr) -> u32 {
        let planned = self.server_slots.get(&server);
        let slot = planned.or_else(|| self.observed.servers.get(&server.into()));
        slot.copied().unwrap_or(NODE_ELSEWHERE)
    }

    /// Takes a free slot. Slots that this plan frees are still in use, so they are not reused yet.
    fn free_node(&mut self, address: IpAddr) -> Result<Option<u32>, Full> {
        let slot = self.free_nodes.next();
        if slot.is_none() {
            let full = Full {
                what: "nodes and real servers",
                wanted: self.observed.nodes.count() as u64 + 1,
                capacity: u64::from(maps::NODES_MAX - 1),
            };
            self.leave_out(&address.to_string(), full)?;
        }
        Ok(slot)
    }

    fn write_node(&mut self, slot: u32, entry: NodeEntry) {
        if self.observed.nodes.get(slot) != Some(&entry) {
            self.plan.enter.push(Action::WriteNode { slot, entry });
        }
    }

    fn free_slot(&mut self, slot: u32) {
        let entry = NodeEntry::default();
        self.plan.leave.push(Action::WriteNode { slot, entry });
    }
}

#[cfg(test)]
mod tests {

    use fairlead_dataplane_common::{BACKEND_SERVER, NODE_ADJACENT, NODE_LOCAL, NODE_RESOLVED};
    use fairlead_proto_node as proto;
    use fairlead_types::Generation;

    use super::*;
    use crate::desired::{Changes, Desired, Scope};
    use crate::examples::{own, service, state};
    use crate::local::{Local, NodePath};
    use crate::observed::Observed;
    use crate::planner::{PlanTime, plan};

    const SERVER: [u8; 4] = [198, 18, 0, 21];
    const OTHER: [u8; 4] = [198, 18, 0, 22];

    fn local() -> Local {
        Local::new(([198, 18, 0, 101].into(), None), Vec::new(), 7, 1500)
    }

    /// Service `id`, whose backends are `servers`.
    fn served_by(id: u32, servers: &[[u8; 4]]) -> proto::Service {
        let backends = (1..).zip(servers).map(|(number, server)| proto::Backend {
            id: 100 * id + number,
            address: server.to_vec().into(),
            port: 80,
            weight: 1,
            state: proto::BackendState::Active.into(),
            ..proto::Backend::default()
        });
        proto::Service {
            backends: backends.collect(),
            ..service(id, "lvs", [198, 18, 100, id as u8], None)
        }
    }

    /// The agent's state across a series of changes.
    #[derive(Default)]
    struct Agent {
        desired: Desired,
        observed: Observed,
    }

    impl Agent {
        fn apply(&mut self, changes: &Changes, local: &Local) -> Vec<Action> {
            let (desired, scope) = self.desired.advance(changes, &own()).unwrap();
            self.desired = desired;
            self.bring(&scope, local)
        }

        fn bring(&mut self, scope: &Scope, local: &Local) -> Vec<Action> {
            let generation = Generation(1);
            let (observed, plan_time) = (&self.observed, PlanTime::default());
            let plan = plan(&self.desired, scope, local, observed, generation, plan_time).unwrap();
            let actions: Vec<Action> = plan.enter.into_iter().chain(plan.leave).collect();
            for action in &actions {
                self.observed.record(action);
            }
            for action in self.observed.level() {
                self.observed.record(&action);
            }
            actions
        }

        fn server(&self, address: [u8; 4]) -> Option<NodeEntry> {
            let slot = self.observed.servers.get(&IpAddr::from(address).into())?;
            self.observed.nodes.get(*slot).copied()
        }
    }

    fn services(services: impl IntoIterator<Item = (u32, Option<proto::Service>)>) -> Changes {
        Changes {
            services: services.into_iter().collect(),
            ..Changes::default()
        }
    }

    #[test]
    fn server_of_two_services_has_one_slot_until_both_are_gone() {
        let mut agent = Agent::default();
        agent.apply(&Changes::whole(state()), &local());
        let nodes = agent.observed.nodes.count();
        let both = [(8, &[SERVER, OTHER][..]), (9, &[SERVER])];
        let both = both.map(|(id, servers)| (id, Some(served_by(id, servers))));
        agent.apply(&services(both), &local());
        assert_eq!(agent.observed.nodes.count(), nodes + 2);
        let slot = agent.observed.servers[&IpAddr::from(SERVER).into()];
        for id in [801, 901] {
            let backend = agent.observed.backend_ids[&id];
            let entry = agent.observed.backends.get(backend).unwrap();
            assert_eq!((entry.node, entry.flags), (slot, BACKEND_SERVER));
        }
        agent.apply(&services([(8, None)]), &local());
        assert!(agent.server(SERVER).is_some() && agent.server(OTHER).is_none());
        agent.apply(&services([(9, None)]), &local());
        assert_eq!(agent.observed.nodes.count(), nodes);
        assert!(agent.bring(&Scope::Everything, &local()).is_empty());
    }

    #[test]
    fn server_keeps_its_slot_and_its_known_path() {
        let mut agent = Agent::default();
        let mut local = local();
        let path = NodePath {
            interface: 7,
            mtu: 1400,
            mac: Some([2, 0, 0, 0, 0, 21]),
            direct: true,
        };
        local.paths.insert(SERVER.into(), path);
        agent.apply(&Changes::whole(state()), &local);
        agent.apply(&services([(8, Some(served_by(8, &[SERVER])))]), &local);
        let entry = agent.server(SERVER).unwrap();
        let known = NODE_SERVER | NODE_RESOLVED | NODE_ADJACENT;
        assert_eq!((entry.flags & known, entry.mtu), (known, 1400));
        assert_eq!(entry.mac, [2, 0, 0, 0, 0, 21]);
        // As after a restart: the neighbour table has not been read yet.
        local.paths.clear();
        assert!(agent.bring(&Scope::Everything, &local).is_empty());
    }

    #[test]
    fn server_is_sent_to_at_once_only_by_the_interface_that_leads_there() {
        const UPLINK: u32 = 7;
        const VLAN: u32 = 9;
        // Columns: whether there is only one uplink, the server's interface, and whether XDP
        // forwards directly for frames received on `UPLINK` and on `VLAN`.
        let cases = [
            (true, UPLINK, [true, true]),
            (true, VLAN, [false, true]),
            (false, UPLINK, [true, false]),
        ];
        for (has_one_uplink, interface, sends) in cases {
            let mut agent = Agent::default();
            let mut local = local();
            local.has_one_uplink = has_one_uplink;
            let path = NodePath {
                interface,
                mtu: 1500,
                mac: Some([2, 0, 0, 0, 0, 21]),
                direct: true,
            };
            local.paths.insert(SERVER.into(), path);
            agent.apply(&Changes::whole(state()), &local);
            agent.apply(&services([(8, Some(served_by(8, &[SERVER])))]), &local);
            let entry = agent.server(SERVER).unwrap();
            let taken = [UPLINK, VLAN].map(|from| entry.takes_from(|| from));
            assert_eq!(taken, sends, "{path:?}");
            let unresolved = NodePath { mac: None, ..path };
            local.paths.insert(SERVER.into(), unresolved);
            agent.bring(&Scope::Everything, &local);
            assert!(!agent.server(SERVER).unwrap().takes_from(|| interface));
        }
    }

    #[test]
    fn node_and_server_at_one_address_have_slots_of_their_own() {
        let mut agent = Agent::default();
        agent.apply(&Changes::whole(state()), &local());
        let address = [198, 18, 0, 102];
        agent.apply(&services([(8, Some(served_by(8, &[address])))]), &local());
        let server = agent.observed.servers[&IpAddr::from(address).into()];
        let node = agent.observed.node_addresses[&IpAddr::from(address).into()];
        assert_ne!(server, node);
        assert!(agent.bring(&Scope::Everything, &local()).is_empty());
    }

    #[test]
    fn server_at_this_nodes_address_is_local() {
        let mut agent = Agent::default();
        agent.apply(&Changes::whole(state()), &local());
        let service = served_by(8, &[[198, 18, 0, 101], SERVER]);
        agent.apply(&services([(8, Some(service))]), &local());
        let is_local = [801, 802].map(|id| {
            let slot = agent.observed.backend_ids[&id];
            agent.observed.backends.get(slot).unwrap().node == NODE_LOCAL
        });
        assert_eq!(is_local, [true, false]);
    }

    #[test]
    fn server_of_a_tenants_network_is_not_reached() {
        let mut agent = Agent::default();
        agent.apply(&Changes::whole(state()), &local());
        let mut tenant = served_by(8, &[SERVER]);
        tenant.vpc = 5;
        agent.apply(&services([(8, Some(tenant))]), &local());
        assert_eq!(agent.server(SERVER), None);
        let backend = agent
            .observed
            .backends
            .get(agent.observed.backend_ids[&801]);
        assert_eq!(backend.unwrap().node, NODE_ELSEWHERE);
    }
}
