//! One source of a pipeline: its logs, and when to look at them.

mod container;
mod listing;
mod scan;
mod text_files;
mod unmatched;

use std::{
    io, mem,
    path::Path,
    rc::Rc,
    time::{Duration, Instant},
};

use fairlead_proto_follower::{self as follower, source::Files};

use self::{scan::Scan, unmatched::Unmatched};
use crate::{
    batch::{Batch, Filter},
    framing::Format,
    log::{Log, Losses, Progress, Reader, Turn},
    positions::{SavedLog, SavedSource},
    record::Origin,
    watches::{Changes, Need, Watch, Watches},
};

/// For a source without a folder or a watch, or after an error.
const POLL_PERIOD: Duration = Duration::from_millis(500);
/// A file that was renamed out of its pattern is followed for so long, because its writer may still use it.
const UNLISTED_MAX: Duration = Duration::from_secs(60);
/// For each volume.
const FILES_MAX: usize = 128;
/// About the memory of a followed file, without labels.
const FILE_BYTES: usize = 4096;

pub(crate) struct Source {
    spec: follower::Source,
    /// In the order of reading.
    pub(crate) logs: Vec<Log>,
    pub(crate) watches: Vec<Watch>,
    /// Whether it has ended, and all its lines are answered for. Its files are then closed.
    pub(crate) is_drained: bool,
    /// Whether the output has set records of it aside. It is then neither read nor answered for.
    pub(crate) is_aside: bool,
    /// A message about patterns without a file, until the pipeline takes it.
    pub(crate) hint: Option<String>,
    need: Need,
    /// Whether a write may turn a file that the last scan has passed over into a log.
    has_empty_files: bool,
    /// Whether the last scan has failed, so that files may be unknown.
    is_uncertain: bool,
    unmatched: Unmatched,
    scan_at: Option<Instant>,
    read_at: Option<Instant>,
    is_unsaved: bool,
    /// Of a volume, only so many files are followed, the newest.
    files_max: usize,
}

impl Source {
    pub(crate) fn new(spec: follower::Source, saved: Vec<SavedLog>) -> Self {
        Self {
            // The positions may be an earlier pod's.
            is_unsaved: claim_of(&spec).is_some(),
            spec,
            logs: saved.into_iter().map(Log::restore).collect(),
            watches: Vec::new(),
            is_drained: false,
            is_aside: false,
            hint: None,
            need: Need::Scan,
            has_empty_files: false,
            is_uncertain: false,
            unmatched: Unmatched::default(),
            scan_at: None,
            read_at: None,
            files_max: FILES_MAX,
        }
    }

    pub(crate) fn key(&self) -> &str {
        &self.spec.key
    }

    /// `NAMESPACE/CLAIM/VOLUME`, if it has a claim. Under another volume's name, a pipeline may read other files.
    pub(crate) fn claim(&self) -> Option<String> {
        claim_of(&self.spec)
    }

    /// For people.
    pub(crate) fn name(&self) -> String {
        match (&self.spec.files, &self.spec) {
            (Some(Files::JsonLines(lines)), _) => format!("the {} log", lines.name),
            (Some(Files::VolumeFiles(files)), spec) => {
                format!("volume {} of {}/{}", files.name, spec.namespace, spec.pod)
            }
            (_, spec) => format!("{}/{}/{}", spec.namespace, spec.pod, spec.container),
        }
    }

    /// For a container's output, the names that a later pod of the same name shares.
    pub(crate) fn names(&self) -> Option<[&str; 3]> {
        let spec = &self.spec;
        matches!(spec.files, Some(Files::ContainerLog(_)))
            .then(|| [&*spec.namespace, &*spec.pod, &*spec.container])
    }

    /// Whether `origin` is its own, or that of another pod of the same name.
    pub(crate) fn has_names_of(&self, origin: &Origin) -> bool {
        let spec = &self.spec;
        spec.pod == origin.pod
            && spec.namespace == origin.namespace
            && spec.container == origin.container
            && match &spec.files {
                Some(Files::VolumeFiles(files)) => {
                    origin.file.split('/').next() == Some(&*files.name)
                }
                Some(Files::JsonLines(lines)) => origin.file == lines.name,
                Some(Files::ContainerLog(_)) | None => origin.file.is_empty(),
            }
    }

    /// A time in its life, which orders it among the containers of its names.
    pub(crate) fn time_ns(&self) -> Option<i64> {
        self.logs.iter().map(|log| log.newest_began_ns).max()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.spec.ended
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.read_at().is_some_and(|at| at <= now)
    }

    pub(crate) fn update(&mut self, spec: &follower::Source) {
        if self.spec != *spec {
            self.spec = spec.clone();
            (self.need, self.is_drained) = (Need::Scan, false);
            self.forget_origins();
        }
    }

    /// Follows only as many files of a volume as take about `bytes` of memory. Each has copies of the pod's labels.
    pub(crate) fn set_share(&mut self, bytes: usize) {
        let labels = self.spec.labels.iter();
        let labels: usize = labels.map(|(key, value)| key.len() + value.len()).sum();
        self.files_max = (bytes / (FILE_BYTES + 2 * labels)).clamp(1, FILES_MAX);
    }

    pub(crate) fn forget_origins(&mut self) {
        for log in &mut self.logs {
            log.origin = None;
        }
    }

    /// The time of the next look, unless the kernel reports a change before.
    pub(crate) fn look_at(&self, now: Instant) -> Option<Instant> {
        (self.need != Need::Nothing).then_some(now).or(self.scan_at)
    }

    pub(crate) fn read_at(&self) -> Option<Instant> {
        self.read_at.filter(|_| !self.is_aside)
    }

    /// Opens new files and measures the others, as far as `changes` call for it. Returns whether it has scanned.
    pub(crate) fn look(
        &mut self,
        changes: &Changes,
        watches: &mut Watches,
        losses: &mut Losses,
        now: Instant,
    ) -> io::Result<bool> {
        let need = mem::replace(&mut self.need, Need::Nothing).max(changes.need(&self.watches));
        let is_due = self.scan_at.take_if(|at| *at <= now).is_some();
        if self.is_drained || (need == Need::Nothing && !is_due) {
            return Ok(false);
        }
        self.read_at = Some(now);
        let is_written = need == Need::Measure && !is_due && !self.has_empty_files;
        if is_written && self.measure().unwrap_or(false) {
            return Ok(false);
        }
        let mut scan = Scan::new(watches, losses, self.spec.ended, now, self.files_max);
        let scanned = self.scan(&mut scan);
        let poll = (scanned.is_err().then_some(POLL_PERIOD)).or(scan.repeat_after);
        self.scan_at = poll.map(|pause| now + pause);
        self.is_uncertain = scanned.is_err() || scan.is_overtaken;
        if scan.is_overtaken {
            self.need = Need::Scan;
        }
        (self.watches, self.has_empty_files) = (scan.watched, scan.has_empty_files);
        scanned?;
        self.measure()?;
        if scan.warning.is_none() && matches!(self.spec.files, Some(Files::VolumeFiles(_))) {
            // An ended pod's volume may be unmounted. If the source has logs, a pattern did match before.
            let is_last = self.spec.ended && self.logs.is_empty();
            if let Some(hint) = self.unmatched.report(scan.patterns, is_last, now) {
                self.hint = Some(format!("in {}, {hint}", self.name()));
            }
            self.scan_at = self.scan_at.into_iter().chain(self.unmatched.due).min();
        }
        scan.warning.map_or(Ok(true), |w| Err(io::Error::other(w)))
    }

    /// Adds the records of one turn to the batch.
    pub(crate) fn read(
        &mut self,
        node: &str,
        reader: &mut Reader,
        batch: &mut Batch<'_>,
        now: Instant,
    ) -> io::Result<()> {
        let (format, filter) = match &self.spec.files {
            Some(Files::ContainerLog(_)) => (Format::Cri, None),
            Some(Files::JsonLines(lines)) => {
                let filter = Filter::new(lines, &self.spec.namespace);
                (Format::JsonLines, filter)
            }
            Some(Files::VolumeFiles(_)) | None => (Format::Text, None),
        };
        self.read_at = None;
        // A truncated file's copy may hold lines that come before all others.
        if self.need == Need::Scan {
            return Ok(());
        }
        for log in &mut self.logs {
            let is_ended = self.spec.ended || (format == Format::Cri && log.is_superseded);
            let make = || Rc::new(origin(&self.spec, node, &log.name));
            let origin = Rc::clone(log.origin.get_or_insert_with(make));
            let turn = Turn {
                format,
                is_ended,
                now,
            };
            let progress = log.read(reader, turn, |id, frame| {
                let is_wanted = filter.as_ref().is_none_or(|only| only.admits(frame.text));
                !is_wanted || batch.push(&origin, id, frame)
            });
            match progress {
                Ok(Progress::Waiting(due)) => {
                    self.read_at = self.read_at.into_iter().chain(due).min();
                    continue;
                }
                Ok(Progress::More) => self.read_at = Some(now),
                Ok(Progress::Truncated) => self.need = Need::Scan,
                Err(error) => {
                    self.scan_at = Some(now + POLL_PERIOD);
                    return Err(error);
                }
            }
            break;
        }
        Ok(())
    }

    /// The receiver has answered for all that was read.
    pub(crate) fn commit(&mut self) {
        self.logs.iter_mut().for_each(Log::commit);
    }

    /// The batch and its output were dropped.
    pub(crate) fn rewind(&mut self, now: Instant) {
        self.logs.iter_mut().for_each(Log::rewind);
        self.forget_origins();
        self.read_at = Some(now);
    }

    /// Closes the files that are no longer needed.
    pub(crate) fn tidy(&mut self, now: Instant) {
        let count = self.logs.len();
        self.logs.retain(|log| {
            let Some(since) = log.unlisted_since else {
                return true;
            };
            let is_gone = log.segments.iter().all(|segment| segment.is_removed);
            log.unanswered_bytes() > 0 || !(is_gone || now > since + UNLISTED_MAX)
        });
        self.is_unsaved |= self.logs.len() != count;
        let is_known = self.need == Need::Nothing && !self.is_uncertain;
        if self.spec.ended && !self.is_drained && is_known && self.unanswered_bytes() == 0 {
            (self.is_drained, self.scan_at, self.read_at) = (true, None, None);
            self.watches.clear();
            self.forget_origins();
            let has_claim = self.claim().is_some();
            for segment in self.logs.iter_mut().flat_map(|log| &mut log.segments) {
                if has_claim {
                    segment.seal = segment.newest_seal();
                }
                segment.file = None;
            }
        }
    }

    pub(crate) fn unanswered_bytes(&self) -> u64 {
        self.logs.iter().map(Log::unanswered_bytes).sum()
    }

    /// Its positions, if they have changed since the last call.
    pub(crate) fn unsaved(&mut self) -> Option<SavedSource> {
        let mut is_unsaved = mem::take(&mut self.is_unsaved);
        for log in &mut self.logs {
            is_unsaved |= mem::take(&mut log.is_unsaved);
        }
        is_unsaved.then(|| self.saved())
    }

    pub(crate) fn saved(&self) -> SavedSource {
        SavedSource {
            key: self.spec.key.clone(),
            logs: self.logs.iter().map(Log::saved).collect(),
        }
    }

    /// Its positions for the next pod with its claim.
    pub(crate) fn sealed(&self) -> SavedSource {
        let logs = self.logs.iter().filter_map(|log| {
            let (mut saved, seal) = (log.saved(), log.segments.first()?.newest_seal());
            // This source answers for its unsent lines. If their file goes, the next must not count them as missed too.
            (saved.segments[0].length, saved.segments[0].seal) = (saved.offset, seal);
            Some(saved)
        });
        SavedSource {
            key: self.spec.key.clone(),
            logs: logs.collect(),
        }
    }

    fn scan(&mut self, scan: &mut Scan<'_>) -> io::Result<()> {
        let logs = &mut self.logs;
        match &self.spec.files {
            Some(Files::ContainerLog(log)) => {
                container::scan(&self.spec.key, Path::new(&log.folder), logs, scan)
            }
            Some(Files::VolumeFiles(files)) => {
                text_files::scan(Path::new(&files.folder), &files.patterns, logs, scan)
            }
            Some(Files::JsonLines(lines)) => {
                let (folder, name) = lines.path.rsplit_once('/').unwrap_or((".", &lines.path));
                text_files::scan(Path::new(folder), &[name.to_owned()], logs, scan)
            }
            None => Err(io::Error::other(
                "this node does not know its kind; upgrade it",
            )),
        }
    }

    /// Returns false if a file has shrunk.
    fn measure(&mut self) -> io::Result<bool> {
        let mut is_whole = true;
        for segment in self.logs.iter_mut().flat_map(|log| &mut log.segments) {
            is_whole &= segment.measure()?;
        }
        if !matches!(self.spec.files, Some(Files::ContainerLog(_))) {
            // Rotated files come first, and a busy file cannot starve a quiet one.
            let modified = |log: &Log| log.segments.first().map(|only| only.modified);
            (self.logs).sort_by_key(|log| (!log.is_superseded, modified(log)));
        }
        Ok(is_whole)
    }
}

/// As [`Source::claim`].
pub(crate) fn claim_of(spec: &follower::Source) -> Option<String> {
    let Some(Files::VolumeFiles(files)) = &spec.files else {
        return None;
    };
    (!files.claim.is_empty()).then(|| format!("{}/{}/{}", spec.namespace, files.claim, files.name))
}

fn origin(spec: &follower::Source, node: &str, log: &str) -> Origin {
    let mut labels = Vec::from_iter(spec.labels.clone());
    labels.sort();
    Origin {
        node: node.to_owned(),
        namespace: spec.namespace.clone(),
        pod: spec.pod.clone(),
        pod_uid: spec.pod_uid.clone(),
        container: spec.container.clone(),
        file: match &spec.files {
            Some(Files::VolumeFiles(files)) => format!("{}/{log}", files.name),
            Some(Files::JsonLines(lines)) => lines.name.clone(),
            Some(Files::ContainerLog(_)) | None => String::new(),
        },
        labels,
        ..Origin::default()
    }
}
