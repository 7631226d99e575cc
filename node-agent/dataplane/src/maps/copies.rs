//! Converts between the maps' flow entries, translations and affinities and the records that
//! balancers [copy](fairlead_plan::copies) to each other.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::time::Duration;

use fairlead_dataplane_common::{
    Address, AffinityEntry, AffinityKey, BackendEntry, Config, FLOW_GUESSED, FlowKey, NatEntry,
    TrackEntry, hash,
};
use fairlead_plan::copies::{Flow, Record, Sighting, Subject, Translation};
use fairlead_plan::sweep::Rules;

use super::SweptMaps;
use super::sweep::flow_of;
use crate::kernel::jiffies::Jiffies;
use crate::kernel::sys;

/// The records that were not written, although the maps had nothing better.
#[derive(Debug, Default)]
pub struct Skipped {
    /// The ids of their backends that the maps lack.
    pub backends: BTreeSet<u32>,
    /// The number of those that a full map refused.
    pub without_space: usize,
}

/// The maps, for one reading or one batch of records.
pub(crate) struct Copies<'a> {
    pub(crate) maps: SweptMaps,
    pub(crate) rules: Rules,
    pub(crate) config: Config,
    pub(crate) jiffies: &'a Jiffies,
    /// The current `bpf_jiffies64`.
    pub(crate) now: u64,
}

/// An entry of `nat`, with the address that its flow is translated to.
type Reply = (Address, NatEntry);

/// The entries of `nat`, by the client's flow, the backend's id and the translated port.
type Replies = HashMap<(FlowKey, u32, u16), Reply>;

impl Copies<'_> {
    pub(crate) fn read(&self, mut visit: impl FnMut(&Sighting)) -> io::Result<()> {
        // Only a balancer with translated flows reads `nat`.
        let mut replies: Option<io::Result<Replies>> = None;
        self.maps.flows.for_each(|_, entry| {
            let mut reply = Reply::default();
            if entry.nat_port_be != 0 {
                let all = replies.get_or_insert_with(|| self.replies()).as_ref().ok();
                match all.and_then(|all| all.get(&(entry.flow, entry.backend, entry.nat_port_be))) {
                    Some(found) => reply = *found,
                    // The flow is newer than the reading of `nat`.
                    None => return,
                }
            }
            visit(&Sighting {
                record: self.flow_record(entry, &reply),
                activity: entry.packets + reply.1.packets,
                lifetime: self.rules.lifetime(entry),
            });
        })?;
        replies.transpose()?;
        let mut services = self.rules.desired.services.values();
        if !services.any(|service| service.affinity.is_some()) {
            return Ok(());
        }
        let now = sys::coarse_now()?;
        self.maps.affinity.for_each_batch(|batch| {
            for (key, entry) in batch {
                visit(&Sighting {
                    record: affinity_record(key, entry, now),
                    activity: entry.seen_ns,
                    lifetime: self.rules.affinity_lifetime(key, entry),
                });
            }
        })
    }

    /// `backends` has the slot and the entry of each known backend, by its id.
    pub(crate) fn write(
        &self,
        records: &[Record],
        backends: &HashMap<u32, (u32, BackendEntry)>,
    ) -> io::Result<Skipped> {
        let mut skipped = Skipped::default();
        for record in records {
            let Some((slot, backend)) = backends.get(&record.backend) else {
                skipped.backends.insert(record.backend);
                continue;
            };
            let written = match record.subject {
                Subject::Flow(flow) => self.write_flow(record, flow, *slot, backend),
                Subject::Affinity { client } => self.write_affinity(record, client, *slot),
            };
            match written {
                Err(error) if error.raw_os_error() == Some(libc::E2BIG) => {
                    skipped.without_space += 1
                }
                other => other?,
            }
        }
        Ok(skipped)
    }

    fn replies(&self) -> io::Result<Replies> {
        let mut replies = Replies::new();
        self.maps.nat.for_each_batch(|batch| {
            for (key, entry) in batch {
                let owner = (flow_of(key, entry), entry.backend, key.destination_port_be);
                replies.insert(owner, (key.destination, *entry));
            }
        })?;
        Ok(replies)
    }

    fn flow_record(&self, entry: &TrackEntry, (source, reply): &Reply) -> Record {
        let seen = entry.seen_jiffies.max(reply.seen_jiffies);
        let translation = Translation {
            source: *source,
            port_be: entry.nat_port_be,
            marks: reply.marks,
        };
        Record {
            service: entry.service,
            backend: entry.backend,
            idle: self.jiffies.duration(self.now.saturating_sub(seen)),
            subject: Subject::Flow(Flow {
                key: entry.flow,
                state: entry.state,
                is_guessed: entry.flags & FLOW_GUESSED != 0,
                translation: (entry.nat_port_be != 0).then_some(translation),
            }),
        }
    }

    /// The entries get no path to the client. The client's next packet sets it, and until then
    /// replies follow the routing table.
    fn write_flow(
        &self,
        record: &Record,
        mut flow: Flow,
        slot: u32,
        backend: &BackendEntry,
    ) -> io::Result<()> {
        let source = if backend.sees_clients() {
            flow.key.source
        } else {
            self.config.own(flow.key.source.is_v4())
        };
        flow.translation = flow.translation.filter(|one| one.source == source);
        let record = Record {
            subject: Subject::Flow(flow),
            ..*record
        };
        let key = hash::wide(&self.config.seed, &flow.key);
        if let Some(held) = self.maps.flows.get(key)?
            && !(held.flow == flow.key
                && record.replaces(&self.flow_record(&held, &Reply::default())))
        {
            return Ok(());
        }
        let seen_jiffies = self.now.saturating_sub(self.jiffies.count(record.idle));
        if let Some(translation) = flow.translation {
            let reply = FlowKey {
                source: backend.address,
                destination: source,
                source_port_be: backend.port_for(flow.key.destination_port_be),
                destination_port_be: translation.port_be,
                ..flow.key
            };
            if !self.free_port(&reply, &flow.key, seen_jiffies)? {
                return Ok(());
            }
            let entry = NatEntry {
                client: flow.key.source,
                vip: flow.key.destination,
                client_port_be: flow.key.source_port_be,
                vip_port_be: flow.key.destination_port_be,
                backend: record.backend,
                backend_slot: slot,
                marks: translation.marks,
                seen_jiffies,
                ..NatEntry::default()
            };
            self.maps.nat.add(&reply, &entry)?;
        }
        let entry = TrackEntry {
            backend: record.backend,
            backend_slot: slot,
            service: record.service,
            state: flow.state,
            flags: if flow.is_guessed { FLOW_GUESSED } else { 0 },
            nat_port_be: flow.port_be(),
            seen_jiffies,
            flow: flow.key,
            ..TrackEntry::default()
        };
        self.maps.flows.insert(key, entry)
    }

    /// Removes the entry of `reply` from `nat`, for `flow`. Returns false if another flow has used
    /// the port since `seen_jiffies`.
    fn free_port(&self, reply: &FlowKey, flow: &FlowKey, seen_jiffies: u64) -> io::Result<bool> {
        let Some(held) = self.maps.nat.get(reply)? else {
            return Ok(true);
        };
        let owner = flow_of(reply, &held);
        if owner != *flow {
            if held.seen_jiffies > seen_jiffies {
                return Ok(false);
            }
            // The fast path translates by the flow entry alone, so that goes first.
            let has_port = |entry: &TrackEntry| {
                entry.flow == owner && entry.nat_port_be == reply.destination_port_be
            };
            let key = hash::wide(&self.config.seed, &owner);
            self.maps.flows.remove_if(key, has_port)?;
        }
        self.maps.nat.remove(reply)?;
        Ok(true)
    }

    fn write_affinity(&self, record: &Record, client: Address, slot: u32) -> io::Result<()> {
        let key = AffinityKey {
            client,
            service: record.service,
        };
        let now = sys::coarse_now()?;
        if let Some(held) = self.maps.affinity.get(&key)? {
            if !record.replaces(&affinity_record(&key, &held, now)) {
                return Ok(());
            }
            self.maps.affinity.remove(&key)?;
        }
        let entry = AffinityEntry {
            seen_ns: now.saturating_sub(record.idle).as_nanos() as u64,
            backend: record.backend,
            backend_slot: slot,
        };
        self.maps.affinity.add(&key, &entry)
    }
}

fn affinity_record(key: &AffinityKey, entry: &AffinityEntry, now: Duration) -> Record {
    Record {
        service: key.service,
        backend: entry.backend,
        idle: now.saturating_sub(Duration::from_nanos(entry.seen_ns)),
        subject: Subject::Affinity { client: key.client },
    }
}
