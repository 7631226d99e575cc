//! Notices that a file may have changed: written in place, or replaced by a rename, as editors and
//! configuration management do.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use tokio::{
    net::unix::pipe,
    time::{Instant, timeout_at},
};

/// How long a directory has to be quiet before its file is read. Several files that are replaced
/// together are then read together.
const QUIET: Duration = Duration::from_millis(100);
/// How long a writer that has a file open can delay the reading. Some never close their file.
const WRITING_MAX: Duration = Duration::from_secs(60);

/// A file's directory, and its name there.
type Entry = (WatchDescriptor, OsString);

/// Changes of the directories that the file and what it links to are in. The file itself could not
/// be watched: a rename puts another in its place.
pub(crate) struct Watch {
    inotify: Inotify,
    /// Only tells when `inotify` is readable.
    events: pipe::Receiver,
    files: BTreeSet<Entry>,
    /// Those of `files` that may be half written, and since when.
    unclosed: BTreeMap<Entry, Instant>,
    /// The time of the last change that has not been reported.
    changed_at: Option<Instant>,
}

impl Watch {
    /// Watches for changes of the file at `path` from now on.
    pub(crate) fn new(path: &Path) -> io::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let events =
            pipe::Receiver::from_owned_fd_unchecked(inotify.as_fd().try_clone_to_owned()?)?;
        let mut watch = Self {
            inotify,
            events,
            files: BTreeSet::new(),
            unclosed: BTreeMap::new(),
            changed_at: None,
        };
        watch.add(path)?;
        Ok(watch)
    }

    /// Watches the file at `path` too.
    pub(crate) fn add(&mut self, path: &Path) -> io::Result<()> {
        let changes = AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_CLOSE_WRITE
            | AddWatchFlags::IN_MOVED_TO
            | AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_DELETE;
        for file in [path, &fs::canonicalize(path)?] {
            let directory = self.inotify.add_watch(&directory(file), changes)?;
            let name = file.file_name().unwrap_or_default();
            self.files.insert((directory, name.to_owned()));
        }
        Ok(())
    }

    /// Waits until something has changed there, nothing any more for a moment, and no watched file is
    /// being written. The wait may be cancelled.
    pub(crate) async fn changed(&mut self) -> io::Result<()> {
        loop {
            let written = self.unclosed.values().map(|since| *since + WRITING_MAX);
            let due = self
                .changed_at
                .map(|at| written.fold(at + QUIET, Instant::max));
            match due {
                None => self.take().await?,
                Some(due) => match timeout_at(due, self.take()).await {
                    Ok(taken) => taken?,
                    Err(_quiet) => break,
                },
            }
        }
        self.changed_at = None;
        self.unclosed.clear();
        Ok(())
    }

    async fn take(&mut self) -> io::Result<()> {
        self.events.readable().await?;
        match self.events.try_io(|| Ok(self.inotify.read_events()?)) {
            Ok(events) => events.into_iter().for_each(|event| self.note(event)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn note(&mut self, event: InotifyEvent) {
        let entry = (event.wd, event.name.unwrap_or_default());
        if !event.mask.contains(AddWatchFlags::IN_MODIFY) {
            self.unclosed.remove(&entry);
            self.changed_at = Some(Instant::now());
        } else if self.files.contains(&entry) {
            self.unclosed.entry(entry).or_insert_with(Instant::now);
        }
    }
}

fn directory(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use tokio::time::timeout;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn writes_and_renames_are_noticed_and_many_at_once_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("services.yaml");
        fs::write(&path, "one").unwrap();
        let mut watch = Watch::new(&path).unwrap();
        for number in 0..20 {
            fs::write(&path, number.to_string()).unwrap();
        }
        timeout(LIMIT, watch.changed()).await.unwrap().unwrap();
        assert!(timeout(2 * QUIET, watch.changed()).await.is_err(), "once");
        let beside = directory.path().join("services.yaml.new");
        fs::write(&beside, "two").unwrap();
        fs::rename(&beside, &path).unwrap();
        timeout(LIMIT, watch.changed()).await.unwrap().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "two");
    }

    #[tokio::test]
    async fn half_written_file_is_not_read_for_a_neighbours_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("services.yaml");
        fs::write(&path, "one").unwrap();
        let mut watch = Watch::new(&path).unwrap();
        let mut writer = fs::File::create(&path).unwrap();
        writer.write_all(b"services:").unwrap();
        fs::write(directory.path().join("notes"), "").unwrap();
        assert!(timeout(3 * QUIET, watch.changed()).await.is_err());
        drop(writer);
        timeout(LIMIT, watch.changed()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn file_behind_a_link_is_watched_too() {
        let directory = tempfile::tempdir().unwrap();
        let there = directory.path().join("there");
        fs::create_dir(&there).unwrap();
        fs::write(there.join("services.yaml"), "one").unwrap();
        let path = directory.path().join("services.yaml");
        std::os::unix::fs::symlink(there.join("services.yaml"), &path).unwrap();
        let mut watch = Watch::new(&path).unwrap();
        fs::write(there.join("services.yaml"), "two").unwrap();
        timeout(LIMIT, watch.changed()).await.unwrap().unwrap();
    }
}
