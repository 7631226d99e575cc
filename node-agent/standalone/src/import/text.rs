//! Reads text as editors and shells save it.

use std::{
    fs,
    io::{self, Read},
    path::Path,
};

use anyhow::Context;

/// The text of a file, or of standard input for `-`. Its lines end with `\n`.
pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    let bytes = if path == Path::new("-") {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        fs::read(path)
    };
    let bytes = bytes.with_context(|| format!("cannot read {}", path.display()))?;
    let text = decode(&bytes).replace("\r\n", "\n").replace('\r', "\n");
    // Joined files have byte order marks in the middle, and DOS ends a file with Ctrl-Z.
    Ok(text.replace(['\u{feff}', '\u{200b}', '\u{1a}'], ""))
}

fn decode(bytes: &[u8]) -> String {
    let utf_16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<_> = bytes.as_chunks::<2>().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf_16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf_16(u16::from_be_bytes),
        // Other encodings occur in comments, where Latin-1 is as good as any.
        _ => bytes.utf8_chunks().fold(String::new(), |mut text, chunk| {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().copied().map(char::from));
            text
        }),
    }
}
