//! The setting that routes QUIC by connection id. Annotations, standalone files and the messages to
//! agents all use its text.

use std::{fmt, str::FromStr};

/// QUIC-LB's config ids. Its eighth marks a connection id as unroutable.
pub const CONFIGS: usize = 7;
/// The longest server id. QUIC-LB allows 15 bytes, but 8 already number every server.
const ID_BYTES_MAX: u8 = 8;

/// How a service's servers put their ids into connection ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `katran`: any of Katran's versions 1, 2 and 3.
    Katran,
    /// `msquic`: a random byte, and then a little-endian id of four bytes.
    Msquic,
    /// `quic-lb config0=3`: QUIC-LB without encryption. It holds the bytes of a server id for each config
    /// id, or 0 if that config is not in use.
    QuicLb([u8; CONFIGS]),
}

impl Format {
    /// The largest server id that some version or config can hold.
    pub fn id_max(self) -> u64 {
        largest(match self {
            Self::Katran | Self::Msquic => 4,
            Self::QuicLb(lengths) => lengths.into_iter().fold(1, u8::max),
        })
    }

    /// The largest server id that every version or config can hold.
    pub fn common_id_max(self) -> u64 {
        largest(match self {
            Self::Katran => 2,
            Self::Msquic => 4,
            Self::QuicLb(lengths) => {
                let used = lengths.into_iter().filter(|length| *length > 0);
                used.fold(ID_BYTES_MAX, u8::min)
            }
        })
    }
}

fn largest(bytes: u8) -> u64 {
    u64::MAX >> (64 - 8 * u32::from(bytes))
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.to_ascii_lowercase().replace(',', " ");
        let words = Vec::from_iter(text.split_ascii_whitespace());
        match words.as_slice() {
            ["katran"] => Ok(Self::Katran),
            ["msquic"] => Ok(Self::Msquic),
            ["quic-lb", configs @ ..] if !configs.is_empty() => lengths(configs).map(Self::QuicLb),
            _ => Err(
                "must be `katran`, `msquic`, or `quic-lb` and the bytes of a server id in each config, \
                      such as `quic-lb config0=3`"
                    .to_owned(),
            ),
        }
    }
}

fn lengths(configs: &[&str]) -> Result<[u8; CONFIGS], String> {
    let mut lengths = [0; CONFIGS];
    for word in configs {
        let (name, bytes) = word.split_once('=').unwrap_or((word, ""));
        let config = name
            .strip_prefix("config")
            .and_then(|id| id.parse::<usize>().ok());
        let Some(length) = config.and_then(|id| lengths.get_mut(id)) else {
            return Err(format!("{name:?} is none of config0 to config6"));
        };
        if *length != 0 {
            return Err(format!("{name} is given twice"));
        }
        *length = match bytes.parse::<u8>() {
            Ok(bytes @ 1..=ID_BYTES_MAX) => bytes,
            _ => {
                return Err(format!(
                    "{name}: a server id must have 1 to {ID_BYTES_MAX} bytes"
                ));
            }
        };
    }
    Ok(lengths)
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lengths = match self {
            Self::Katran => return f.write_str("katran"),
            Self::Msquic => return f.write_str("msquic"),
            Self::QuicLb(lengths) => lengths,
        };
        f.write_str("quic-lb")?;
        let mut used = lengths.iter().enumerate().filter(|(_, bytes)| **bytes > 0);
        used.try_for_each(|(config, bytes)| write!(f, " config{config}={bytes}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_read_and_written_and_bounds_its_ids() {
        for (text, written, common, most) in [
            ("Katran", "katran", 0xffff, 0xffff_ffff),
            ("MsQuic", "msquic", 0xffff_ffff, 0xffff_ffff),
            ("quic-lb config0=1", "quic-lb config0=1", 0xff, 0xff),
            (
                " quic-lb config6=8,config1=3",
                "quic-lb config1=3 config6=8",
                0xff_ffff,
                u64::MAX,
            ),
        ] {
            let format: Format = text.parse().unwrap();
            assert_eq!(format.to_string(), written);
            assert_eq!((format.common_id_max(), format.id_max()), (common, most));
        }
    }

    #[test]
    fn wrong_format_says_what_is_expected() {
        for (text, told) in [
            ("true", "must be `katran`, `msquic`, or"),
            ("quic-lb", "such as `quic-lb config0=3`"),
            ("katran config0=3", "must be `katran`, `msquic`, or"),
            ("quic-lb config7=3", "none of config0 to config6"),
            ("quic-lb config0=3 key=00", "\"key\" is none of"),
            ("quic-lb config0=9", "1 to 8 bytes"),
            ("quic-lb config0", "1 to 8 bytes"),
            ("quic-lb config0=3 config0=4", "given twice"),
        ] {
            let error = text.parse::<Format>().unwrap_err();
            assert!(error.contains(told), "{text}: {error}");
        }
    }
}
