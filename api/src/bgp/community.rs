use std::{fmt, str::FromStr};

/// RFC 1997, RFC 7999 and RFC 8326.
const NAMES: [(&str, u32); 5] = [
    ("graceful-shutdown", 0xffff_0000),
    ("blackhole", 0xffff_029a),
    ("no-export", 0xffff_ff01),
    ("no-advertise", 0xffff_ff02),
    ("no-export-subconfed", 0xffff_ff03),
];

/// A tag of a route, which routers' policies match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Community {
    /// `64512:100`, or a name such as `no-export` (RFC 1997).
    Standard(u32),
    /// `4200000000:1:2` (RFC 8092).
    Large([u32; 3]),
}

impl FromStr for Community {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some((_, value)) = NAMES.iter().find(|(name, _)| *name == text) {
            return Ok(Self::Standard(*value));
        }
        let numbers: Result<Vec<u32>, _> = text.split(':').map(str::parse).collect();
        match numbers.as_deref() {
            Ok(&[high @ 0..=0xffff, low @ 0..=0xffff]) => Ok(Self::Standard((high << 16) | low)),
            Ok(&[global, first, second]) => Ok(Self::Large([global, first, second])),
            _ => Err(
                "must be two numbers of 16 bits (64512:100), three of 32 bits (4200000000:1:2), or a name such as no-export",
            ),
        }
    }
}

impl fmt::Display for Community {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Standard(value) => match NAMES.iter().find(|(_, own)| *own == value) {
                Some((name, _)) => f.write_str(name),
                None => write!(f, "{}:{}", value >> 16, value & 0xffff),
            },
            Self::Large([global, first, second]) => write!(f, "{global}:{first}:{second}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn community_is_written_as_it_is_read() {
        for (text, expected) in [
            ("1:2", Community::Standard(0x0001_0002)),
            ("no-export", Community::Standard(0xffff_ff01)),
            ("4200000000:1:2", Community::Large([4_200_000_000, 1, 2])),
        ] {
            assert_eq!(text.parse(), Ok(expected));
            assert_eq!(expected.to_string(), text);
        }
        for wrong in ["", "1", "65536:1", "1:2:3:4", "1:-2", "noexport"] {
            assert!(wrong.parse::<Community>().is_err(), "{wrong}");
        }
    }
}
