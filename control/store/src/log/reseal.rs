//! Rewrites the segments that are not encrypted as new ones would be.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use tracing::info;

use super::{
    disk::{Disk, Step},
    frame::{self, Found},
    segment::{Segment, header},
};
use crate::{
    Keys, OpenError,
    encryption::{HEADER_BYTES, Seal},
};

/// Returns whether it rewrote a segment. The log must have been read and repaired: every frame is whole.
pub(super) fn reseal(dir: &Path, keys: &Keys) -> Result<bool, OpenError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| OpenError::Io { path, source }
    };
    let mut has_rewritten = false;
    for segment in Segment::list(dir).map_err(failed(dir))? {
        let path = &segment.path;
        let mut head = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(HEADER_BYTES as u64).read_to_end(&mut head));
        read.map_err(failed(path))?;
        if !keys.is_current(&head) {
            let old = keys.seal_of(path, &head)?;
            let steps = fs::read(path).and_then(|bytes| {
                let mut steps = rewritten(&segment, &bytes, old.as_ref(), keys)?;
                // A crash may have left the beginning of the next segment, written the old way.
                let next = Segment::at(dir, segment.number + 1).unfinished();
                steps.splice(..0, next.exists().then_some(Step::Remove(next)));
                Ok(steps)
            });
            steps
                .and_then(|steps| Disk::of(dir).perform(&steps))
                .map_err(failed(path))?;
            info!(segment = %path.display(), "rewritten for the present encryption key");
            has_rewritten = true;
        }
    }
    Ok(has_rewritten)
}

/// The steps that replace a segment with one that has the same frames. At every moment, the name refers to one of
/// the two.
fn rewritten(
    segment: &Segment,
    bytes: &[u8],
    old: Option<&Seal>,
    keys: &Keys,
) -> io::Result<Vec<Step>> {
    let new = keys.new_seal();
    let mut copy = header(new.as_ref()).to_vec();
    let mut offset = header(old).len();
    loop {
        let payload = match frame::read(bytes, segment.number, offset) {
            Found::Frame(payload) => payload,
            Found::End => break,
            Found::Bad(reason) => return Err(io::Error::new(io::ErrorKind::InvalidData, reason)),
        };
        let content = frame::unseal(old, &bytes[payload.clone()], offset)?;
        let new_offset = copy.len() as u64;
        frame::write_sealed(
            &mut copy,
            new.as_ref(),
            &content,
            segment.number,
            new_offset,
        );
        offset = payload.end;
    }
    Ok(vec![
        Step::Create(segment.unfinished()),
        Step::Write(0, copy),
        Step::Sync,
        Step::Rename {
            from: segment.unfinished(),
            to: segment.path.clone(),
        },
        Step::SyncNames,
    ])
}
