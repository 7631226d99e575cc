//! Checks a service's key `health`.

use std::path::Path;

use fairlead_api::balancing::{BrokenRule, CheckKind};
use fairlead_health::{Pattern, dns_name, dns_record};
use nix::unistd::{AccessFlags, User, access};
use serde_saphyr::{Location, Spanned};

use super::Checker;
use crate::file::{Health, Invalid, Service};

/// The longest datagram that fits every IPv6 path unfragmented.
const DATAGRAM_BYTES_MAX: usize = 1232;

/// A key of `health`, its location, and its problem.
type Fault = (&'static str, Location, String);

impl Checker<'_> {
    pub(super) fn check_health(
        &self,
        at: &str,
        service: &Service,
        health: &Spanned<Health>,
    ) -> Result<(), Invalid> {
        let (health, location) = (&health.value, health.referenced);
        if let Some(port) = &health.port {
            self.check_port(format!("{at}.port"), port)?;
        }
        check_common(health, location)
            .and_then(|()| check_kind(health))
            .and_then(|()| check_values(health))
            .and_then(|()| check_missing(service, health, location))
            .map_err(|(key, location, problem)| {
                self.invalid(format!("{at}.{key}"), location, &problem)
            })
    }
}

/// Applies the rules that a Service's annotation has too.
fn check_common(health: &Health, location: Location) -> Result<(), Fault> {
    health
        .asked()
        .check()
        .map_err(|BrokenRule { field, rule }| {
            let told = match field {
                "port" => health.port.as_ref().map(|port| port.referenced),
                "path" => health.path.as_ref().map(|path| path.referenced),
                "rise" => Some(health.rise.referenced),
                "fall" => Some(health.fall.referenced),
                _ => None,
            };
            (field, told.unwrap_or(location), rule)
        })
}

/// Refuses keys that the kind of check would ignore.
fn check_kind(health: &Health) -> Result<(), Fault> {
    use CheckKind::{Dns, Http, Https, Script, Udp};
    let location_of = |text: &Option<Spanned<String>>| text.as_ref().map(|text| text.referenced);
    let keys: [(_, _, &[CheckKind]); 9] = [
        ("host", location_of(&health.host), &[Http, Https]),
        (
            "status",
            health.status.first().map(|one| one.referenced),
            &[Http, Https],
        ),
        ("body", location_of(&health.body), &[Http, Https, Udp, Dns]),
        ("send", location_of(&health.send), &[Udp]),
        ("send_hex", location_of(&health.send_hex), &[Udp]),
        ("name", location_of(&health.name), &[Dns]),
        ("record", location_of(&health.record), &[Dns]),
        (
            "command",
            health.command.first().map(|one| one.referenced),
            &[Script],
        ),
        ("user", location_of(&health.user), &[Script]),
    ];
    let kind = health.check.0;
    for (key, location, kinds) in keys {
        if let Some(location) = location
            && !kinds.contains(&kind)
        {
            return Err((key, location, format!("{kind} has no {key}")));
        }
    }
    Ok(())
}

fn check_values(health: &Health) -> Result<(), Fault> {
    check_text("host", health.host.as_ref(), |host| {
        let is_plain = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_graphic());
        require(is_plain, "must be printable ASCII without spaces")
    })?;
    for status in &health.status {
        let is_status = status.value.first >= 100 && status.value.last <= 599;
        require(is_status, "must be from 100 to 599")
            .map_err(|problem| ("status", status.referenced, problem))?;
    }
    check_text("body", health.body.as_ref(), |body| {
        require(!body.is_empty(), "is empty; \"^\" matches any reply")?;
        Pattern::new(body).map(drop)
    })?;
    let check_datagram = |_: &str| {
        require(
            health.send.is_none() || health.send_hex.is_none(),
            "give `send` or `send_hex`, not both",
        )?;
        let datagram = health
            .datagram()
            .ok_or("must be pairs of hexadecimal digits")?;
        let problem = format!("is longer than {DATAGRAM_BYTES_MAX} bytes");
        require(datagram.len() <= DATAGRAM_BYTES_MAX, &problem)
    };
    check_text("send_hex", health.send_hex.as_ref(), check_datagram)?;
    check_text("send", health.send.as_ref(), check_datagram)?;
    check_text("name", health.name.as_ref(), |name| {
        dns_name(name).map(drop)
    })?;
    check_text("record", health.record.as_ref(), |record| {
        dns_record(record).map(drop)
    })?;
    check_text("command", health.command.first(), |program| {
        let path = Path::new(program);
        let problem = if !path.is_absolute() {
            "is not the absolute path of a program"
        } else if !path.is_file() {
            "is not a file on this machine"
        } else if access(path, AccessFlags::X_OK).is_err() {
            "is not executable: run `chmod +x` on it"
        } else {
            return Ok(());
        };
        Err(format!("{program:?} {problem}"))
    })?;
    check_text("user", health.user.as_ref(), |user| {
        let exists = matches!(User::from_name(user), Ok(Some(_)));
        require(exists, &format!("there is no user {user:?}"))
    })
}

fn check_missing(service: &Service, health: &Health, location: Location) -> Result<(), Fault> {
    let needs_port = match health.check.0 {
        CheckKind::Script if health.command.is_empty() => {
            return Err(("command", location, "is missing".to_owned()));
        }
        CheckKind::Script => health
            .command
            .iter()
            .any(|word| word.value.contains("{port}")),
        CheckKind::Ping => false,
        CheckKind::Tcp | CheckKind::Http | CheckKind::Https | CheckKind::Udp | CheckKind::Dns => {
            true
        }
    };
    let has_port = health.port.is_some()
        || !service.is_grouped()
        || service
            .backends
            .iter()
            .all(|backend| backend.port.is_some());
    require(
        has_port || !needs_port,
        "is missing: the service's ports are grouped, so name the one to check",
    )
    .map_err(|problem| ("port", location, problem))
}

fn check_text(
    key: &'static str,
    text: Option<&Spanned<String>>,
    rule: impl FnOnce(&str) -> Result<(), String>,
) -> Result<(), Fault> {
    text.map_or(Ok(()), |text| {
        rule(&text.value).map_err(|problem| (key, text.referenced, problem))
    })
}

fn require(holds: bool, problem: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| problem.to_owned())
}
