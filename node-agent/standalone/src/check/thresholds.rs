//! Checks a service's affinity prefix, quorum and limits of connections.

use super::Checker;
use crate::file::{Invalid, Service};

impl Checker<'_> {
    pub(super) fn check_affinity(&self, at: &str, service: &Service) -> Result<(), Invalid> {
        let Some(prefix) = &service.affinity_prefix else {
            return Ok(());
        };
        let is_outside =
            |length: Option<u16>, bits| length.is_some_and(|one| !(1..=bits).contains(&one));
        let (field, problem) = if service.affinity.is_none() {
            ("", "needs `affinity`")
        } else if is_outside(prefix.value.ipv4, 32) {
            (".ipv4", "must be from 1 to 32")
        } else if is_outside(prefix.value.ipv6, 128) {
            (".ipv6", "must be from 1 to 128")
        } else {
            return Ok(());
        };
        Err(self.invalid(
            format!("{at}.affinity_prefix{field}"),
            prefix.referenced,
            problem,
        ))
    }

    /// A quorum above the servers' total weight is allowed: draining servers lowers that total.
    pub(super) fn check_quorum(&self, at: &str, service: &Service) -> Result<(), Invalid> {
        let (field, number, problem) = match (&service.quorum, &service.hysteresis) {
            (Some(quorum), _) if quorum.value == 0 => ("quorum", quorum, "must be at least 1"),
            (None, Some(margin)) => ("hysteresis", margin, "needs `quorum`"),
            (Some(quorum), Some(margin)) if margin.value > quorum.value => {
                ("hysteresis", margin, "must not exceed `quorum`")
            }
            (Some(_), _) | (None, None) => return Ok(()),
        };
        Err(self.invalid(format!("{at}.{field}"), number.referenced, problem))
    }

    pub(super) fn check_limits(&self, at: &str, service: &Service) -> Result<(), Invalid> {
        for (index, backend) in service.backends.iter().enumerate() {
            let (field, number, problem) = match (&backend.max_connections, &backend.resume_below) {
                (Some(max), _) if max.value == 0 => (
                    "max_connections",
                    max,
                    "must be at least 1; leave it out for no limit",
                ),
                (None, Some(low)) => ("resume_below", low, "needs `max_connections`"),
                (Some(max), Some(low)) if !(1..=max.value).contains(&low.value) => {
                    ("resume_below", low, "must be from 1 to `max_connections`")
                }
                (Some(_), _) | (None, None) => continue,
            };
            let field = format!("{at}.backends[{index}].{field}");
            return Err(self.invalid(field, number.referenced, problem));
        }
        Ok(())
    }
}
