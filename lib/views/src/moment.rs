//! Reads a point in time from the command line or from a query.

use jiff::{Span, SpanRelativeTo, Timestamp};

/// An age such as `90m` or `1d`, or a time as in RFC 3339.
///
/// # Errors
/// A sentence that shows both forms.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    before(Timestamp::now(), text).ok_or_else(|| {
        "give an age such as 30m, 12h or 1d, or a time with its offset, such as 2026-12-28T22:00:00Z".to_owned()
    })
}

fn before(now: Timestamp, text: &str) -> Option<Timestamp> {
    text.parse::<Timestamp>().ok().or_else(|| {
        let span: Span = text.parse().ok()?;
        let age = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        now.checked_sub(age.abs()).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_an_age_or_has_an_offset() {
        let now = "2026-12-29T08:00:00Z".parse().unwrap();
        for (text, expected) in [
            ("1h30m", Some("2026-12-29T06:30:00Z")),
            ("1d", Some("2026-12-28T08:00:00Z")),
            ("2026-12-28T22:00:00+01:00", Some("2026-12-28T21:00:00Z")),
            ("2026-12-28T22:00:00", None),
            ("12", None),
        ] {
            let time = before(now, text).map(|time| time.to_string());
            assert_eq!(time.as_deref(), expected, "{text}");
        }
    }
}
