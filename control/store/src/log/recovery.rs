use std::{fs, io, path::Path};

use tracing::warn;

use super::{
    Record,
    contents::LogContents,
    disk::Step,
    frame::{self, Found},
    segment::{MAGIC, Segment, header},
    segments::{Last, SegmentPreamble, Segments},
};
use crate::{Keys, OpenError, codec, encryption::Seal};

/// Reads the log in a directory. The returned steps cut its torn tail and prepare it for writing.
pub(super) fn read(
    dir: &Path,
    segment_bytes: u64,
    keys: &Keys,
) -> Result<(LogContents, Segments, Vec<Step>), OpenError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| OpenError::Io { path, source }
    };
    let found = Segment::list(dir).map_err(failed(dir))?;
    if let Some(missing) = missing(&found) {
        return Err(damaged(&missing, 0, "the segment is missing"));
    }

    let first = found.first().map(|segment| segment.path.clone());
    let mut contents = LogContents::default();
    let mut preamble = SegmentPreamble::default();
    let mut full = Vec::new();
    let mut last = None;
    let mut found = found.into_iter().peekable();
    while let Some(mut segment) = found.next() {
        let is_last = found.peek().is_none();
        let bytes = fs::read(&segment.path).map_err(failed(&segment.path))?;
        let mut own = SegmentPreamble::default();
        let seal = keys.seal_of(&segment.path, &bytes)?;
        let end = replay(
            &mut segment,
            &bytes,
            seal.as_ref(),
            is_last,
            &mut |record| {
                contents.apply(record);
                preamble.take(record);
                own.take(record);
            },
        )?;
        if !is_last {
            full.push(segment);
            continue;
        }
        let tail = &bytes[end as usize..];
        let torn = frame::length_without_filler(tail);
        if torn > 0 {
            warn!(segment = %segment.path.display(), offset = end, bytes = torn, "cutting a torn record");
        }
        last = Some(Last {
            segment,
            end,
            has_tail: !tail.is_empty(),
            own,
            seal,
        });
    }
    if let (Some(index), Some(path)) = (contents.gap(), first) {
        return Err(OpenError::DamagedLog {
            path,
            offset: 0,
            reason: format!("entry {index} is missing from the log"),
        });
    }
    let (segments, steps) = Segments::resume(dir, full, last, preamble, segment_bytes, keys);
    Ok((contents, segments, steps))
}

/// Passes each record of a segment to the caller. Returns the end of the segment's valid part, or 0 if it has none.
fn replay(
    segment: &mut Segment,
    bytes: &[u8],
    seal: Option<&Seal>,
    is_last: bool,
    take: &mut dyn FnMut(&Record),
) -> Result<u64, OpenError> {
    if !bytes.starts_with(header(seal)) {
        // A crash during its creation leaves a partial header, or zeros.
        let part = MAGIC.starts_with(bytes) || bytes.iter().all(|&byte| byte == 0);
        if is_last && part {
            return Ok(0);
        }
        return Err(damaged(segment, 0, "it is no log of this version"));
    }
    let mut offset = header(seal).len();
    loop {
        match frame::read(bytes, segment.number, offset) {
            Found::End => return Ok(offset as u64),
            Found::Frame(payload) => {
                let end = payload.end;
                let content = frame::unseal(seal, &bytes[payload], offset);
                let records = content.and_then(|content| decode(&content));
                let records = records.map_err(|e| damaged(segment, offset, &e.to_string()))?;
                for record in &records {
                    take(record);
                    if let Record::Entry(entry) = record {
                        segment.last_index = segment.last_index.max(Some(entry.log_id.index));
                    }
                }
                offset = end;
            }
            Found::Bad(_) if is_last && !frame::any_behind(bytes, segment.number, offset) => {
                return Ok(offset as u64);
            }
            Found::Bad(reason) => return Err(damaged(segment, offset, reason)),
        }
    }
}

fn decode(mut payload: &[u8]) -> io::Result<Vec<Record>> {
    let mut records = Vec::new();
    while !payload.is_empty() {
        let (record, rest) = codec::decode_first(payload)?;
        records.push(record);
        payload = rest;
    }
    Ok(records)
}

fn missing(segments: &[Segment]) -> Option<Segment> {
    let gap = segments
        .windows(2)
        .find(|pair| pair[0].number + 1 != pair[1].number)?;
    let dir = gap[0].path.parent().expect("a segment is in a directory");
    Some(Segment::at(dir, gap[0].number + 1))
}

fn damaged(segment: &Segment, offset: usize, reason: &str) -> OpenError {
    OpenError::DamagedLog {
        path: segment.path.clone(),
        offset: offset as u64,
        reason: reason.to_owned(),
    }
}
