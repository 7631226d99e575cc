//! Reads the small text files of cgroups, `/proc` and `/sys`.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use memchr::memmem;

const READ_BYTES: usize = 4_096;
/// The kernel fills a read up to a page unless the file ends, and these files have short lines. So a shorter read is
/// the last one.
const SHORT_READ_BYTES: usize = 2_048;

/// A file's text. Most take three system calls, where `fs::read_to_string` makes up to ten.
pub(crate) fn try_read(dir: &Path, name: &str) -> io::Result<String> {
    let mut buffer = Vec::new();
    let length = read_whole(&File::open(dir.join(name))?, &mut buffer)?;
    Ok(text_of(&buffer[..length]).into_owned())
}

/// Reads from the start, wherever an earlier read has ended. Returns the length of the text in `buffer`.
pub(crate) fn read_whole(file: &File, buffer: &mut Vec<u8>) -> io::Result<usize> {
    let mut length = 0;
    loop {
        buffer.resize(length + READ_BYTES, 0);
        let count = file.read_at(&mut buffer[length..], length as u64)?;
        length += count;
        if count < SHORT_READ_BYTES {
            return Ok(length);
        }
    }
}

/// As `String::from_utf8_lossy`, which checks even ASCII byte by byte.
pub(crate) fn text_of(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// As [`try_read`], but a file that cannot be read is empty.
pub(crate) fn read(dir: &Path, name: &str) -> String {
    try_read(dir, name).unwrap_or_default()
}

pub(crate) fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

/// The number behind `name`, in lines of a name and a number.
pub(crate) fn find_field(text: &str, name: &str) -> Option<u64> {
    memmem::find_iter(text.as_bytes(), name).find_map(|start| {
        let is_at_line_start = start == 0 || text[..start].ends_with('\n');
        let rest = text[start + name.len()..]
            .strip_prefix([' ', '\t'])
            .filter(|_| is_at_line_start)?;
        rest.split_ascii_whitespace().next().map(number)
    })
}

/// As [`find_field`], but a missing field is 0.
pub(crate) fn field(text: &str, name: &str) -> u64 {
    find_field(text, name).unwrap_or(0)
}

/// As [`field`] for each name.
pub(crate) fn fields<const N: usize>(text: &str, names: [&str; N]) -> [u64; N] {
    names.map(|name| field(text, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_any_length_is_read_whole() {
        let dir = tempfile::tempdir().unwrap();
        for length in [0, 1, 2_048, 4_096, 4_097, 10_000] {
            let text = "x".repeat(length);
            std::fs::write(dir.path().join("file"), &text).unwrap();
            assert_eq!(read(dir.path(), "file"), text);
        }
    }

    #[test]
    fn field_is_found_by_its_whole_name() {
        let text = "anon_thp 1\nactive_anon 9\nanon 2\nVmRSS:\t   3 kB\n";
        let found = ["anon", "VmRSS:", "file"].map(|name| find_field(text, name));
        assert_eq!(found, [Some(2), Some(3), None]);
    }
}
