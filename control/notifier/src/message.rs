//! The content of one delivery, in no receiver's format.

use fairlead_views::doctor::{Finding, Severity, Subject};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Message {
    pub notifier: String,
    pub cluster: String,
    pub time: Timestamp,
    /// New findings, and those whose severity has changed. For Alertmanager, all that are open.
    pub raised: Vec<Raised>,
    pub resolved: Vec<Finding>,
    pub events: Vec<Event>,
    /// The findings and Events since the last message that will never be sent.
    pub left_out: u64,
    /// The value of the annotation that asked for a test.
    pub test: Option<String>,
    /// The findings and Events that the receiver has refused, and that get one more attempt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub refused: usize,
    /// Whether texts are cut or missing for the receiver's sake.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shortened: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Raised {
    #[serde(flatten)]
    pub finding: Finding,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_severity: Option<Severity>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    #[serde(rename = "type")]
    pub type_: String,
    pub reason: String,
    pub subject: Subject,
    pub message: String,
}

/// `Ok` if the receiver has the message, with a complaint if it has not taken all. No text holds a secret.
pub(crate) type Outcome = Result<Option<Complaint>, Failure>;

#[derive(Debug, Default)]
pub(crate) struct Complaint {
    pub error: String,
    /// Whether something is refused for good.
    pub is_final: bool,
    /// The recipients for whom the mail server has asked for another attempt.
    pub postponed: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Failure {
    pub error: String,
    /// The wait that the receiver has asked for.
    pub retry_after: SignedDuration,
    pub blame: Blame,
}

/// Whether another message could have passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The receiver has not seen the message, or is busy.
    #[default]
    Receiver,
    /// A 429. It is usual for a rate limit, but a message that exceeds the limit's burst gets it for ever.
    Limit,
    /// The response is usual in an outage, but a message can cause it too.
    Unclear,
    /// The response is usual for a message's size or content.
    Message,
}

impl Message {
    /// The count of its findings and Events.
    pub(crate) fn items(&self) -> usize {
        self.raised.len() + self.resolved.len() + self.events.len()
    }
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self {
            error,
            ..Self::default()
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Shortens a user's text, and keeps it from starting a line of its own or turning the writing direction.
pub(crate) fn one_line(text: &str, chars_max: usize) -> String {
    let is_special = |one: char| {
        one.is_control() || matches!(one, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let mut chars = text
        .chars()
        .map(|one| if is_special(one) { ' ' } else { one });
    let mut line: String = chars.by_ref().take(chars_max).collect();
    line.extend(chars.next().map(|_| '…'));
    line
}

#[cfg(test)]
pub(crate) mod examples {
    use super::*;

    /// A crash loop of a pod in `shop`. It is critical if `name` ends in `!`, harmless if it ends in `?`, and muted if in `_`.
    pub(crate) fn finding(name: &str) -> Finding {
        Finding {
            check: "CrashLoop".to_owned(),
            severity: match name.chars().last() {
                Some('!') => Severity::Critical,
                Some('?' | '_') => Severity::Info,
                _ => Severity::Warning,
            },
            subject: Subject::new("Pod", "shop", name.trim_end_matches(['!', '?', '_'])),
            muted: name.ends_with('_').then(Default::default),
            message: "It ends.".to_owned(),
            remedy: "Read its log.".to_owned(),
            since: "1970-01-01T00:00:00Z".to_owned(),
            ..Finding::default()
        }
    }

    pub(crate) fn event(name: &str) -> Event {
        Event {
            type_: "Warning".to_owned(),
            reason: "BackOff".to_owned(),
            subject: Subject::new("Pod", "shop", name),
            message: "It waits.".to_owned(),
        }
    }
}
