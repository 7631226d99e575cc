//! Opens the files of a volume that match patterns.
//!
//! A pod controls the volume. So each name is opened beneath its folder's descriptor, no link is followed, only regular
//! files are opened for reading, and the work has bounds.

use std::{
    cmp::Reverse,
    collections::HashSet,
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    rc::Rc,
};

use fairlead_files::{glob, open_without_links};
use nix::{errno::Errno, fcntl::OFlag};

use super::scan::{Scan, path_of};
use crate::log::head;

const FOLDERS_MAX: usize = 64;
const ENTRIES_MAX: usize = 10_000;
/// A file keeps its path in the volume several times.
const FOLDER_PATH_BYTES_MAX: usize = 1024;
const COMPRESSED: [&str; 6] = [".gz", ".zst", ".xz", ".bz2", ".zip", ".lz4"];

/// A regular file that is not empty.
pub(super) struct Listed {
    /// Its path in the volume, without the suffix of a rotation.
    pub(super) name: String,
    pub(super) is_rotated: bool,
    pub(super) file: File,
    pub(super) inode: u64,
    pub(super) length: u64,
    pub(super) head: Vec<u8>,
}

struct Match {
    folder: Rc<File>,
    entry: String,
    name: String,
    is_rotated: bool,
    modified: (i64, i64),
}

struct Walk<'a, 'b> {
    scan: &'a mut Scan<'b>,
    matches: Vec<Match>,
    folders: usize,
    entries: usize,
}

/// Rotated files come first. They are also opened first, so a copy in progress is never ahead of its original.
pub(super) fn list(
    volume: File,
    patterns: &[String],
    scan: &mut Scan<'_>,
) -> io::Result<Vec<Listed>> {
    let mut walk = Walk {
        scan,
        matches: Vec::new(),
        folders: 0,
        entries: 0,
    };
    let volume = Rc::new(volume);
    for pattern in patterns {
        if pattern.contains("**")
            || pattern
                .split('/')
                .any(|name| ["", ".", ".."].contains(&name))
        {
            let rule = "must be a relative path without `.`, `..` and `**`";
            return Err(io::Error::other(format!("the pattern {pattern:?} {rule}")));
        }
        let earlier = walk.matches.len();
        walk.visit(&volume, "", pattern)?;
        let has_matched = walk.matches.len() > earlier;
        walk.scan.patterns.push((pattern.clone(), has_matched));
    }
    let Walk {
        scan, mut matches, ..
    } = walk;
    let files_max = scan.files_max;
    if matches.len() > files_max {
        let advice = "only the newest are followed; remove old ones, or narrow the patterns";
        scan.warning = Some(format!("more than {files_max} files match, and {advice}"));
        matches.sort_by_key(|found| Reverse(found.modified));
        matches.truncate(files_max);
    }
    matches.sort_by_key(|found| !found.is_rotated);
    let mut files = Vec::new();
    for found in matches {
        match open(found)? {
            Some(file) => files.push(file),
            None => scan.has_empty_files = true,
        }
    }
    Ok(files)
}

impl Walk<'_, '_> {
    /// `prefix` is the folder's path in the volume, and `pattern` is relative to the folder.
    fn visit(&mut self, folder: &Rc<File>, prefix: &str, pattern: &str) -> io::Result<()> {
        self.folders += 1;
        if self.folders > FOLDERS_MAX {
            let text =
                format!("the patterns lead into more than {FOLDERS_MAX} folders; narrow them");
            self.scan.warning = Some(text);
            return Ok(());
        }
        if prefix.len() > FOLDER_PATH_BYTES_MAX {
            let text =
                format!("a folder's path has more than {FOLDER_PATH_BYTES_MAX} bytes; shorten it");
            self.scan.warning = Some(text);
            return Ok(());
        }
        self.scan.watch(folder);
        let (path, names) = (path_of(folder), self.names(folder)?);
        if let Some((first, rest)) = pattern.split_once('/') {
            let mut inner = Vec::from_iter(names.iter().filter(|name| glob(first, name)));
            inner.sort();
            for name in inner {
                if let Some(inner) = beneath(folder, name, OFlag::O_DIRECTORY)? {
                    self.visit(&Rc::new(inner), &format!("{prefix}{name}/"), rest)?;
                }
            }
            return Ok(());
        }
        for entry in &names {
            if let Some(name) = original(pattern, entry, &names)
                && let Ok(metadata) = fs::symlink_metadata(path.join(entry))
                && metadata.is_file()
            {
                self.matches.push(Match {
                    folder: Rc::clone(folder),
                    entry: entry.clone(),
                    name: format!("{prefix}{name}"),
                    is_rotated: name.len() < entry.len(),
                    modified: (metadata.mtime(), metadata.mtime_nsec()),
                });
            }
        }
        Ok(())
    }

    fn names(&mut self, folder: &File) -> io::Result<HashSet<String>> {
        let mut names = HashSet::new();
        for entry in fs::read_dir(path_of(folder))? {
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                let text = format!("the patterns' folders have more than {ENTRIES_MAX} entries");
                self.scan.warning = Some(text + "; give the logs a folder of their own");
                break;
            }
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }
}

/// The name that `entry` had before any rotation, if the pattern selects it. A rotation appends digits and punctuation.
fn original<'a>(pattern: &str, entry: &'a str, names: &HashSet<String>) -> Option<&'a str> {
    if COMPRESSED.iter().any(|suffix| entry.ends_with(suffix)) {
        return None;
    }
    let is_selected = glob(pattern, entry);
    let is_punctuation = |character: char| ".-_".contains(character);
    let bare = entry.trim_end_matches(|c: char| c.is_ascii_digit() || is_punctuation(c));
    let ends = entry.match_indices(is_punctuation).map(|(end, _)| end);
    let mut stems = ends
        .filter(|end| *end >= bare.len())
        .map(|end| &entry[..end]);
    // `worker-1` is no rotated file, unless there is a `worker`.
    let stem = stems.find(|stem| glob(pattern, stem) && (!is_selected || names.contains(*stem)));
    stem.or(is_selected.then_some(entry))
}

fn open(found: Match) -> io::Result<Option<Listed>> {
    // Merely opening a device or a pipe has effects, so the type is checked first.
    let Some(handle) = beneath(&found.folder, &found.entry, OFlag::O_PATH)? else {
        return Ok(None);
    };
    let metadata = handle.metadata()?;
    if !metadata.is_file() || metadata.len() == 0 {
        return Ok(None);
    }
    // With a lease on the file, the pod could make the call wait.
    let flags = OFlag::O_NONBLOCK.bits();
    let file = (File::options().read(true).custom_flags(flags)).open(path_of(&handle))?;
    let head = head(&file)?;
    Ok((!head.is_empty()).then_some(Listed {
        name: found.name,
        is_rotated: found.is_rotated,
        file,
        inode: metadata.ino(),
        length: metadata.len(),
        head,
    }))
}

/// None if the name is gone, is a link, or is not the folder that `flags` ask for.
fn beneath(folder: &File, name: &str, flags: OFlag) -> io::Result<Option<File>> {
    let passed_over = [Errno::ENOENT, Errno::ELOOP, Errno::ENOTDIR].map(|e| Some(e as i32));
    match open_without_links(folder, Path::new(name), flags) {
        Err(error) if passed_over.contains(&error.raw_os_error()) => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_files_are_known_by_their_suffix() {
        let names = HashSet::from(["app.log".to_owned()]);
        for (pattern, entry, expected) in [
            ("*.log", "app.log", Some("app.log")),
            ("*.log", "app.log.1", Some("app.log")),
            ("*.log", "gone.log-2026-12-29", Some("gone.log")),
            ("*.log", "app.log.bak", None),
            ("*.log", "app.txt.1", None),
            ("*", "app.log.1", Some("app.log")),
            ("*", "app.log.1.gz", None),
            ("*", "worker-1", Some("worker-1")),
            ("app-1", "app-1.2", Some("app-1")),
        ] {
            assert_eq!(
                original(pattern, entry, &names),
                expected,
                "{pattern} {entry}"
            );
        }
    }
}
