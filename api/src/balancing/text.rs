//! The small forms annotations are written in.

use std::time::Duration;

use crate::duration;

/// The words between commas or spaces.
pub(super) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_ascii_whitespace())
        .filter(|item| !item.is_empty())
}

/// `name=value` pairs between commas or spaces, in their order.
pub(super) fn pairs(text: &str) -> Result<Vec<(&str, &str)>, String> {
    items(text)
        .map(|item| match item.split_once('=') {
            Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok((name, value)),
            _ => Err(format!("{item:?} is not of the form name=value")),
        })
        .collect()
}

/// Parses a [`duration`]. In an annotation, a number without a unit means seconds.
pub(super) fn milliseconds(text: &str) -> Result<u32, String> {
    let bare = text.parse().map(Duration::from_secs);
    bare.or_else(|_| duration::parse(text))
        .ok()
        .and_then(|duration| duration.as_millis().try_into().ok())
        .ok_or_else(|| "must be a duration like 30s, 500ms, 15m or 1h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_in_every_unit() {
        for (text, expected) in [
            ("500ms", Some(500)),
            ("3", Some(3_000)),
            ("3s", Some(3_000)),
            ("2m", Some(120_000)),
            ("1h", Some(3_600_000)),
            ("1d", Some(86_400_000)),
            ("s", None),
            ("-1s", None),
            ("1w", None),
            ("5000000h", None),
        ] {
            assert_eq!(milliseconds(text).ok(), expected, "{text}");
        }
    }
}
