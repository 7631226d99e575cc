//! The rules of a router's `track`, of scripts, and of sync groups.

use std::collections::HashSet;

use super::Checker;
use crate::file::{Invalid, failover::Failover, track::Track};

impl Checker<'_> {
    pub(super) fn check_tracks(&self, failover: &Failover) -> Result<(), Invalid> {
        for (index, router) in failover.routers.iter().enumerate() {
            for (position, track) in router.track.iter().enumerate() {
                if let Some((key, problem)) = problem_of_track(&track.value) {
                    let field = format!("failover.routers[{index}].track[{position}].{key}");
                    return Err(self.invalid(field, track.referenced, problem));
                }
            }
        }
        for script in failover.scripts() {
            let program = script.program;
            if program.is_empty() || program.contains('/') && !program.starts_with('/') {
                let field = format!("{}.{}", script.at, script.key);
                let problem = "must begin with a program's name or its absolute path";
                return Err(self.invalid(field, script.location, problem));
            }
        }
        Ok(())
    }

    pub(super) fn check_groups(&self, failover: &Failover) -> Result<(), Invalid> {
        let mut routers = HashSet::new();
        for (index, router) in failover.routers.iter().enumerate() {
            if let Some(name) = &router.name
                && !routers.insert(&name.value)
            {
                let field = format!("failover.routers[{index}].name");
                return Err(self.invalid(field, name.referenced, "is another router's too"));
            }
        }
        let (mut groups, mut members) = (HashSet::new(), HashSet::new());
        for (index, group) in failover.groups.iter().enumerate() {
            let wrong = |key: &str, location, problem| {
                Err(self.invalid(format!("failover.groups[{index}].{key}"), location, problem))
            };
            if !groups.insert(&group.name.value) {
                return wrong("name", group.name.referenced, "is another group's too");
            }
            if group.routers.is_empty() {
                return wrong("routers", group.name.referenced, "is empty");
            }
            for (position, member) in group.routers.iter().enumerate() {
                let key = format!("routers[{position}]");
                if !routers.contains(&member.value) {
                    return wrong(&key, member.referenced, "is no router's `name`");
                }
                if !members.insert(&member.value) {
                    return wrong(&key, member.referenced, "is in a group already");
                }
            }
        }
        Ok(())
    }
}

/// The first key of an entry that is wrong, and its problem.
fn problem_of_track(track: &Track) -> Option<(&'static str, &'static str)> {
    const ONLY_SCRIPTS: &str = "exists only for a script";
    const NO_INTERFACE: &str = "exists only for a script or a process";
    const POSITIVE: &str = "must be at least 1";
    let (is_script, is_interface) = (!track.script.is_empty(), track.interface.is_some());
    let kinds = [is_script, is_interface, track.process.is_some()];
    let has_one_kind = kinds.into_iter().filter(|is| *is).count() == 1;
    let rules = [
        (
            "script",
            !has_one_kind,
            "give exactly one of `interface`, `script` and `process`",
        ),
        ("process", track.process.as_deref() == Some(""), "is empty"),
        (
            "weight",
            track.weight.unsigned_abs() > 254,
            "must be from -254 to 254",
        ),
        ("user", track.user.is_some() && !is_script, ONLY_SCRIPTS),
        (
            "timeout",
            track.timeout.is_some() && !is_script,
            ONLY_SCRIPTS,
        ),
        (
            "interval",
            track.interval.is_some() && is_interface,
            NO_INTERFACE,
        ),
        ("rise", track.rise.is_some() && is_interface, NO_INTERFACE),
        ("fall", track.fall.is_some() && is_interface, NO_INTERFACE),
        ("rise", track.rise == Some(0), POSITIVE),
        ("fall", track.fall == Some(0), POSITIVE),
    ];
    let broken = rules.into_iter().find(|(_, is_broken, _)| *is_broken);
    broken.map(|(key, _, problem)| (key, problem))
}
