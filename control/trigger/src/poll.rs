//! The choice among a repository's tags, and the run that a new choice starts.

use fairlead_api::trigger::{Poll, Trigger, Values};
use fairlead_files::glob;
use jiff::Timestamp;
use semver::{Version, VersionReq};

use crate::{Delivery, Receipt, enqueue, values};

/// The highest tag that `semver` or `pattern` allows.
pub(crate) fn choose<'a>(poll: &Poll, tags: &'a [String]) -> Option<&'a str> {
    let tags = tags.iter().map(String::as_str);
    if poll.semver.is_empty() {
        return tags
            .filter(|tag| values::names_image(tag) && glob(&poll.pattern, tag))
            .max_by_key(|&tag| (natural(tag), tag));
    }
    let range = VersionReq::parse(&poll.semver).ok()?;
    let versions = tags.filter_map(|tag| {
        Some((
            Version::parse(tag.strip_prefix('v').unwrap_or(tag)).ok()?,
            tag,
        ))
    });
    let highest = versions.filter(|(version, _)| range.matches(version)).max();
    highest.map(|(_, tag)| tag)
}

/// Queues a run unless the last poll found the same.
pub(crate) fn take(trigger: &mut Trigger, tag: &str, digest: &str, now: Timestamp) {
    let values = Values {
        tag: tag.to_owned(),
        digest: digest.to_owned(),
        ..Values::default()
    };
    let is_known = trigger.status.polled_tag == tag && trigger.status.polled_digest == digest;
    if is_known || values::check(&values).is_err() {
        return;
    }
    let delivery = Delivery {
        cause: "Poll".to_owned(),
        values,
        ..Delivery::default()
    };
    if let Receipt::Queued(run) = enqueue(trigger, &delivery, now) {
        trigger.status.polled_tag = run.values.tag;
        trigger.status.polled_digest = run.values.digest;
    }
}

/// A key in which a longer number is greater.
fn natural(tag: &str) -> Vec<(usize, &[u8])> {
    let parts = tag
        .as_bytes()
        .chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    let keys = parts.map(|part| {
        if !part[0].is_ascii_digit() {
            return (0, part);
        }
        let zeros = part.iter().take_while(|digit| **digit == b'0').count();
        (part.len() - zeros, &part[zeros..])
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use fairlead_oci::Digest;

    use super::*;

    #[test]
    fn highest_allowed_tag_is_chosen() {
        let tags = "latest 1.9.0 v1.10.0 1.11.0-rc.1 2.0.0 main-9 main-10 main-008 sha256-0a.sig"
            .split(' ');
        let tags = Vec::from_iter(tags.map(str::to_owned));
        for (semver, pattern, expected) in [
            ("^1.2", "", Some("v1.10.0")),
            (">=1.11.0-rc.0, <2", "", Some("1.11.0-rc.1")),
            ("*", "", Some("2.0.0")),
            ("^3", "", None),
            ("", "main-*", Some("main-10")),
            ("", "dev-*", None),
            ("", "s*", None),
        ] {
            let poll = Poll {
                semver: semver.to_owned(),
                pattern: pattern.to_owned(),
                interval_seconds: None,
            };
            assert_eq!(choose(&poll, &tags), expected, "{semver}{pattern}");
        }
    }

    #[test]
    fn only_a_change_starts_a_run() {
        let mut trigger = Trigger::default();
        for (tag, content, runs) in [
            ("a", "1", 1),
            ("a", "1", 1),
            ("a", "2", 2),
            ("b", "2", 3),
            ("a", "1", 4),
        ] {
            take(
                &mut trigger,
                tag,
                &Digest::of(content).to_string(),
                Timestamp::UNIX_EPOCH,
            );
            assert_eq!(trigger.status.runs.len(), runs, "{tag} {content}");
        }
    }
}
