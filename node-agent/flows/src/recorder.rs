//! Collects the current minute, and hands each finished one to the store and to the exported file.

use std::io;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_api::tenancy::{TENANT, is_tenant};
use fairlead_config::{RotatingFile, Rotation};
use fairlead_views::history::{
    Counts, Direction, EXPORT_FILE, Exported, Filter, Flow, History, Peer, Record, Verdict,
};
use fairlead_views::vitals::{DeadEnd, Denial};
use jiff::Timestamp;
use serde_json::json;

use crate::Error;
use crate::dead_ends::DeadEnds;
use crate::denials::{self, Denials};
use crate::frame::Minute;
use crate::store::{self, Store};
use crate::tally::Tally;

/// The records of one minute.
const RECORDS_MAX: usize = 4_096;
/// The records of one reply.
const REPLY_RECORDS_MAX: usize = 5_000;
/// A tally may have this many times its final size while it grows.
const SLACK: usize = 4;
/// The size of the exported file, and of its one predecessor.
const EXPORT_BYTES_MAX: u64 = 16 << 20;

/// The flow history of one node.
#[derive(Debug)]
pub struct Recorder {
    node: String,
    store: Store,
    export: Rotation,
    /// The start of the current minute's traffic.
    start: Timestamp,
    /// The time of the last [`Self::add`].
    end: Timestamp,
    tally: Tally,
    lost_packets: u64,
    dead_ends: DeadEnds,
    denials: Denials,
    /// Whether `denials` knows the flows that passed before this recorder began.
    has_recalled: bool,
}

impl Recorder {
    /// Continues the history in `folder`, and the exported file in `export_folder`. Both are created with their
    /// first record.
    pub fn new(node: String, folder: PathBuf, export_folder: &Path, now: Timestamp) -> Self {
        let now = whole_seconds(now);
        Self {
            node,
            store: Store::new(folder),
            export: Rotation {
                path: export_folder.join(EXPORT_FILE),
                size_bytes_max: EXPORT_BYTES_MAX,
                backups_max: 1,
            },
            start: now,
            end: now,
            tally: Tally::default(),
            lost_packets: 0,
            dead_ends: DeadEnds::default(),
            denials: Denials::default(),
            has_recalled: false,
        }
    }

    /// Adds the traffic since the last call, and writes the current minute if it has ended by `now`.
    pub fn add(
        &mut self,
        now: Timestamp,
        flows: Vec<(Flow, Counts)>,
        lost_packets: u64,
    ) -> Result<(), Error> {
        self.end = whole_seconds(now);
        // The clock may have been set back.
        self.start = self.start.min(self.end);
        let is_denied = |flow: &Flow| flow.verdict == Verdict::Denied && !flow.policies.is_empty();
        if !self.has_recalled && flows.iter().any(|(flow, _)| is_denied(flow)) {
            self.recall();
        }
        let drained = flows.iter().map(|(flow, _)| flow);
        self.denials.add(drained, now.as_second());
        self.dead_ends.add(&flows, now.as_second());
        for (flow, counts) in flows {
            self.tally.add(Record {
                since: self.start,
                time: self.end,
                flow,
                counts,
            });
        }
        self.tally.limit(SLACK * RECORDS_MAX);
        self.lost_packets += lost_packets;
        if self.start.as_second() / 60 == self.end.as_second() / 60 {
            return Ok(());
        }
        self.flush()
    }

    /// Writes the current minute, and begins another.
    pub fn flush(&mut self) -> Result<(), Error> {
        let mut minute = Minute {
            start: mem::replace(&mut self.start, self.end),
            end: self.end,
            records: Vec::new(),
            lost_packets: mem::take(&mut self.lost_packets),
        };
        let mut tally = mem::take(&mut self.tally);
        tally.limit(RECORDS_MAX);
        minute.records = tally.into_records();
        for record in &mut minute.records {
            record.time = minute.end;
        }
        let exported = self.export(&minute).map_err(|source| Error {
            path: self.export.path.clone(),
            source,
        });
        let stored = self.keep(minute).map_err(|source| Error {
            path: self.store.folder.clone(),
            source,
        });
        stored.and(exported)
    }

    /// Sums the records that `filter` selects, including those of the current minute.
    pub fn query(&self, filter: &Filter) -> History {
        let (mut history, mut tally) = (History::default(), Tally::default());
        let mut visit = |minute: Minute| {
            history.lost_packets += minute.lost_packets;
            for record in minute.records {
                if record.flow.is_summary() {
                    history.summarized_packets += record.counts.all_packets();
                }
                if filter.matches(&record.flow) {
                    tally.add(record);
                } else if record.flow.is_nameless() {
                    history.nameless_packets += record.counts.all_packets();
                }
            }
            if tally.count() > 2 * SLACK * REPLY_RECORDS_MAX {
                tally.limit(SLACK * REPLY_RECORDS_MAX);
            }
        };
        let unreadable = self.store.read(filter, &mut visit);
        let minutes_end = Timestamp::from_second((self.end.as_second() / 60 + 1) * 60);
        if filter.overlaps(self.start, minutes_end.unwrap_or(Timestamp::MAX)) {
            visit(Minute {
                start: self.start,
                end: self.end,
                records: self.tally.clone().into_records(),
                lost_packets: self.lost_packets,
            });
        }
        tally.limit(REPLY_RECORDS_MAX);
        let records = tally.into_records();
        for record in records.iter().filter(|record| record.flow.is_nameless()) {
            history.nameless_packets += record.counts.all_packets();
        }
        History {
            records,
            unreadable,
            ..history
        }
    }

    /// The flows that policies keep denying.
    pub fn denials(&self) -> Vec<Denial> {
        self.denials.list()
    }

    /// The connections that pods keep trying in vain.
    pub fn dead_ends(&self) -> Vec<DeadEnd> {
        self.dead_ends.list()
    }

    /// Reads the last day once, so that a restart of the agent does not turn a denied client into a stranger.
    fn recall(&mut self) {
        self.has_recalled = true;
        let filter = Filter {
            since: Timestamp::from_second(self.end.as_second() - denials::MEMORY_S).ok(),
            ..Filter::default()
        };
        let mut visit = |minute: Minute| {
            let flows = minute.records.iter().map(|record| &record.flow);
            for flow in flows.filter(|flow| flow.verdict != Verdict::Denied) {
                self.denials.allow(flow, minute.start.as_second());
            }
        };
        // A query names the files that cannot be read.
        let _unreadable = self.store.read(&filter, &mut visit);
    }

    fn keep(&mut self, mut minute: Minute) -> io::Result<()> {
        /// So few records fit whatever their labels are, or else push out older hours.
        const RECORDS_MIN: usize = 8;
        let budget = store::BYTES_MAX - store::FRAME_BYTES_MAX as u64;
        self.store.prune(minute.end, budget)?;
        if minute.records.is_empty() && minute.lost_packets == 0 {
            return Ok(());
        }
        let mut frame = minute.encode();
        while frame.len() > store::FRAME_BYTES_MAX && minute.records.len() > RECORDS_MIN {
            let (max, mut tally) = (minute.records.len() / 2, Tally::default());
            for record in mem::take(&mut minute.records) {
                tally.add(record);
            }
            tally.limit(max);
            minute.records = tally.into_records();
            frame = minute.encode();
        }
        self.store.append(minute.end, &frame)
    }

    fn export(&self, minute: &Minute) -> io::Result<()> {
        let node = self.node.as_str();
        let mut lines = Vec::new();
        for record in &minute.records {
            let namespace = record.flow.own().namespace.as_deref();
            lines.push(serde_json::to_vec(&Exported {
                node,
                namespace,
                record: &for_own_namespace(record),
            })?);
        }
        if minute.lost_packets > 0 {
            let lost = json!({"node": node, "since": minute.start, "time": minute.end, "lostPackets": minute.lost_packets});
            lines.push(serde_json::to_vec(&lost)?);
        }
        if lines.is_empty() {
            return Ok(());
        }
        let mut file = RotatingFile::open(self.export.clone())?;
        for mut line in lines {
            line.push(b'\n');
            file.append(&line)?;
        }
        file.flush()
    }
}

/// A namespace's own pipeline may read its records, so a peer in another namespace keeps only its name. A tenant's peer
/// keeps that only if it has sent packets, so that trying addresses reveals nothing.
fn for_own_namespace(record: &Record) -> Record {
    let mut shown = record.clone();
    let (peer, sent_packets) = match record.flow.direction {
        Direction::Egress => (&mut shown.flow.to, record.counts.reply_packets),
        Direction::Ingress => (&mut shown.flow.from, record.counts.packets),
    };
    if peer.namespace == record.flow.own().namespace {
        return shown;
    }
    if peer.namespace.is_some() && sent_packets == 0 && may_be_of_tenant(record.flow.own()) {
        *peer = Arc::new(Peer::others());
    } else {
        let peer = Arc::make_mut(peer);
        peer.labels.clear();
        peer.namespace_labels.clear();
    }
    shown
}

/// A pod that the control plane has not described yet has no labels at all.
fn may_be_of_tenant(own: &Peer) -> bool {
    let label = own.namespace_labels.get(TENANT).map(String::as_str);
    is_tenant(label) || (own.labels.is_empty() && own.namespace_labels.is_empty())
}

fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

#[cfg(test)]
mod tests;
