//! A node's readers of registries' responses.

use std::path::Component;

use fairlead_images::codec::{Challenge, list_layer};
use http::HeaderValue;

use crate::{Outcome, Refusal};

const BLOCK_BYTES: usize = 512;
/// The offsets of a header's type, name, size, link, mode, owner, time, magic, and of GNU's map of a sparse file.
const FIELDS: [usize; 9] = [156, 0, 124, 157, 100, 108, 136, 257, 386];
const CHECKSUM: std::ops::Range<usize> = 148..156;

/// The input spells a tar without its padding and checksums, which a fuzzer would rarely get right. `~` separates
/// parts, each of which fills whole blocks. A part that begins with `H` is a header, and `|` separates its fields.
///
/// # Errors
/// The node refuses the layer.
pub fn tar(input: &[u8]) -> Outcome {
    let blocks = Vec::from_iter(input.split(|byte| *byte == b'~').flat_map(blocks_of));
    let listed = list_layer(&blocks[..]).map_err(Refusal::new)?;
    for (path, mode) in &listed {
        let mut parts = path.components();
        assert!(parts.all(|part| matches!(part, Component::Normal(_))));
        assert!(*mode <= 0o7777);
    }
    // The end of an archive may be missing, but no zeros may follow gzip or zstd. Their magic numbers are not text.
    let is_text = |byte: &u8| byte.is_ascii_graphic() || *byte == 0;
    if blocks.iter().take(4).all(is_text) {
        let ended = [blocks, vec![0; 2 * BLOCK_BYTES]].concat();
        assert!(list_layer(&ended[..]).is_ok_and(|again| again == listed));
    }
    Ok(())
}

fn blocks_of(part: &[u8]) -> Vec<u8> {
    let Some(fields) = part.strip_prefix(b"H") else {
        let mut content = part.to_vec();
        content.resize(part.len().next_multiple_of(BLOCK_BYTES), 0);
        return content;
    };
    let mut header = vec![0; BLOCK_BYTES];
    for (field, offset) in fields.split(|byte| *byte == b'|').zip(FIELDS) {
        let length = field.len().min(BLOCK_BYTES - offset);
        header[offset..offset + length].copy_from_slice(&field[..length]);
    }
    header[CHECKSUM].fill(b' ');
    let sum: u32 = header.iter().copied().map(u32::from).sum();
    header[CHECKSUM].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    header
}

/// The input is a registry's header `WWW-Authenticate`.
///
/// # Errors
/// The node knows no such way to log in.
pub fn challenge(input: &[u8]) -> Outcome {
    let header = HeaderValue::from_bytes(input).map_err(Refusal::new)?;
    let read = Challenge::parse(&header).ok_or_else(|| Refusal::new("it is unknown"))?;
    if let Challenge::Bearer { realm, scopes, .. } = &read {
        let text = header.to_str().unwrap();
        assert!(
            scopes
                .iter()
                .chain([realm])
                .all(|part| text.contains(part.as_str()))
        );
    }
    Ok(())
}
