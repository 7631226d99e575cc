//! Plans the table of QUIC server ids.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_dataplane_common::maps;
use fairlead_dataplane_common::quic::{Layout, ServerEntry, ServerKey};
use fairlead_types::ServiceId;
use fairlead_types::quic::Format;

use super::Planner;
use crate::action::Action;
use crate::left_out::Full;

/// A format, as the programs read it.
pub(super) fn layout(format: Format) -> Layout {
    match format {
        Format::Katran => Layout::KATRAN,
        Format::Msquic => Layout::MSQUIC,
        Format::QuicLb(lengths) => Layout::of_configs(lengths),
    }
}

impl Planner<'_> {
    /// Needs no bank and no grace period: each entry stands alone, and the programs ignore one whose
    /// backend has left its slot. Removals come first, so that their space is free.
    pub(super) fn plan_quic_servers(&mut self, touched: &BTreeSet<ServiceId>) -> Result<(), Full> {
        let (desired, held) = (self.desired, &self.observed.quic_servers);
        let (mut count, mut changed) = (held.len(), Vec::new());
        for &id in touched {
            let mut wanted = self.quic_servers(id);
            let all = ServerKey::new(id.0, 0)..=ServerKey::new(id.0, u64::MAX);
            for (&key, entry) in held.range(all) {
                if !wanted.contains_key(&key) {
                    self.plan.enter.push(Action::RemoveQuicServer { key });
                    count -= 1;
                } else if wanted[&key] == *entry {
                    wanted.remove(&key);
                }
            }
            changed.extend(wanted);
        }
        for (key, entry) in changed {
            let needed = count + usize::from(!held.contains_key(&key));
            match Full::check("QUIC server ids", needed, maps::QUIC_SERVERS_MAX) {
                Ok(()) => {
                    count = needed;
                    self.plan.enter.push(Action::SetQuicServer { key, entry });
                }
                Err(full) => {
                    self.leave_out(&desired.services[&ServiceId(key.service)].name, full)?
                }
            }
        }
        Ok(())
    }

    /// A service's entries, also for draining backends. An id that two backends have leads to neither:
    /// the table still serves the clients of both, whereas an entry would take all of one's packets away.
    fn quic_servers(&self, id: ServiceId) -> BTreeMap<ServerKey, ServerEntry> {
        let Some(service) = self
            .desired
            .services
            .get(&id)
            .filter(|it| it.quic.is_some())
        else {
            return BTreeMap::new();
        };
        let mut owners = BTreeMap::new();
        for (backend_id, backend) in &service.backends {
            if let Some(server_id) = backend.quic_server_id {
                let owner = owners.entry(ServerKey::new(id.0, server_id));
                owner
                    .and_modify(|owner| *owner = None)
                    .or_insert(Some(*backend_id));
            }
        }
        let entries = owners.into_iter().filter_map(|(key, owner)| {
            let (backend, slot) = (owner?.0, *self.backend_slots.get(&owner?)?);
            Some((key, ServerEntry { backend, slot }))
        });
        entries.collect()
    }
}
