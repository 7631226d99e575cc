//! Matches the text files of a folder with the logs that are followed already.
//!
//! Each file is a log with one segment. A renamed file is known by its inode. The copy of a truncated file is known by
//! its first bytes, and takes over its log. Two files may begin alike, so ids are random, and saved before their use.

use std::{io, path::Path, time::Duration};

use super::{
    listing::{self, Listed},
    scan::{Scan, open_if_any},
};
use crate::log::{Log, Segment};

/// For a volume without a match. The kernel does not report a file system that is mounted over a watched folder.
const MOUNT_POLL_PERIOD: Duration = Duration::from_secs(5);

pub(super) fn scan(
    folder: &Path,
    patterns: &[String],
    logs: &mut Vec<Log>,
    scan: &mut Scan<'_>,
) -> io::Result<()> {
    let Some(volume) = open_if_any(folder)? else {
        scan.miss_folder(logs);
        return Ok(());
    };
    // A copy is complete before its original is truncated, so the listing finds the copies of these.
    close_truncated(logs, scan.is_ended)?;
    let mut files = listing::list(volume, patterns, scan)?;
    if close_truncated(logs, scan.is_ended)? {
        scan.is_overtaken = true;
        return Ok(());
    }
    let may_be_unmounted = files.is_empty() && !scan.has_empty_files && !scan.is_ended;
    if may_be_unmounted {
        scan.repeat_after.get_or_insert(MOUNT_POLL_PERIOD);
    }
    let originals = files.iter().filter(|file| !file.is_rotated);
    let originals = Vec::from_iter(originals.map(|file| (file.name.clone(), file.head.clone())));

    for log in logs.iter_mut() {
        let own = (log.segments.first())
            .and_then(|only| files.iter().position(|f| is_same(only, f, scan.is_ended)));
        match own {
            Some(index) => attach(log, files.remove(index)),
            None if log.segments.iter().all(|only| only.file.is_some()) => {
                log.is_superseded = true;
                log.unlisted_since.get_or_insert(scan.now);
            }
            None => {}
        }
    }
    for log in logs.iter_mut() {
        let Some(only) = log.segments.first().filter(|only| only.file.is_none()) else {
            continue;
        };
        let is_copy = |f: &Listed| f.is_rotated && f.name == log.name && only.begins_like(&f.head);
        if let Some(index) = files.iter().position(is_copy) {
            log.shorten(files[index].length);
            attach(log, files.remove(index));
        } else if !may_be_unmounted {
            log.lose(0, scan.losses);
            log.unlisted_since = Some(scan.now);
        }
    }
    for file in files {
        let is_followed = (logs.iter().flat_map(|log| &log.segments))
            .any(|only| only.file.is_some() && only.inode == file.inode);
        let is_being_copied = file.is_rotated
            && (originals.iter())
                .any(|(name, head)| *name == file.name && head.starts_with(&file.head));
        if !is_followed && !is_being_copied {
            logs.push(new_log(file));
        }
    }
    Ok(())
}

/// Returns whether there were any.
fn close_truncated(logs: &mut [Log], is_ended: bool) -> io::Result<bool> {
    let mut has_closed = false;
    for segment in logs.iter_mut().flat_map(|log| &mut log.segments) {
        let is_intact = segment
            .file
            .iter()
            .all(|file| segment.is_intact(file, is_ended));
        if !(is_intact && segment.measure()? && segment.check_head()?) {
            // No file has inode 0, so the new content cannot pass for the old.
            (segment.file, segment.inode) = (None, 0);
            has_closed = true;
        }
    }
    Ok(has_closed)
}

fn is_same(segment: &Segment, file: &Listed, is_ended: bool) -> bool {
    // An inode is used again only after its last descriptor is closed.
    let looks_alike = || {
        segment.begins_like(&file.head)
            && file.length >= segment.length
            && segment.is_intact(&file.file, is_ended)
    };
    segment.inode == file.inode && (segment.file.is_some() || looks_alike())
}

fn attach(log: &mut Log, file: Listed) {
    (log.is_superseded, log.unlisted_since) = (file.is_rotated, None);
    let only = &mut log.segments[0];
    (only.file, only.inode) = (Some(file.file), file.inode);
}

fn new_log(file: Listed) -> Log {
    let mut segment = Segment::new(uuid::Uuid::new_v4().as_u128(), file.file);
    (segment.inode, segment.length) = (file.inode, file.length);
    segment.set_head(&file.head);
    let mut log = Log::new(file.name);
    log.is_superseded = file.is_rotated;
    log.segments.push(segment);
    log
}
