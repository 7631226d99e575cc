//! Values of the file that are more than their YAML type: durations with their unit, ranges, seeds.

use std::{fmt, marker::PhantomData};

use fairlead_api::duration;
use serde::{
    Deserialize, Deserializer,
    de::{Error, IntoDeserializer, MapAccess, Visitor, value::MapAccessDeserializer},
};

/// The longest duration that is taken, a day: longer ones are mistakes of the unit.
const DURATION_MILLISECONDS_MAX: u128 = 24 * 3600 * 1000;

/// A duration of whole seconds, "90s" or "15m".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seconds(pub(crate) u32);

/// A duration, "500ms" or "2s".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Milliseconds(pub(crate) u32);

/// A number, or a range such as "200-299" that includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Interval {
    pub(crate) first: u16,
    pub(crate) last: u16,
}

/// An entry of a service's `ports`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ports {
    /// A port or a range.
    Listed(Interval),
    /// Every port that no other service has at the same VIP.
    All,
}

/// Keys the flow hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seed(pub(crate) [u8; 16]);

/// One of a few words, in whatever case: `MAGLEV` and `Maglev` are `maglev`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Word<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Word<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?.to_ascii_lowercase();
        T::deserialize(text.into_deserializer()).map(Self)
    }
}

impl Interval {
    pub(crate) fn of(number: u16) -> Self {
        Self {
            first: number,
            last: number,
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        (first <= last).then_some(Self { first, last })
    }
}

impl Ports {
    /// The port, if this is just one.
    pub(crate) fn single(self) -> Option<u16> {
        match self {
            Self::Listed(Interval { first, last }) if first == last => Some(first),
            Self::Listed(_) | Self::All => None,
        }
    }
}

impl<'de> Deserialize<'de> for Interval {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = deserializer.deserialize_any(Scalar)?;
        let problem = "has to be a number, or a rising range such as 200-299";
        Self::parse(&text).ok_or_else(|| D::Error::custom(problem))
    }
}

impl<'de> Deserialize<'de> for Ports {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = deserializer.deserialize_any(Scalar)?;
        if text.eq_ignore_ascii_case("all") {
            return Ok(Self::All);
        }
        let problem = "has to be a port up to 65535, a rising range such as 6000-6063, or `all`";
        Interval::parse(&text)
            .map(Self::Listed)
            .ok_or_else(|| D::Error::custom(problem))
    }
}

/// Reads a whole number or a string, as text.
struct Scalar;

impl Visitor<'_> for Scalar {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number or a range")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }
}

/// A struct whose commonest form may be written as one word.
pub(crate) trait Shorthand: Sized {
    /// Describes both forms, for errors.
    const EXPECTED: &str;

    fn short(word: &str) -> Result<Self, String>;

    /// The reader that serde derives with `remote = "Self"`.
    fn long<'de, D: Deserializer<'de>>(fields: D) -> Result<Self, D::Error>;
}

/// Reads either form. An untagged enum would lose the errors' texts and locations.
pub(crate) fn short_or_long<'de, D: Deserializer<'de>, T: Shorthand>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_any(EitherForm(PhantomData))
}

struct EitherForm<T>(PhantomData<T>);

impl<'de, T: Shorthand> Visitor<'de> for EitherForm<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(T::EXPECTED)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<T, E> {
        T::short(word).map_err(E::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
        T::long(MapAccessDeserializer::new(fields))
    }
}

impl fmt::Debug for Seed {
    /// Who knows the seed can aim flows at one server.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed")
    }
}

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let milliseconds = deserializer.deserialize_any(Duration)?;
        match milliseconds % 1000 {
            0 => Ok(Self(milliseconds / 1000)),
            _ => Err(D::Error::custom("has to be whole seconds")),
        }
    }
}

impl<'de> Deserialize<'de> for Milliseconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Duration).map(Self)
    }
}

impl<'de> Deserialize<'de> for Seed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).ok_or_else(|| D::Error::custom("is not 32 hexadecimal digits"))
    }
}

impl Seed {
    /// Reads 32 hexadecimal digits.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_hexadecimal = text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok();
        let number = number.filter(|_| text.len() == 32 && is_hexadecimal)?;
        Some(Self(number.to_be_bytes()))
    }

    /// As [`Self::parse`] reads it.
    pub(crate) fn to_text(self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.0))
    }
}

/// Reads a number with its unit, as milliseconds.
struct Duration;

impl Visitor<'_> for Duration {
    type Value = u32;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration with its unit, such as 500ms, 30s, 15m or 1h")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u32, E> {
        milliseconds(text).map_err(|problem| E::custom(format!("\"{text}\" {problem}")))
    }
}

fn milliseconds(text: &str) -> Result<u32, String> {
    let duration = duration::parse(text).map_err(|error| error.to_string())?;
    match duration.as_millis() {
        0 => Err("is no time at all".to_owned()),
        value @ 1..=DURATION_MILLISECONDS_MAX => Ok(value as u32),
        _ => Err("is more than a day".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit_and_a_limit() {
        let cases = [
            ("250ms", Ok(250)),
            ("2s", Ok(2000)),
            ("15m", Ok(900_000)),
            ("24h", Ok(86_400_000)),
            ("25h", Err("is more than a day")),
            ("99999999999999999999s", Err("does not begin with a number")),
            ("0s", Err("is no time at all")),
            ("s", Err("does not begin with a number")),
            (
                "90",
                Err("is no duration with its unit, such as 500ms, 30s, 15m or 1h"),
            ),
            (
                "1.5s",
                Err("is no duration with its unit, such as 500ms, 30s, 15m or 1h"),
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(
                milliseconds(text),
                expected.map_err(str::to_owned),
                "{text}"
            );
        }
    }

    #[test]
    fn seed_is_read_as_it_is_written() {
        let text = "00112233445566778899aabbccddeeff";
        let seed = Seed::parse(text).unwrap();
        assert_eq!(seed.0[..4], [0, 0x11, 0x22, 0x33]);
        assert_eq!(seed.to_text(), text);
        for wrong in [
            "",
            "0011",
            "+0112233445566778899aabbccddeeff",
            &"g".repeat(32),
        ] {
            assert!(Seed::parse(wrong).is_none(), "{wrong}");
        }
    }
}
