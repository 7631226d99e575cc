//! Writes this node's own facts to the maps: uplinks, next hops, pod ranges, ports and announced
//! VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use fairlead_dataplane_common::{NODE_SERVER, SourceRangeKey, UPLINK_BARE, UPLINK_STACKED};
use fairlead_plan::Mac;
use fairlead_plan::action::Action;
use fairlead_plan::desired::Scope;
use fairlead_plan::entries::SourceRange;
use fairlead_plan::local::NodePath;
use fairlead_plan::local::source_ports::SourcePorts;
use fairlead_plan::local::sources::Sources;
use fairlead_types::ServiceId;
use ipnetwork::IpNetwork;

use super::State;
use crate::Error;
use crate::host::uplinks::Uplinks;
use crate::loader::local_ports;
use crate::pod_network::is_for_pod;

impl State {
    /// Records this node's pod ranges and writes them to the maps.
    pub(crate) fn set_pod_ranges(&mut self, ranges: Vec<IpNetwork>) -> Result<(), Error> {
        self.local.pod_ranges = ranges;
        // Have the next sweep log the masquerade ports, which matter once the node has pods.
        self.local_ports = None;
        self.follow_local()?;
        self.follow_host_ports()
    }

    /// Records the host's sources and writes them to the maps. Returns whether they have changed.
    pub(crate) fn set_sources(&mut self, sources: Sources) -> Result<bool, Error> {
        if self.local.sources == sources {
            return Ok(false);
        }
        self.local.sources = sources;
        self.follow_local().map(|()| true)
    }

    /// Plans everything again, after a change of the node's own facts.
    fn follow_local(&mut self) -> Result<(), Error> {
        match self.desired.clone() {
            Some(desired) => {
                self.settle()?;
                let generation = self.observed.generation;
                self.enter(&desired, Scope::Everything, generation)?;
                Ok(())
            }
            // Until the next apply, the routes in the maps stay unchanged.
            None => self.refresh_local(),
        }
    }

    /// Records the path to another node or a real server, and writes it to the maps. Returns
    /// whether the path changed.
    pub(crate) fn set_path(&mut self, to: IpAddr, path: NodePath) -> Result<bool, Error> {
        if self.local.paths.insert(to, path) == Some(path) {
            return Ok(false);
        }
        let address = to.into();
        let observed = &self.observed;
        let slots = [
            observed.node_addresses.get(&address),
            observed.servers.get(&address),
        ];
        let mut actions = Vec::new();
        for &slot in slots.into_iter().flatten() {
            let Some(before) = observed.nodes.get(slot) else {
                continue;
            };
            let entry = if before.flags & NODE_SERVER == 0 {
                self.local.node_entry(before.id, to, Some(before))
            } else {
                self.local.server_entry(slot, to, Some(before))
            };
            if entry != *before {
                actions.push(Action::WriteNode { slot, entry });
            }
        }
        if !actions.is_empty() {
            tracing::info!(%to, resolved = path.mac.is_some(), "path changed");
        }
        self.execute(&actions)?;
        Ok(true)
    }

    /// The VIPs that are announced here.
    pub(crate) fn announced(&self) -> BTreeSet<IpAddr> {
        let Some(desired) = &self.desired else {
            return BTreeSet::new();
        };
        let shared = self.local.shared_addresses.iter().copied();
        let mut announced = desired.announced();
        announced.extend(shared.filter(|shared| desired.announces(*shared)));
        announced
    }

    /// The flags that mute uplinks, for each VIP that is announced here on only some.
    pub(crate) fn muted(&self) -> BTreeMap<IpAddr, u32> {
        let Some(desired) = &self.desired else {
            return BTreeMap::new();
        };
        let confined = desired.announced_on.iter();
        confined
            .filter(|(vip, _)| desired.announces(**vip))
            .map(|(vip, names)| (*vip, self.local.muting_all_but(names)))
            .collect()
    }

    /// The VIPs of this node that other hosts have announced since the last call, with those hosts'
    /// MAC addresses.
    pub(crate) fn take_claims(&mut self) -> Result<BTreeMap<IpAddr, Mac>, Error> {
        let announced = self.announced();
        let claims = self.loaded.tables.take_conflicts()?.into_iter();
        Ok(claims
            .map(|(vip, claim)| (vip, claim.mac))
            .filter(|(vip, _)| announced.contains(vip))
            .collect())
    }

    /// Stops announcing `vips` until the control plane assigns them again.
    pub(crate) fn give_up(&mut self, vips: &BTreeSet<IpAddr>) -> Result<(), Error> {
        let Some(desired) = &self.desired else {
            return Ok(());
        };
        let (desired, scope) = desired.without_announcements(vips);
        self.settle()?;
        self.enter(&desired, scope, self.observed.generation)?;
        self.desired = Some(desired);
        Ok(())
    }

    /// Gives the sides their programs. Writes them and the uplinks to the maps, and removes former ones.
    pub(crate) fn set_uplinks(&mut self, uplinks: &Uplinks) -> Result<(), Error> {
        self.uplinks.clone_from(&uplinks.entries);
        self.bypasses.clone_from(&uplinks.bypasses);
        let mut entries = uplinks.entries.clone();
        let sides = uplinks.sides.keys().copied().collect();
        for ifindex in self.loaded.follow_sides(sides)? {
            let entry = uplinks.sides[&ifindex];
            entries.insert(ifindex, entry);
            if entry.flags & UPLINK_STACKED == 0 {
                self.bypasses.remove(&ifindex);
            }
        }
        let bare = entries.iter().filter(|(_, it)| it.flags & UPLINK_BARE != 0);
        self.bare = bare.map(|(ifindex, _)| *ifindex).collect();
        self.loaded.tables.set_uplinks(&entries)?;
        self.loaded.tables.set_ports(&uplinks.ports)?;
        self.local.uplink = uplinks.first.unwrap_or(self.local.uplink);
        self.local.has_ports = !uplinks.ports.is_empty();
        self.refresh_local()
    }

    /// The sorted names of the interfaces whose traffic the node's policies do not see. Those that the agent
    /// has made are left out.
    pub(crate) fn uncovered_interfaces(&self) -> Vec<String> {
        let mut uncovered = self.bypasses.clone();
        for tunnel in self.local.tunnels.values() {
            uncovered.remove(&tunnel.ifindex);
        }
        let names = uncovered.into_values().filter(|name| !is_for_pod(name));
        Vec::from_iter(BTreeSet::from_iter(names))
    }

    /// Forgets the paths to all addresses outside `wanted`.
    pub(crate) fn retain_paths(&mut self, wanted: &BTreeSet<IpAddr>) {
        self.local.paths.retain(|to, _| wanted.contains(to));
    }

    /// Writes this node's own facts where they differ from what the last agent wrote.
    pub(crate) fn refresh_local(&mut self) -> Result<(), Error> {
        let mut actions = self.tunnel_sources();
        let config = self.local.in_config(self.observed.config);
        if config != self.observed.config {
            actions.push(Action::WriteConfig { config });
        }
        self.execute(&actions)
    }

    /// The actions that allow exactly the configured tunnel sources to encapsulate for VIPs.
    fn tunnel_sources(&self) -> Vec<Action> {
        let tunnels = ServiceId(SourceRangeKey::TUNNELS);
        let sources = self.local.tunnel_sources.iter();
        let wanted: BTreeSet<SourceRange> = sources
            .map(|source| SourceRange::new(tunnels, *source))
            .collect();
        let held = self
            .observed
            .source_ranges
            .range(SourceRange::all_of(tunnels));
        let held: BTreeSet<SourceRange> = held.copied().collect();
        let new = wanted.difference(&held);
        let stale = held.difference(&wanted);
        new.map(|&range| Action::AddSourceRange { range })
            .chain(stale.map(|&range| Action::RemoveSourceRange { range }))
            .collect()
    }

    /// Rereads the host's port settings, and keeps the masquerade ports apart from the ports that
    /// the host's sockets use.
    pub(crate) fn follow_source_ports(&mut self) -> Result<(), Error> {
        let host = local_ports()?;
        if self.local_ports.as_ref() == Some(&host) {
            return Ok(());
        }
        let ports = SourcePorts::beside(&host);
        self.loaded.tables.set_source_ports(&ports)?;
        let blocks = ports.blocks();
        if self.port_blocks != blocks {
            self.port_blocks = blocks;
            self.follow_policies(&[])?;
        }
        self.local_ports = Some(host);
        if !self.local.pod_ranges.is_empty() {
            ports.report();
        }
        Ok(())
    }
}
