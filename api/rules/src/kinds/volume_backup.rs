//! A schedule and a destination for the backups of claims.

use fairlead_api::field::{at, each};
use fairlead_api::names;
use fairlead_api::readiness;
use fairlead_api::resource::{Column, Definition};
use fairlead_api::status::FieldError;
use fairlead_api::table::age;
use fairlead_api::volume_backup::{
    BackupDestination, BackupRetention, VolumeBackup, VolumeBackupSpec, inner_path_rule,
};
use serde_json::Value;

use super::columns::{AGE, NAME, column, count, list, or_none, text, wide};
use super::cron_job::{schedule_rule, zone_rule};
use super::definition::{Builtin, builtin};
use super::network::READY_COLUMN;
use super::own;
use super::part::{Part, given};
use super::receiver::{address_rule, unless, url_rule};
use super::validation::metadata;

/// The kind VolumeBackup.
pub static VOLUME_BACKUP: Builtin = Builtin::new(|| {
    let definition = Definition {
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        ..builtin::<VolumeBackup>()
    };
    own::resource::<VolumeBackup>(definition, readiness::reported)
});

const PATTERNS_MAX: usize = 64;

const COLUMNS: &[Column] = &[
    NAME,
    column("Schedule", |backup, _| {
        if backup["spec"]["suspend"] == true {
            return "Suspended".into();
        }
        or_none(text(backup, "/spec/schedule"))
    }),
    READY_COLUMN,
    count("Claims", |backup, _| {
        list(backup, "/status/claims").len().into()
    }),
    // That of the claim which has waited longest. The stored times sort as text.
    column("Last-Backup", |backup, now| {
        let claims = list(backup, "/status/claims").iter();
        let oldest = claims.min_by_key(|&claim| text(claim, "/lastBackupTime"));
        let time = oldest.and_then(|claim| claim.get("lastBackupTime"));
        or_none(time.map_or_else(String::new, |_| age(time, now)))
    }),
    AGE,
    wide("Destination", |backup, _| {
        let locations = ["/s3/url", "/sftp/server", "/directory/claimName"];
        let locations = locations.map(|pointer| text(&backup["spec"]["destination"], pointer));
        or_none(locations.concat())
    }),
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_label);
    let spec = Part::<VolumeBackupSpec>::spec(new);
    at!(spec.claim_selector).selector(&mut errors);
    errors.extend(at!(spec.schedule).follows(short_schedule_rule));
    errors.extend(at!(spec.time_zone).follows(zone_rule));
    check_destination(&at!(spec.destination), &mut errors);
    errors.extend(at!(spec.secret_name).required_name(names::dns_1123_subdomain));
    check_retention(&at!(spec.keep), &mut errors);
    let exclude = at!(spec.exclude);
    errors.extend(exclude.items_at_most(PATTERNS_MAX));
    for pattern in exclude.items() {
        errors.extend(pattern.required_name(line_rule));
    }
    errors.extend(at!(spec.check_schedule).follows(short_schedule_rule));
    errors.extend(at!(spec.check_percent).between(0, 100));
    errors.extend(at!(spec.timeout_seconds).between(1, 30 * 86_400));
    for limit in given(each!(spec: memory_limit, cpu_limit)) {
        if limit.quantity().is_none_or(|amount| amount.value() <= 0) {
            errors.push(limit.invalid("must be a positive quantity, such as 2 or 512Mi"));
        }
    }
    let nodes = at!(spec.node_selector);
    for (key, value) in nodes.entries() {
        let broken = names::qualified_name(key).into_iter();
        errors.extend(broken.map(|rule| FieldError::invalid(&nodes.path, key, &rule)));
        errors.extend(value.follows(names::label_value));
    }
    errors
}

fn check_destination(destination: &Part<'_, BackupDestination>, errors: &mut Vec<FieldError>) {
    match given(each!(destination: s3, sftp, directory)).as_slice() {
        [] => errors.push(destination.required("set s3, sftp or directory")),
        [_] => {}
        [_, second, ..] => errors.push(second.forbidden("set only one of s3, sftp and directory")),
    }
    let (s3, sftp) = (at!(destination.s3), at!(destination.sftp));
    if s3.is_set() {
        errors.extend(at!(s3.url).required_name(bucket_rule));
        errors.extend(at!(s3.region).optional_name(word_rule));
    }
    if sftp.is_set() {
        errors.extend(at!(sftp.server).required_name(address_rule));
        errors.extend(at!(sftp.user).required_name(word_rule));
        errors.extend(at!(sftp.path).required_name(line_rule));
    }
    let directory = at!(destination.directory);
    if directory.is_set() {
        errors.extend(at!(directory.claim_name).required_name(names::dns_1123_subdomain));
        errors.extend(at!(directory.path).optional_name(inner_path_rule));
    }
}

fn check_retention(keep: &Part<'_, BackupRetention>, errors: &mut Vec<FieldError>) {
    let rules = given(each!(keep: last, hourly, daily, weekly, monthly, yearly));
    if keep.is_set() && rules.is_empty() {
        errors.push(keep.required("set a rule such as daily: 7, or leave keep out to keep all"));
    }
    errors.extend(rules.iter().filter_map(|rule| rule.between(1, 10_000)));
}

/// The leader parses it for each claim, whenever one of the namespace changes.
fn short_schedule_rule(schedule: &str) -> Option<String> {
    line_rule(schedule).or_else(|| schedule_rule(schedule))
}

fn bucket_rule(url: &str) -> Option<String> {
    let has_bucket = url.split('/').nth(3).is_some_and(|it| !it.is_empty());
    url_rule(url).or_else(|| {
        unless(
            has_bucket && !url.contains('?'),
            "must name the bucket in its path, as in https://s3.example.com/BUCKET/FOLDER",
        )
    })
}

/// The word becomes an argument of ssh or restic, so it must not look like an option.
fn word_rule(word: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    unless(
        word.len() <= 128 && !word.starts_with('-') && word.bytes().all(is_allowed),
        "must have at most 128 letters, digits and -_.@, and not begin with -",
    )
}

pub(super) fn line_rule(line: &str) -> Option<String> {
    unless(
        line.len() <= 1024 && !line.contains(char::is_control),
        "must be one line of at most 1024 bytes",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::network::errors_of;

    #[test]
    fn errors_name_the_field() {
        let sftp = |user: &str| json!({"sftp": {"server": "nas:22", "user": user, "path": "/srv"}});
        let directory = |path: &str| json!({"directory": {"claimName": "nas", "path": path}});
        let both = json!({"s3": {"url": "http://s3/b"}, "directory": {"claimName": "nas"}});
        #[rustfmt::skip]
        let cases = [
            (json!({}), ""),
            (json!({"schedule": "@daily", "timeZone": "Europe/Rome", "keep": {"daily": 7}, "cpuLimit": "500m"}), ""),
            (json!({"schedule": "daily", "timeZone": "Mars", "checkSchedule": "* *"}), "schedule timeZone checkSchedule"),
            (json!({"schedule": format!("{}0 * * * *", "0,".repeat(512))}), "schedule"),
            (json!({"destination": null, "secretName": null}), "destination secretName"),
            (json!({"destination": both}), "destination.directory"),
            (json!({"destination": {"s3": {"url": "https://b.s3.example"}}}), "destination.s3.url"),
            (json!({"destination": sftp("u1")}), ""),
            (json!({"destination": sftp("-v")}), "destination.sftp.user"),
            (json!({"destination": directory("a/b")}), ""),
            (json!({"destination": directory("a/../..")}), "destination.directory.path"),
            (json!({"keep": {}}), "keep"),
            (json!({"keep": {"last": 0}}), "keep.last"),
            (json!({"exclude": ["/cache", ""]}), "exclude[1]"),
            (json!({"checkPercent": 101, "memoryLimit": "much"}), "checkPercent memoryLimit"),
            (json!({"nodeSelector": {"node-restriction.kubernetes.io/trusted": "yes"}}), ""),
            (json!({"nodeSelector": {"a b": "yes"}}), "nodeSelector"),
        ];
        for (changes, expected) in cases {
            let mut spec = json!({"secretName": "s", "destination": {"s3": {"url": "https://s3.example/b/f"}}});
            for (key, value) in changes.as_object().unwrap() {
                spec[key] = value.clone();
            }
            let errors = errors_of(&VOLUME_BACKUP, "a", &spec, None);
            let fields = errors
                .iter()
                .filter_map(|error| error.strip_prefix("spec.")?.split(':').next());
            assert_eq!(Vec::from_iter(fields).join(" "), expected, "{errors:?}");
        }
    }
}
