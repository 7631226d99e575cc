//! Finds the files of a container's runs.
//!
//! A file is known by its first line, which holds a time in nanoseconds. Its records therefore keep their ids when it
//! is renamed, and even if the saved positions are lost.

use std::{fs, io, path::Path};

use aws_lc_rs::digest;

use super::scan::{Scan, open_if_any, path_of};
use crate::{
    framing::{Format, Parser},
    log::{HEAD_BYTES_MAX, Log, Losses, Segment, head},
};

/// Sorts in the order of writing.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    run: u32,
    is_current: bool,
    text: String,
}

struct Found {
    run: u32,
    is_current: bool,
    began_ns: i64,
    segment: Segment,
}

pub(super) fn scan(
    key: &str,
    folder: &Path,
    logs: &mut Vec<Log>,
    scan: &mut Scan<'_>,
) -> io::Result<()> {
    let Some(folder) = open_if_any(folder)? else {
        scan.miss_folder(logs);
        for log in logs {
            // Without a file, the position is kept for the folder's return.
            if log.segments.iter().all(|segment| segment.file.is_some()) {
                log.unlisted_since.get_or_insert(scan.now);
            }
        }
        return Ok(());
    };
    scan.watch(&folder);
    let path = path_of(&folder);
    let (names, mut found) = (list(&path)?, Vec::new());
    for name in &names {
        match open(key, &path, name)? {
            Some(file) => found.push(file),
            None => scan.has_empty_files = true,
        }
    }
    // After a rotation, a name may have led to a later file, and the one before would be skipped.
    if list(&path)? != names {
        scan.is_overtaken = true;
        return Ok(());
    }
    for file in &found {
        if !logs.iter().any(|log| run_of(log) == Some(file.run)) {
            logs.push(Log::new(file.run.to_string()));
        }
    }
    logs.sort_by_key(run_of);
    for log in logs {
        let run = run_of(log);
        let own = Vec::from_iter(found.extract_if(.., |file| Some(file.run) == run));
        let is_listed = names.iter().any(|name| Some(name.run) == run);
        log.unlisted_since = (!is_listed).then(|| log.unlisted_since.unwrap_or(scan.now));
        // A static pod that returns counts from 0 again, and its earlier runs have only rotated files.
        log.is_superseded = (names.iter()).any(|name| name.is_current && Some(name.run) > run);
        extend(log, own, scan.losses);
    }
    Ok(())
}

/// Gives a log its files, and appends those that are newer than its last one.
fn extend(log: &mut Log, files: Vec<Found>, losses: &mut Losses) {
    for segment in &mut log.segments {
        // Somebody has emptied the file, to make space.
        if segment.measure().is_ok_and(|is_whole| !is_whole) {
            segment.file = None;
        }
    }
    let last = log.segments.last().map(|last| last.id);
    let position = files.iter().position(|file| Some(file.segment.id) == last);
    let (known_ns, mut added) = (log.newest_began_ns, 0);
    for (index, file) in files.into_iter().enumerate() {
        // While a folder is being removed, older files may outlast the newest.
        let is_newer = match position {
            Some(position) => index > position,
            None => file.is_current || file.began_ns > known_ns || known_ns == 0,
        };
        if let Some(known) = log.segments.iter_mut().find(|s| s.id == file.segment.id) {
            // The source measures its files after a scan.
            (known.file, known.length) = (file.segment.file, 0);
        } else if is_newer {
            (log.newest_began_ns, log.is_unsaved) = (file.began_ns, true);
            log.segments.push(file.segment);
            added += 1;
        }
    }
    // Rotation has gone round since the last scan, so whole files may have come and gone.
    if last.is_some() && position.is_none() && added > 1 {
        losses.missed_lines += 1;
    }
    log.retain(|segment| segment.file.is_some(), losses);
}

fn run_of(log: &Log) -> Option<u32> {
    log.name.parse().ok()
}

fn list(folder: &Path) -> io::Result<Vec<Name>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let text = entry?.file_name().to_string_lossy().into_owned();
        let is_stamp = |byte: u8| byte.is_ascii_digit() || b".-".contains(&byte);
        if let Some((run, stamp)) = text.split_once(".log")
            && let Ok(run) = run.parse()
            && stamp.bytes().all(is_stamp)
        {
            let is_current = stamp.is_empty();
            names.push(Name {
                run,
                is_current,
                text,
            });
        }
    }
    names.sort();
    Ok(names)
}

/// None until the file has a line. A CRI runtime still writes to the old file just after it has created the new one.
fn open(key: &str, folder: &Path, name: &Name) -> io::Result<Option<Found>> {
    let Some(file) = open_if_any(&folder.join(&name.text))? else {
        return Ok(None);
    };
    let head = head(&file)?;
    let line = match memchr::memchr(b'\n', &head) {
        Some(end) => &head[..end],
        None if head.len() == HEAD_BYTES_MAX => &head[..],
        None => return Ok(None),
    };
    let hashed = [key.as_bytes(), b"\n", &name.run.to_be_bytes(), line].concat();
    let hash = digest::digest(&digest::SHA256, &hashed);
    let id = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    let began_ns = Parser::default().parse(Format::Cri, line, 0).time_ns;
    Ok(Some(Found {
        run: name.run,
        is_current: name.is_current,
        began_ns: began_ns.unwrap_or(0),
        segment: Segment::new(u128::from_be_bytes(*id), file),
    }))
}
