//! The folder of flow history: one file of [frames](crate::frame) for each hour, such as `2026-12-29T07.v1`.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use fairlead_views::history::Filter;
use jiff::{SignedDuration, Timestamp};

use crate::frame::{Frame, Minute, VERSION};

/// The size of all files.
pub(crate) const BYTES_MAX: u64 = 128 << 20;
/// The size of a frame with which a day and its begun hour still fit: 87 KiB.
pub(crate) const FRAME_BYTES_MAX: usize = BYTES_MAX as usize / (25 * 60);

const HOUR: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) folder: PathBuf,
    /// The file that is known to end with a whole frame.
    whole: Option<PathBuf>,
}

impl Store {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            whole: None,
        }
    }

    /// Appends the frame of a minute that ends at `end`. First cuts off a torn end, which would hide the frame.
    pub(crate) fn append(&mut self, end: Timestamp, frame: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let name = format!("{}.{VERSION}", end.strftime("%Y-%m-%dT%H"));
        let path = self.folder.join(name);
        let mut options = OpenOptions::new();
        let mut file = options.append(true).create(true).mode(0o600).open(&path)?;
        if self.whole.take().as_ref() != Some(&path) {
            let bytes = fs::read(&path)?;
            let mut rest = bytes.as_slice();
            while Frame::take(&mut rest).is_some() {}
            file.set_len((bytes.len() - rest.len()) as u64)?;
        }
        file.write_all(frame)?;
        self.whole = Some(path);
        Ok(())
    }

    /// Removes the hours that ended a day before `now`, and the oldest ones beyond `bytes_max`.
    pub(crate) fn prune(&self, now: Timestamp, bytes_max: u64) -> io::Result<()> {
        let mut bytes = 0;
        for (hour, path) in self.files()?.into_iter().rev() {
            bytes += fs::metadata(&path)?.len();
            if bytes > bytes_max || now.duration_since(hour) >= DAY + HOUR {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Visits the minutes in the time of `filter`. Returns a message for each file that is not wholly readable.
    pub(crate) fn read(&self, filter: &Filter, mut visit: impl FnMut(Minute)) -> Vec<String> {
        let files = match self.files() {
            Ok(files) => files,
            Err(error) => return vec![format!("{}: {error}", self.folder.display())],
        };
        let mut read = |path: &PathBuf| -> io::Result<()> {
            if path.extension().is_none_or(|version| version != VERSION) {
                return Err(io::Error::other("another version of the agent wrote it"));
            }
            let bytes = fs::read(path)?;
            let mut rest = bytes.as_slice();
            while let Some(frame) = Frame::take(&mut rest) {
                if filter.overlaps(frame.start, frame.end) {
                    visit(frame.decode().ok_or(io::ErrorKind::InvalidData)?);
                }
            }
            match rest.len() {
                0 => Ok(()),
                torn => Err(io::Error::other(format!(
                    "its last {torn} bytes are torn or damaged"
                ))),
            }
        };
        let mut unreadable = Vec::new();
        for (hour, path) in files {
            if filter
                .since
                .is_none_or(|since| since.duration_since(hour) < HOUR)
                && let Err(error) = read(&path)
            {
                unreadable.push(format!("{}: {error}", path.display()));
            }
        }
        unreadable
    }

    /// The files of all versions with the starts of their hours, oldest first.
    fn files(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = Vec::new();
        for entry in entries {
            let path = entry?.path();
            let stem = path.file_stem().unwrap_or_default().display();
            if let Ok(hour) = format!("{stem}:00:00Z").parse::<Timestamp>() {
                files.push((hour, path));
            }
        }
        files.sort();
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::at;

    /// Appends a minute that is known by its number of lost packets, and returns its size.
    fn append(store: &mut Store, end: i64, lost_packets: u64) -> u64 {
        let minute = Minute {
            start: at(end - 60),
            end: at(end),
            records: Vec::new(),
            lost_packets,
        };
        let frame = minute.encode();
        store.append(minute.end, &frame).unwrap();
        frame.len() as u64
    }

    fn read(store: &Store) -> (Vec<u64>, usize) {
        let mut minutes = Vec::new();
        let unreadable = store.read(&Filter::default(), |one| minutes.push(one.lost_packets));
        (minutes, unreadable.len())
    }

    #[test]
    fn torn_end_costs_only_its_own_minute() {
        let folder = tempfile::tempdir().unwrap();
        let mut store = Store::new(folder.path().to_owned());
        let bytes = append(&mut store, 60, 1) + append(&mut store, 120, 2);
        let (_, path) = store.files().unwrap().remove(0);
        let file = OpenOptions::new().write(true).open(path).unwrap();
        file.set_len(bytes - 1).unwrap();
        let mut store = Store::new(folder.path().to_owned());
        assert_eq!(read(&store), (vec![1], 1));
        append(&mut store, 180, 3);
        assert_eq!(read(&store), (vec![1, 3], 0));
    }

    #[test]
    fn files_go_by_age_and_size_whatever_their_version() {
        let folder = tempfile::tempdir().unwrap();
        let mut store = Store::new(folder.path().to_owned());
        let sizes = [0, 1, 2].map(|hour| append(&mut store, hour * 3_600 + 60, hour as u64));
        let (_, first) = store.files().unwrap().remove(0);
        fs::write(first.with_extension("v2"), "later").unwrap();
        store.prune(at(25 * 3_600 - 1), BYTES_MAX).unwrap();
        assert_eq!(read(&store), (vec![0, 1, 2], 1));
        store.prune(at(25 * 3_600), BYTES_MAX).unwrap();
        assert_eq!(read(&store), (vec![1, 2], 0));
        store.prune(at(25 * 3_600), sizes[2]).unwrap();
        assert_eq!(read(&store), (vec![2], 0));
    }
}
