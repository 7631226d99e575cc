//! The desired health check of a service, and its validation.

use std::time::Duration;

use fairlead_proto_node as proto;
use fairlead_types::balancing::CheckKind;
use fairlead_types::health_check::{DnsCheck, HttpCheck, ScriptCheck, UdpCheck};

use super::field::{Invalid, choice, invalid, nonzero, optional_port};

/// The health check of a service's real servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The kind of request.
    pub kind: HealthCheckKind,
    /// The port to check; `None` for the backend's own port.
    pub port: Option<u16>,
    /// The time between two checks.
    pub interval: Duration,
    /// The time to wait for a reply.
    pub timeout: Duration,
    /// The number of consecutive successes that make a server healthy.
    pub rise: u32,
    /// The number of consecutive failures that make a server unhealthy.
    pub fall: u32,
}

/// The kind of request that a health check sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheckKind {
    /// Opens a TCP connection.
    Tcp,
    /// Sends an HTTP request.
    Http(HttpCheck),
    /// Sends a datagram.
    Udp(UdpCheck),
    /// Asks a DNS question.
    Dns(DnsCheck),
    /// Runs a program.
    Script(ScriptCheck),
    /// Sends an ICMP echo request (RFC 792, RFC 4443).
    Ping,
}

impl HealthCheck {
    pub(super) fn check(at: &str, check: &proto::HealthCheck) -> Result<Self, Invalid> {
        let milliseconds =
            |name, value| nonzero(at, name, value).map(|value| Duration::from_millis(value.into()));
        Ok(Self {
            kind: check_kind(at, check)?,
            port: optional_port(at, "port", check.port)?,
            interval: milliseconds("interval_milliseconds", check.interval_milliseconds)?,
            timeout: milliseconds("timeout_milliseconds", check.timeout_milliseconds)?,
            rise: nonzero(at, "rise", check.rise)?,
            fall: nonzero(at, "fall", check.fall)?,
        })
    }
}

fn check_kind(at: &str, check: &proto::HealthCheck) -> Result<HealthCheckKind, Invalid> {
    let given = |text: &String| (!text.is_empty()).then(|| text.clone());
    let kind: CheckKind = choice(at, "kind", &check.kind)?;
    Ok(match kind {
        CheckKind::Tcp => HealthCheckKind::Tcp,
        CheckKind::Ping => HealthCheckKind::Ping,
        CheckKind::Http | CheckKind::Https if !check.path.starts_with('/') => {
            let problem = format!("\"{}\" does not begin with a slash", check.path);
            return Err(invalid(&format!("{at}.path"), problem));
        }
        CheckKind::Http | CheckKind::Https => {
            let status = |number| u16::try_from(number).unwrap_or(u16::MAX);
            let statuses = check.statuses.iter();
            HealthCheckKind::Http(HttpCheck {
                is_tls: kind == CheckKind::Https,
                path: check.path.clone(),
                host: given(&check.host),
                statuses: statuses
                    .map(|range| (status(range.first), status(range.last)))
                    .collect(),
                body: given(&check.body),
            })
        }
        CheckKind::Udp => HealthCheckKind::Udp(UdpCheck {
            send: check.send.to_vec(),
            body: given(&check.body),
        }),
        CheckKind::Dns => HealthCheckKind::Dns(DnsCheck {
            name: check.host.clone(),
            record: check.record.clone(),
            body: given(&check.body),
        }),
        CheckKind::Script if check.command.is_empty() => {
            return Err(invalid(&format!("{at}.command"), "is empty"));
        }
        CheckKind::Script => HealthCheckKind::Script(ScriptCheck {
            command: check.command.clone(),
            user: given(&check.user),
        }),
    })
}
