//! The key `health` of a service.

use fairlead_api::balancing::{CheckKind, HealthCheck};
use serde::Deserialize;
use serde_saphyr::Spanned;

use super::{TIMEOUT_MILLISECONDS, default_fall, default_interval, default_rise, or};
use crate::field::{Interval, Milliseconds, Word};

/// A health check of real servers.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Health {
    /// `tcp` connects, `http` and `https` expect a status, `ping` expects an echo reply, `udp` sends a
    /// datagram, `dns` asks a question, and `script` runs a program.
    pub(crate) check: Word<CheckKind>,
    /// The port to check [default: the server's port].
    #[serde(default)]
    pub(crate) port: Option<Spanned<u16>>,
    /// The path that `http` and `https` request [default: `/`].
    #[serde(default)]
    pub(crate) path: Option<Spanned<String>>,
    /// The Host header and TLS server name of `http` and `https` [default: the server's address].
    #[serde(default)]
    pub(crate) host: Option<Spanned<String>>,
    /// The statuses that `http` and `https` accept [default: `200-399`].
    #[serde(default)]
    pub(crate) status: Vec<Spanned<Interval>>,
    /// A regular expression for the reply of `http`, `https`, `udp` or `dns` [default: any reply].
    #[serde(default)]
    pub(crate) body: Option<Spanned<String>>,
    /// The text that `udp` sends [default: an empty datagram].
    #[serde(default)]
    pub(crate) send: Option<Spanned<String>>,
    /// Replaces `send` for binary data: pairs of hexadecimal digits, in quotes.
    #[serde(default)]
    pub(crate) send_hex: Option<Spanned<String>>,
    /// The name that `dns` asks for [default: `.`].
    #[serde(default)]
    pub(crate) name: Option<Spanned<String>>,
    /// The record type that `dns` asks for [default: `SOA`].
    #[serde(default)]
    pub(crate) record: Option<Spanned<String>>,
    /// The program of `script`, by its absolute path, and its arguments. `{address}` and `{port}`
    /// stand for the server's.
    #[serde(default)]
    pub(crate) command: Vec<Spanned<String>>,
    /// The user who runs `script` [default: the agent's].
    #[serde(default)]
    pub(crate) user: Option<Spanned<String>>,
    /// The time between two checks.
    #[serde(
        default = "default_interval",
        deserialize_with = "or::default_interval"
    )]
    pub(crate) interval: Milliseconds,
    /// How long a server may take to answer. The default shrinks to `interval` if that is shorter.
    #[serde(default)]
    pub(crate) timeout: Option<Milliseconds>,
    /// An unhealthy server returns after this many successes in a row.
    #[serde(default = "default_rise", deserialize_with = "or::default_rise")]
    pub(crate) rise: Spanned<u32>,
    /// A server becomes unhealthy after this many failures in a row.
    #[serde(default = "default_fall", deserialize_with = "or::default_fall")]
    pub(crate) fall: Spanned<u32>,
}

impl Health {
    /// The datagram of `udp`. `None` if `send_hex` is malformed.
    pub(crate) fn datagram(&self) -> Option<Vec<u8>> {
        let Some(hex) = &self.send_hex else {
            return Some(
                self.send
                    .iter()
                    .flat_map(|text| text.value.bytes())
                    .collect(),
            );
        };
        let digits = hex.value.chars().filter(|digit| !digit.is_whitespace());
        let digits: Vec<u32> = digits
            .map(|digit| digit.to_digit(16))
            .collect::<Option<_>>()?;
        let byte = |pair: &[u32]| Some((pair[0] * 16 + pair.get(1)?) as u8);
        digits.chunks(2).map(byte).collect()
    }

    /// The part of the check that a Service's annotation can give too.
    pub(crate) fn asked(&self) -> HealthCheck {
        let kind = self.check.0;
        let path = match &self.path {
            Some(path) => &path.value,
            None if matches!(kind, CheckKind::Http | CheckKind::Https) => "/",
            None => "",
        };
        let interval_milliseconds = self.interval.0;
        HealthCheck {
            kind,
            port: self.port.as_ref().map_or(0, |port| port.value),
            path: path.to_owned(),
            interval_milliseconds,
            timeout_milliseconds: match self.timeout {
                Some(timeout) => timeout.0,
                None => TIMEOUT_MILLISECONDS.min(interval_milliseconds),
            },
            rise: self.rise.value,
            fall: self.fall.value,
        }
    }
}
