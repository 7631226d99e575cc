//! Simulates a crash after each change of a file. The log must then open with everything that was acknowledged, and
//! keep it after the earlier segments are removed.

use std::{
    collections::{BTreeMap, HashSet},
    ffi::OsString,
    fs,
    path::Path,
};

use crate::Keys;
use crate::log::{
    Record,
    contents::LogContents,
    disk::{Disk, Step},
    recovery,
    segments::{SegmentPreamble, Segments},
    tests::{entry, id},
};
use crate::raft_types::{LogId, Vote};

/// A few frames.
const SEGMENT_BYTES: u64 = 700;
/// The ways in which a crash may leave a file.
const WAYS: usize = 5;

/// Which of its files the disk knows by which name.
type Names = BTreeMap<OsString, usize>;

/// A directory's files as one moment of a crash leaves them.
type Image = BTreeMap<OsString, Vec<u8>>;

/// The log's directory: what the kernel shows, and what of that is on the disk.
#[derive(Clone)]
struct Machine {
    files: Vec<File>,
    /// The file that steps are about.
    open: usize,
    /// The durable names, followed by the names after each later change. A crash may leave any of these states.
    names: Vec<Names>,
}

#[derive(Clone, Default)]
struct File {
    shown: Vec<u8>,
    durable: Vec<u8>,
}

impl File {
    /// The contents that a crash may leave: all bytes, the synced bytes, only the new length, or either half of the
    /// changed bytes.
    fn remains(&self) -> [Vec<u8>; WAYS] {
        let Self { shown, durable } = self;
        let mut zeros = durable.clone();
        zeros.resize(shown.len(), 0);
        let changed = Vec::from_iter((0..shown.len()).filter(|&at| shown[at] != zeros[at]));
        let middle = changed.get(changed.len() / 2).map_or(shown.len(), |at| *at);
        let first = [&shown[..middle], durable.get(middle..).unwrap_or_default()].concat();
        let second = [&zeros[..middle], &shown[middle..]].concat();
        [shown.clone(), durable.clone(), zeros, first, second]
    }
}

impl Machine {
    /// Started again with what a crash left.
    fn started(image: &Image) -> Self {
        let file = |bytes: &Vec<u8>| File {
            shown: bytes.clone(),
            durable: bytes.clone(),
        };
        Self {
            files: image.values().map(file).collect(),
            open: 0,
            names: vec![image.keys().cloned().zip(0..).collect()],
        }
    }

    fn step(&mut self, step: &Step) {
        let name = |path: &Path| path.file_name().expect("a file").to_owned();
        let mut names = self.names.last().expect("never empty").clone();
        match step {
            Step::Create(path) => {
                self.open = self.files.len();
                self.files.push(File::default());
                names.insert(name(path), self.open);
            }
            Step::Open(path) => self.open = names[&name(path)],
            Step::Cut(length) => {
                let length = usize::try_from(*length).expect("a small file");
                self.files[self.open].shown.truncate(length);
            }
            Step::Write(offset, bytes) => {
                let (shown, offset) = (&mut self.files[self.open].shown, *offset as usize);
                let replaced = offset..shown.len().min(offset + bytes.len());
                shown.splice(replaced, bytes.iter().copied());
            }
            Step::Sync => {
                let file = &mut self.files[self.open];
                file.durable.clone_from(&file.shown);
            }
            Step::Rename { from, to } => {
                let file = names.remove(&name(from)).expect("it is there");
                names.insert(name(to), file);
            }
            Step::Remove(path) => drop(names.remove(&name(path)).expect("it is there")),
            Step::SyncNames => self.names.clear(),
        }
        if self.names.last() != Some(&names) {
            self.names.push(names);
        }
    }

    /// What a crash at this moment may leave.
    fn images(&self) -> HashSet<Image> {
        let mut images = HashSet::new();
        for names in &self.names {
            for way in 0..WAYS {
                let file = |(name, &file): (&OsString, &usize)| {
                    (name.clone(), self.files[file].remains()[way].clone())
                };
                images.insert(names.iter().map(file).collect());
            }
        }
        images
    }
}

/// What a log says.
#[derive(Clone, Debug, PartialEq)]
struct Said {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: Vec<LogId>,
}

impl Said {
    fn by(contents: &LogContents) -> Self {
        Self {
            vote: contents.vote,
            committed: contents.committed,
            purged: contents.purged,
            entries: contents
                .range(..)
                .iter()
                .map(|entry| entry.log_id)
                .collect(),
        }
    }
}

/// Every kind of record, again and again; votes seldom, so that segments must repeat them.
fn history() -> Vec<Vec<Record>> {
    let mut history = Vec::new();
    for term in 1..=12 {
        let first = 3 * (term - 1);
        let new = |index| Record::Entry(entry(term, index, 100));
        if term % 5 == 1 {
            history.push(vec![Record::Vote(Vote::new(term, 1))]);
        }
        history.push(vec![new(first), new(first + 1)]);
        let committed = Record::Committed(Some(id(term, first)));
        history.push(vec![committed, new(first + 2)]);
        let truncated = Record::TruncateAfter(Some(id(term, first + 1)));
        history.push(vec![truncated, new(first + 2)]);
        if term % 3 == 0 {
            history.push(vec![Record::Purge(id(term - 1, first - 1))]);
        }
    }
    history
}

/// Opens what a crash left, also after a second crash during the repair. Then writes until all old segments are
/// gone.
fn check(image: &Image, allowed: &[&Said]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let install = |image: &Image| {
        for file in dir.path().read_dir().expect("it is there") {
            fs::remove_file(file.expect("readable").path()).expect("removable");
        }
        for (name, bytes) in image {
            fs::write(dir.path().join(name), bytes).expect("writable");
        }
    };
    let read = || {
        let read = recovery::read(dir.path(), SEGMENT_BYTES, &Keys::default());
        let read = read.unwrap_or_else(|e| panic!("{e}, of {:?}", image.keys()));
        let said = Said::by(&read.0);
        assert!(
            allowed.contains(&&said),
            "{said:?}, not any of {allowed:?}, of {:?}",
            image.keys()
        );
        read
    };
    install(image);
    let (_, _, repairs) = read();
    let mut machine = Machine::started(image);
    for step in &repairs {
        machine.step(step);
        for image in machine.images() {
            install(&image);
            read();
        }
    }

    install(image);
    let (contents, mut segments, repairs) = read();
    let mut disk = Disk::of(dir.path());
    disk.perform(&repairs).expect("the disk works");
    let next = contents.last().map_or(0, |last| last.index + 1);
    for record in [
        Record::Entry(entry(99, next, 10)),
        Record::Purge(id(99, next)),
    ] {
        let steps = segments.write(&[record]);
        disk.perform(&steps).expect("the disk works");
    }
    let (later, _, _) =
        recovery::read(dir.path(), SEGMENT_BYTES, &Keys::default()).expect("it opens again");
    let expected = Said {
        purged: Some(id(99, next)),
        entries: Vec::new(),
        ..Said::by(&contents)
    };
    assert_eq!(Said::by(&later), expected, "of {:?}", image.keys());
}

#[test]
fn crash_behind_any_change_of_a_file_loses_nothing_acknowledged() {
    let dir = Path::new("log");
    let mut machine = Machine::started(&Image::new());
    let mut contents = LogContents::default();
    let (mut segments, beginning) = Segments::resume(
        dir,
        Vec::new(),
        None,
        SegmentPreamble::default(),
        SEGMENT_BYTES,
        &Keys::default(),
    );
    let mut crashes = 0;
    let mut stop_behind_each = |steps: &[Step], before: &Said, after: &Said| {
        for (i, step) in steps.iter().enumerate() {
            machine.step(step);
            let is_acknowledged = i + 1 == steps.len();
            let allowed = [after, if is_acknowledged { after } else { before }];
            for image in machine.images() {
                check(&image, &allowed);
                crashes += 1;
            }
        }
    };
    stop_behind_each(&beginning, &Said::by(&contents), &Said::by(&contents));
    for records in history() {
        let before = Said::by(&contents);
        records.iter().for_each(|record| contents.apply(record));
        let steps = segments.write(&records);
        stop_behind_each(&steps, &before, &Said::by(&contents));
    }
    assert!(crashes > 200, "only {crashes} crashes");
}
