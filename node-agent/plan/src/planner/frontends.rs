//! Plans `frontends` and `vip_prefixes`, which map addresses and ports to services.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use fairlead_dataplane_common::{
    FRONTEND_ADDRESS, FRONTEND_ANNOUNCED, FRONTEND_CLUSTER, FRONTEND_EVERY_NODE, FRONTEND_EXTERNAL,
    FRONTEND_HERE, FRONTEND_NODE_PORT, FRONTEND_TRANSLATED, FRONTEND_USED, FrontendEntry,
    FrontendKey, maps,
};
use fairlead_types::{ServiceId, VpcId};
use ipnetwork::IpNetwork;

use super::Planner;
use crate::action::Action;
use crate::desired::{DEFAULT_NETWORK, FrontendAt, Touched, range_text, single};
use crate::entries::{Prefix, range_of_key};
use crate::left_out::Full;
use crate::tables::cuckoo;

impl Planner<'_> {
    /// Returns the bucket writes for the inactive bank of `frontends`.
    pub(super) fn plan_frontends(&mut self, touched: &Touched) -> Result<Vec<cuckoo::Write>, Full> {
        let slots: HashMap<ServiceId, u32> = self
            .services
            .iter()
            .map(|(slot, entry)| (ServiceId(entry.id), *slot))
            .collect();
        let mut locations = touched.frontends.clone();
        for &(is_v4, protocol, port) in &touched.node_ports {
            let of_family = |address: &IpAddr| address.is_ipv4() == is_v4;
            let own = self.desired.own_addresses().filter(of_family);
            locations.extend(own.map(|address| (DEFAULT_NETWORK, address.into(), protocol, port)));
        }
        let mut addresses = touched.addresses.clone();
        addresses.extend(
            touched
                .frontends
                .iter()
                .map(|location| (location.0, location.1)),
        );
        let mut wanted: BTreeMap<FrontendAt, Option<FrontendEntry>> = locations
            .into_iter()
            .map(|location| (location, self.frontend_entry(location, &slots)))
            .chain(
                addresses
                    .into_iter()
                    .map(|(vpc, vip)| ((vpc, vip, 0, 0), self.address_entry(vpc, vip))),
            )
            .collect();
        self.leave_to_host(&mut wanted, &slots);
        let mut table = self.observed.frontends(self.observed.active()).clone();
        let mut writes = Vec::new();
        // Remove entries first, to free space for the inserts.
        for (location, _) in wanted.iter().filter(|(_, entry)| entry.is_none()) {
            writes.extend(table.remove(&key_of(location)));
        }
        let mut is_full = false;
        for entry in wanted.into_values().flatten() {
            // A search that fails is slow, and the next one would most likely fail too.
            let is_hopeless = is_full && table.get(&entry.key).is_none();
            if !is_hopeless && let Ok(added) = table.insert(entry) {
                writes.extend(added);
                continue;
            }
            is_full = true;
            let full = Full {
                what: "frontends",
                wanted: u64::from(maps::FRONTENDS_MAX) + 1,
                capacity: u64::from(maps::FRONTENDS_MAX),
            };
            self.leave_out(&range_text(range_of_key(&entry.key)), full)?;
        }
        Ok(writes)
    }

    /// Removes the frontends of which this node is a real server, while it does not announce their
    /// VIP. The master sends their packets here for the host, and a second pick could send them back.
    fn leave_to_host(
        &self,
        wanted: &mut BTreeMap<FrontendAt, Option<FrontendEntry>>,
        slots: &HashMap<ServiceId, u32>,
    ) {
        for location in self.desired.self_served_frontends() {
            let Some(address) = wanted.get_mut(&(location.0, location.1, 0, 0)) else {
                continue;
            };
            if self.desired.announces(location.1.ip()) {
                wanted.insert(location, self.frontend_entry(location, slots));
            } else {
                *address = None;
                wanted.insert(location, None);
            }
        }
    }

    /// Plans `vip_prefixes`, in which the programs find the prefix that contains a destination.
    /// Both banks share this map. A new prefix has no frontends before the flip, so it is added
    /// early. A removed prefix has frontends until the flip, so it is removed afterwards.
    pub(super) fn plan_vip_prefixes(&mut self, touched: &Touched) {
        let of_frontends = touched
            .frontends
            .iter()
            .map(|location| (location.0, location.1));
        let vips: BTreeSet<(VpcId, IpNetwork)> = of_frontends
            .chain(touched.addresses.iter().copied())
            .filter(|(_, vip)| single(*vip).is_none())
            .collect();
        for vip in vips {
            let prefix = Prefix::new(vip.0.0, vip.1);
            let is_wanted = self.desired.vip_prefixes.contains_key(&vip);
            match (is_wanted, self.observed.vip_prefixes.contains(&prefix)) {
                (true, false) => self.plan.enter.push(Action::AddVipPrefix { prefix }),
                (false, true) => self.plan.leave.push(Action::RemoveVipPrefix { prefix }),
                (true, true) | (false, false) => {}
            }
        }
    }

    /// The desired entry at `location`; `None` if no service uses it, or its service was left out.
    fn frontend_entry(
        &self,
        location: FrontendAt,
        slots: &HashMap<ServiceId, u32>,
    ) -> Option<FrontendEntry> {
        let (vpc, range, protocol, port) = location;
        // The node's own addresses are shared with the host's processes.
        let is_own = vpc == DEFAULT_NETWORK && single(range).is_some_and(|own| self.is_own(own));
        // Other nodes serve a VIP too, and its source ranges hold, even if this host has the address.
        let is_vip = |service| {
            self.desired.further_addresses().contains(&range.ip())
                && !self.desired.is_own_service(service)
        };
        let (service, flags) = match self.desired.frontends.get(&location) {
            Some(owner) if owner.external && is_own && !is_vip(owner.service) => {
                (owner.service, FRONTEND_EXTERNAL | FRONTEND_NODE_PORT)
            }
            Some(owner) if owner.external => (owner.service, FRONTEND_EXTERNAL),
            Some(owner) => (owner.service, FRONTEND_CLUSTER),
            None if is_own => {
                let node_port = (range.is_ipv4(), protocol, port);
                let service = *self.desired.node_ports.get(&node_port)?;
                let flags = FRONTEND_EXTERNAL | FRONTEND_NODE_PORT | FRONTEND_EVERY_NODE;
                (service, flags)
            }
            None => return None,
        };
        let held = || self.observed.service(service).map(|(slot, _)| slot);
        let slot = slots.get(&service).copied().or_else(held);
        Some(FrontendEntry {
            key: key_of(&location),
            service: slot?,
            flags: FRONTEND_USED | flags,
        })
    }

    /// The entry for an address itself, without protocol and port, if it needs one. This node's
    /// addresses are never flagged as VIPs, because the host handles their other ports and their
    /// neighbour discovery. A prefix is never announced.
    fn address_entry(&self, vpc: VpcId, vip: IpNetwork) -> Option<FrontendEntry> {
        let is_default = vpc == DEFAULT_NETWORK;
        let muted = || {
            let uplinks = self.desired.announced_on.get(&vip.ip());
            uplinks.map_or(0, |names| self.local.muting_all_but(names))
        };
        let further = self.desired.further_addresses();
        if is_default && single(vip).is_some_and(|address| further.contains(&address)) {
            let role = match self.desired.announces(vip.ip()) {
                true => FRONTEND_HERE | FRONTEND_ANNOUNCED | muted(),
                false => FRONTEND_HERE,
            };
            return Some(FrontendEntry {
                key: key_of(&(vpc, vip, 0, 0)),
                service: 0,
                flags: FRONTEND_USED | role,
            });
        }
        if is_default && single(vip).is_some_and(|address| self.translated.contains(&address)) {
            return Some(FrontendEntry {
                key: key_of(&(vpc, vip, 0, 0)),
                service: 0,
                flags: FRONTEND_USED | FRONTEND_TRANSLATED | FRONTEND_ANNOUNCED,
            });
        }
        let is_shared = |address: &IpAddr| self.local.shared_addresses.contains(address);
        if let Some(shared) = single(vip).filter(is_shared).filter(|_| is_default) {
            return self.desired.announces(shared).then(|| FrontendEntry {
                key: key_of(&(vpc, vip, 0, 0)),
                service: 0,
                flags: FRONTEND_USED | FRONTEND_ANNOUNCED,
            });
        }
        let (is_vip, is_announced) = match single(vip) {
            Some(address) => (
                self.desired.vips.contains_key(&(vpc, address))
                    && !(is_default && self.is_own(address)),
                is_default && self.desired.announces(address),
            ),
            None => (self.desired.vip_prefixes.contains_key(&(vpc, vip)), false),
        };
        if !is_vip {
            return None;
        }
        let role = match is_announced {
            true if self.local.open_vips.contains(&vip.ip()) => FRONTEND_HERE | FRONTEND_ANNOUNCED,
            true => FRONTEND_ADDRESS | FRONTEND_ANNOUNCED,
            false => FRONTEND_ADDRESS,
        };
        let muted = if is_announced { muted() } else { 0 };
        Some(FrontendEntry {
            key: key_of(&(vpc, vip, 0, 0)),
            service: 0,
            flags: FRONTEND_USED | role | muted,
        })
    }

    fn is_own(&self, address: IpAddr) -> bool {
        self.desired.own_addresses().any(|own| own == address)
    }
}

fn key_of(location: &FrontendAt) -> FrontendKey {
    let &(vpc, range, protocol, port) = location;
    let key = FrontendKey::new(vpc.0, range.network().into(), protocol, port.to_be());
    if single(range).is_some() {
        return key;
    }
    key.at_prefix(&Prefix::new(vpc.0, range).vip())
}
