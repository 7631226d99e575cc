//! The parts of a tag: numbers, the words of pre-releases, and the hashes of commits.

use std::collections::HashSet;

const SEPARATORS: [char; 3] = ['-', '_', '.'];
const PRE_RELEASES: [&str; 9] = [
    "alpha", "beta", "canary", "dev", "nightly", "pre", "preview", "rc", "snapshot",
];

/// The positions at which a repository's tags have a commit's hash: a word's index, and its length.
///
/// One short hash in 27 has only digits. It is recognised by the other tags, which have a letter in that position.
pub(super) struct Commits(HashSet<(usize, usize)>);

impl Commits {
    pub(super) fn among<'a>(tags: impl Iterator<Item = &'a str>) -> Self {
        let words = tags.flat_map(|tag| tag.split(SEPARATORS).enumerate());
        // Letters only at the end, as in `20270104b`, count the builds of a day.
        let has_inner_letter = |word: &str| {
            let start = word.trim_end_matches(|one: char| one.is_ascii_alphabetic());
            start.contains(|one: char| one.is_ascii_alphabetic())
        };
        let hashes = words.filter(|(_, word)| could_be_hash(word) && has_inner_letter(word));
        Self(hashes.map(|(index, word)| (index, word.len())).collect())
    }

    /// `tag` without its hashes, which say nothing of its age.
    pub(super) fn remove(&self, tag: &str) -> String {
        let words = tag.split_inclusive(SEPARATORS).enumerate();
        let kept = words.map(|(index, with_separator)| {
            let word = with_separator.trim_end_matches(SEPARATORS);
            if could_be_hash(word) && self.0.contains(&(index, word.len())) {
                &with_separator[word.len()..]
            } else {
                with_separator
            }
        });
        kept.collect()
    }
}

fn could_be_hash(word: &str) -> bool {
    word.len() >= 7
        && word
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// If a word such as `rc` follows a version, returns the text before that word, and the word.
pub(super) fn pre_release(tag: &str) -> Option<(&str, &str)> {
    let (bytes, mut start) = (tag.as_bytes(), 0);
    let is_dotted = |it: &[u8]| it[0].is_ascii_digit() && it[1] == b'.' && it[2].is_ascii_digit();
    let dot = bytes.windows(3).position(is_dotted)?;
    let is_in_version = |byte: &&u8| byte.is_ascii_digit() || **byte == b'.';
    let version_end = dot + bytes[dot..].iter().take_while(is_in_version).count();
    for run in bytes.chunk_by(|one, next| one.is_ascii_alphabetic() == next.is_ascii_alphabetic()) {
        let end = start + run.len();
        let word = &tag[start..end];
        // Python's 3.14.0a1 and 3.14.0b2.
        let is_short = start == version_end
            && matches!(word, "a" | "b")
            && bytes.get(end).is_some_and(u8::is_ascii_digit);
        let is_long = PRE_RELEASES.iter().any(|it| it.eq_ignore_ascii_case(word));
        if start >= version_end && (is_short || is_long) {
            return Some((tag[..start].trim_end_matches(SEPARATORS), word));
        }
        start = end;
    }
    None
}

/// A key in which a longer number is greater.
pub(super) fn natural(tag: &str) -> Vec<(usize, &[u8])> {
    let parts = tag
        .as_bytes()
        .chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    let keys = parts.map(|part| {
        if !part[0].is_ascii_digit() {
            return (0, part);
        }
        let zeros = part.iter().take_while(|digit| **digit == b'0').count();
        (part.len() - zeros, &part[zeros..])
    });
    keys.collect()
}

/// A key for a decimal number. A float could not tell two times in nanoseconds apart.
pub(super) fn number(text: &str) -> Option<(u128, &str)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_decimal = fraction.bytes().all(|byte| byte.is_ascii_digit());
    let whole = whole.parse().ok().filter(|_| is_decimal)?;
    Some((whole, fraction.trim_end_matches('0')))
}
