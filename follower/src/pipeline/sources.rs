//! All sources of a pipeline: their turns, and the bound on the removed files that they hold open.

use std::{collections::HashMap, io, mem, time::Instant};

use fairlead_proto_follower::{self as follower, source::Files};

use super::seats::namespace_of;
use crate::{
    batch::Batch,
    claims::Claims,
    log::{Log, Losses, Reader},
    output::Waiting,
    positions::SavedLog,
    source::{Source, claim_of},
    watches::Watches,
};

const HELD_BYTES_DEFAULT: u64 = 256 << 20;
const HELD_FILES_MAX: usize = 1024;
/// The memory for the files of a LogPipeline's volumes. That is at most 8,192 files, each with a descriptor.
const VOLUMES_BYTES: usize = 32 << 20;
/// Lines that a filter drops fill no batch, and the pipeline has other things to do.
const TURNS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Sources {
    pub(super) all: Vec<Source>,
    pub(super) watches: Watches,
    pub(super) losses: Losses,
    pub(super) reader: Reader,
    /// The last error of a source, until the pipeline takes it.
    pub(super) error: Option<String>,
    /// The source whose turn is next.
    next: usize,
    /// Groups of containers with the same names, as after a StatefulSet has replaced its pod.
    namesakes: Vec<Vec<usize>>,
    held_bytes_max: u64,
}

impl Sources {
    /// A source that is new begins at its `saved` positions, or else at those of its claim.
    pub(super) fn configure(
        &mut self,
        pipeline: &follower::Pipeline,
        mut saved: HashMap<String, Vec<SavedLog>>,
        claims: &Claims,
    ) {
        self.held_bytes_max = match pipeline.held_bytes_max {
            0 => HELD_BYTES_DEFAULT,
            bytes => bytes,
        };
        // In a rolling update, the next pod comes before the last one has gone.
        self.save_claims(claims, |source, claim| {
            !users(pipeline, claim).eq([source.key()])
        });
        let earlier = mem::take(&mut self.all).into_iter();
        let mut earlier: HashMap<_, _> = earlier.map(|one| (one.key().to_owned(), one)).collect();
        let is_volume =
            |spec: &&follower::Source| matches!(spec.files, Some(Files::VolumeFiles(_)));
        let volumes = pipeline.sources.iter().filter(is_volume).count();
        for spec in &pipeline.sources {
            let mut source = earlier.remove(&spec.key).unwrap_or_else(|| {
                let logs = saved.remove(&spec.key).or_else(|| {
                    let claim = claim_of(spec)?;
                    let is_shared = users(pipeline, &claim).nth(1).is_some();
                    Some(self.load_claim(claims, &claim, is_shared))
                });
                Source::new(spec.clone(), logs.unwrap_or_default())
            });
            source.update(spec);
            if namespace_of(pipeline).is_some() {
                source.set_share(VOLUMES_BYTES / volumes.max(1));
            }
            self.all.push(source);
        }
        for mut log in earlier.into_values().flat_map(|left_out| left_out.logs) {
            log.retain(|_| false, &mut self.losses);
        }
        let mut named = HashMap::<_, Vec<usize>>::new();
        for (index, source) in self.all.iter().enumerate() {
            if let Some(names) = source.names() {
                named.entry(names).or_default().push(index);
            }
        }
        self.namesakes = Vec::from_iter(named.into_values().filter(|group| group.len() > 1));
        self.remove_unused_watches();
    }

    /// Keeps the positions of the chosen sources for the next pods with their claims.
    pub(super) fn save_claims(
        &mut self,
        claims: &Claims,
        is_chosen: impl Fn(&Source, &str) -> bool,
    ) {
        for source in &self.all {
            if let Some(claim) = source.claim()
                && is_chosen(source, &claim)
                && let Err(error) = claims.save(&claim, &source.sealed())
            {
                self.error = Some(format!(
                    "cannot save the places in the claim {claim}: {error}; check the node's disk"
                ));
            }
        }
    }

    fn load_claim(&mut self, claims: &Claims, claim: &str, is_shared: bool) -> Vec<SavedLog> {
        let mut logs = claims.load(claim).unwrap_or_else(|error| {
            self.error = Some(format!(
                "cannot read the places in the claim {claim}: {error}; sending its files again"
            ));
            Vec::new()
        });
        // Two sources may end a record at different lines. With one id, a receiver might keep only the shorter.
        if is_shared {
            for segment in logs.iter_mut().flat_map(|log| &mut log.segments) {
                segment.id_high = uuid::Uuid::new_v4().as_u64_pair().0;
            }
        }
        logs
    }

    /// Follows the changes of files. This goes on while the receiver is away, so that rotation takes nothing.
    pub(super) fn look(&mut self, now: Instant) {
        let (changes, mut has_scanned) = (self.watches.changes(), false);
        for source in &mut self.all {
            let looked = source.look(&changes, &mut self.watches, &mut self.losses, now);
            has_scanned |= looked.unwrap_or_else(|error| {
                self.error = Some(describe(source, &error));
                true
            });
        }
        if has_scanned {
            self.remove_unused_watches();
            self.bound_held_files();
        }
    }

    /// Lets the sources take turns, until the batch is full or none has more.
    pub(super) fn fill(&mut self, node: &str, batch: &mut Batch<'_>, now: Instant) {
        let (count, mut turns, mut passed) = (self.all.len(), 0, 0);
        while passed < count && turns < TURNS_MAX && batch.has_capacity() {
            let index = self.next % count;
            self.next = (self.next + 1) % count;
            if !self.all[index].is_due(now) {
                passed += 1;
                continue;
            }
            let index = self.predecessor(index, now).unwrap_or(index);
            let source = &mut self.all[index];
            (turns, passed) = (turns + 1, 0);
            if let Err(error) = source.read(node, &mut self.reader, batch, now) {
                self.error = Some(describe(source, &error));
            }
        }
    }

    /// The oldest ended namesake with unread lines, which takes this source's turn. They share a stream in Loki, which
    /// refuses a line that is an hour behind the newest.
    fn predecessor(&self, index: usize, now: Instant) -> Option<usize> {
        let mut groups = self.namesakes.iter();
        let group = groups.find(|group| group.binary_search(&index).is_ok())?;
        let may_read = |other: &usize| {
            *other == index || (self.all[*other].has_ended() && self.all[*other].is_due(now))
        };
        let readers = group.iter().copied().filter(may_read);
        readers.min_by_key(|other| self.all[*other].time_ns())
    }

    /// Marks the sources of these records, and no others.
    pub(super) fn set_aside(&mut self, waiting: Option<&Waiting>) {
        let origins = waiting.map(|it| &it.sources[..]).unwrap_or_default();
        for source in &mut self.all {
            source.is_aside = origins.iter().any(|it| source.has_names_of(it));
        }
    }

    /// The receiver has answered for the batch, except for the sources that are aside.
    pub(super) fn commit(&mut self) {
        self.losses.batched_lines = 0;
        let answered = self.all.iter_mut().filter(|source| !source.is_aside);
        answered.for_each(Source::commit);
    }

    /// The batch and its output were dropped.
    pub(super) fn rewind(&mut self, now: Instant) {
        self.losses.missed_lines += mem::take(&mut self.losses.batched_lines);
        for source in &mut self.all {
            source.rewind(now);
        }
    }

    fn remove_unused_watches(&mut self) {
        let used = self.all.iter().flat_map(|source| &source.watches);
        self.watches.retain(used.copied().collect());
    }

    /// The source that holds the most gives up its oldest file.
    fn bound_held_files(&mut self) {
        let held = |source: &Source| {
            let segments = source.logs.iter().flat_map(Log::held);
            segments.fold((0_u64, 0_usize), |(bytes, files), (_, more)| {
                (bytes + more, files + 1)
            })
        };
        let mut shares: Vec<(u64, usize)> = self.all.iter().map(held).collect();
        loop {
            let indexes = 0..shares.len();
            let bytes: u64 = shares.iter().map(|share| share.0).sum();
            let files: usize = shares.iter().map(|share| share.1).sum();
            let largest = if bytes > self.held_bytes_max {
                indexes.max_by_key(|index| shares[*index].0)
            } else if files > HELD_FILES_MAX {
                indexes.max_by_key(|index| shares[*index].1)
            } else {
                None
            };
            let Some(index) = largest else { return };
            let source = &mut self.all[index];
            for log in &mut source.logs {
                let oldest = log.held().next();
                if let Some((segment, _)) = oldest {
                    log.lose(segment, &mut self.losses);
                    break;
                }
            }
            shares[index] = held(source);
        }
    }
}

/// The keys of the sources with this claim.
fn users<'a>(pipeline: &'a follower::Pipeline, claim: &'a str) -> impl Iterator<Item = &'a str> {
    let all = pipeline.sources.iter();
    all.filter_map(move |spec| (claim_of(spec)? == claim).then_some(&*spec.key))
}

fn describe(source: &Source, error: &io::Error) -> String {
    format!("cannot read all of {}: {error}", source.name())
}
