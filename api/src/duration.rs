//! Parses the durations in annotations, files and flags. Each caller checks its own limits.

use std::time::Duration;

pub use fairlead_cel::parse_duration as parse_go_nanos;

/// The reason why a text is not a duration. The message continues a sentence about the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The unit is missing or unknown.
    #[error("is no duration with its unit, such as 500ms, 30s, 15m or 1h")]
    Unit,
    /// The number is missing or exceeds 64 bits.
    #[error("does not begin with a number")]
    Number,
}

/// Parses a whole number followed by `ms`, `s`, `m`, `h` or `d`, or a sum of those such as `1h30m`.
/// The result saturates at `u64::MAX` milliseconds.
///
/// # Errors
/// The text has another form.
pub fn parse(text: &str) -> Result<Duration, Error> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut sum_ms = 0_u64;
    loop {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (number, after) = rest.split_at(digits);
        let letters = after.bytes().take_while(|it| !it.is_ascii_digit()).count();
        let (unit, next) = after.split_at(letters);
        sum_ms = sum_ms.saturating_add(milliseconds(number, unit)?);
        if next.is_empty() {
            return Ok(Duration::from_millis(sum_ms));
        }
        rest = next;
    }
}

fn milliseconds(number: &str, unit: &str) -> Result<u64, Error> {
    let unit_ms = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(Error::Unit),
    };
    let number: u64 = number.parse().map_err(|_| Error::Number)?;
    Ok(number.saturating_mul(unit_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_a_whole_number_and_a_unit() {
        for (text, expected_ms) in [
            ("0s", Ok(0)),
            ("500ms", Ok(500)),
            ("+3s", Ok(3_000)),
            ("2m", Ok(120_000)),
            ("1h", Ok(3_600_000)),
            ("7d", Ok(604_800_000)),
            ("1h30m", Ok(5_400_000)),
            ("1m0s5ms", Ok(60_005)),
            ("1h30", Err(Error::Unit)),
            ("9999999999999999999d", Ok(u64::MAX)),
            ("99999999999999999999d", Err(Error::Number)),
            ("s", Err(Error::Number)),
            ("3", Err(Error::Unit)),
            ("-1s", Err(Error::Unit)),
            ("1.5s", Err(Error::Unit)),
            ("1µ", Err(Error::Unit)),
        ] {
            assert_eq!(
                parse(text),
                expected_ms.map(Duration::from_millis),
                "{text}"
            );
        }
    }
}
