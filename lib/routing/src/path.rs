//! The one spelling of a path that routes match (RFC 3986 §6.2.2).

use std::borrow::Cow;

use crate::{Refusal, pattern::SUBJECT_BYTES_MAX};

/// Decodes unreserved characters, merges slashes and removes dot segments. `%2F` and `%5C` stay, and separate nothing.
pub(crate) fn normalise(path: &str) -> Result<Cow<'_, str>, Refusal> {
    if !path.starts_with('/') {
        return Err(Refusal::BadPath);
    }
    let path = if is_plain(path.as_bytes()) {
        Cow::Borrowed(path)
    } else {
        let path = resolve(&respell(path).ok_or(Refusal::BadPath)?);
        if can_climb(&path) {
            return Err(Refusal::AmbiguousPath);
        }
        Cow::Owned(path)
    };
    if path.len() > SUBJECT_BYTES_MAX {
        return Err(Refusal::LongPath);
    }
    Ok(path)
}

/// Gives each character its one spelling. `None` for a backslash, a broken escape and NUL.
pub(crate) fn respell(text: &str) -> Option<String> {
    let mut spelled = String::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let (byte, is_literal) = if *first == b'%' {
            let byte = unescape(after)?;
            rest = &after[2..];
            (byte, is_unreserved(byte))
        } else {
            rest = after;
            (
                *first,
                first.is_ascii_graphic() && !b"?#<>`".contains(first),
            )
        };
        match (byte, is_literal) {
            (0, _) | (b'\\', true) => return None,
            (_, true) => spelled.push(char::from(byte)),
            (_, false) => push_escape(&mut spelled, byte),
        }
    }
    Some(spelled)
}

/// The other ways in which servers read a normalised path. Some decode reserved characters too, and take a backslash
/// for a slash. Some drop `;parameters`, and some do both, in either order.
pub(crate) fn lenient_readings(path: &str) -> Vec<String> {
    if !path.bytes().any(|byte| byte == b'%' || byte == b';') {
        return Vec::new();
    }
    let decode = |text: &str| decode_reserved(text).replace('\\', "/");
    let bare = |text: &str| Vec::from_iter(lenient_segments(text)).join("/");
    let decoded = decode(path);
    let mut readings = vec![resolve(&decoded)];
    if decoded.contains(';') {
        let others = [bare(path), decode(&bare(path)), bare(&decoded)];
        readings.extend(others.map(|reading| resolve(&reading)));
    }
    readings.dedup();
    readings.retain(|reading| reading.as_str() != path);
    readings
}

/// How servers that merge no slashes read a path as it was `sent`. `None` if a pod should not get that spelling at all.
pub(crate) fn unmerged_readings(sent: &str) -> Option<[String; 3]> {
    if !sent.is_ascii() || sent.len() > SUBJECT_BYTES_MAX || can_climb(sent) {
        return None;
    }
    let spelled = respell(sent)?;
    Some([sent.to_owned(), decode_reserved(&spelled), spelled])
}

/// Whether some server finds a dot segment in `path`.
pub(crate) fn can_climb(path: &str) -> bool {
    lenient_segments(&decode_reserved(path)).any(|segment| matches!(segment, "." | ".."))
}

/// Escapes all but the unreserved characters, for a value in a query.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if is_unreserved(byte) {
            escaped.push(char::from(byte));
        } else {
            push_escape(&mut escaped, byte);
        }
    }
    escaped
}

fn is_plain(path: &[u8]) -> bool {
    let mut previous = 0;
    path.iter().all(|&byte| {
        let is_plain = match byte {
            b'/' | b'.' => previous != b'/',
            b'%' | b'\\' | b'?' | b'#' | b'<' | b'>' | b'`' => false,
            _ => byte.is_ascii_graphic(),
        };
        previous = byte;
        is_plain
    })
}

/// Removes empty and dot segments. A path that ends in one keeps a slash at its end.
fn resolve(path: &str) -> String {
    let mut resolved = String::with_capacity(path.len());
    let mut is_directory = true;
    for segment in path.split('/') {
        is_directory = matches!(segment, "" | "." | "..");
        if segment == ".." {
            resolved.truncate(resolved.rfind('/').unwrap_or(0));
        } else if !is_directory {
            resolved.push('/');
            resolved.push_str(segment);
        }
    }
    if is_directory {
        resolved.push('/');
    }
    resolved
}

/// Decodes the characters that a route can spell in two ways.
fn decode_reserved(path: &str) -> String {
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match unescape(part.as_bytes()) {
            Some(byte) if byte.is_ascii_graphic() && !b"%?#<>`".contains(&byte) => {
                decoded.push(char::from(byte));
                decoded.push_str(&part[2..]);
            }
            _ => decoded.extend(["%", part]),
        }
    }
    decoded
}

fn lenient_segments(decoded: &str) -> impl Iterator<Item = &str> {
    (decoded.split(['/', '\\'])).map(|segment| segment.split_once(';').map_or(segment, |s| s.0))
}

/// The byte that the two hexadecimal digits at the start of `digits` stand for.
fn unescape(digits: &[u8]) -> Option<u8> {
    let digit = |at: usize| char::from(*digits.get(at)?).to_digit(16);
    u8::try_from(digit(0)? * 16 + digit(1)?).ok()
}

fn push_escape(text: &mut String, byte: u8) {
    let digit = |value: u8| char::from(b"0123456789ABCDEF"[usize::from(value)]);
    text.extend(['%', digit(byte >> 4), digit(byte & 15)]);
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}
