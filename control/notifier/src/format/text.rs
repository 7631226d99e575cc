//! A message for people.

use fairlead_views::doctor::Finding;

use crate::message::{Event, Message, Raised, one_line};

const TITLE_CHARS_MAX: usize = 150;
pub(super) const TEST: &str = "This is a test. The Notifier reaches you.";

/// The most urgent item, and the number of the others.
pub(super) fn title(message: &Message) -> String {
    let raised = message.raised.iter().map(raised);
    let resolved = message.resolved.iter().map(resolved);
    let mut items = raised
        .chain(resolved)
        .chain(message.events.iter().map(event));
    let first = items.next().map(|first| one_line(&first, TITLE_CHARS_MAX));
    let summary = match (first, items.count()) {
        (Some(first), 0) => first,
        (Some(first), more) => format!("{first}, and {more} more"),
        (None, _) if message.test.is_some() => "test".to_owned(),
        (None, _) => format!("{} left out", message.left_out),
    };
    match message.cluster.as_str() {
        "" => format!("[Fairlead] {summary}"),
        cluster => format!("[{cluster}] {summary}"),
    }
}

/// The count of the left out comes first, because a chat cuts a long text.
pub(super) fn body(message: &Message) -> String {
    let mut parts = Vec::from_iter(message.test.as_ref().map(|_| TEST.to_owned()));
    parts.extend(left_out(message));
    for item in &message.raised {
        let Finding {
            message,
            remedy,
            since,
            ..
        } = &item.finding;
        parts.push(format!(
            "{}, since {since}\n  {message}\n  {remedy}",
            raised(item)
        ));
    }
    parts.extend(
        message
            .resolved
            .iter()
            .map(|it| format!("{}, which began at {}", resolved(it), it.since)),
    );
    parts.extend(
        message
            .events
            .iter()
            .map(|it| format!("{}\n  {}", event(it), it.message)),
    );
    parts.join("\n\n")
}

pub(super) fn left_out(message: &Message) -> Option<String> {
    let count = message.left_out;
    (count > 0).then(|| {
        format!("Findings and Events left out: {count}. There were too many, or the receiver was away. See `kubectl get events -A`.")
    })
}

fn raised(
    Raised {
        finding,
        previous_severity,
    }: &Raised,
) -> String {
    let before = previous_severity
        .map(|it| format!(" (was {it})"))
        .unwrap_or_default();
    format!(
        "{}{before}: {}: {}",
        finding.severity, finding.check, finding.subject
    )
}

fn resolved(finding: &Finding) -> String {
    format!("resolved: {}: {}", finding.check, finding.subject)
}

fn event(event: &Event) -> String {
    format!("{} event: {}: {}", event.type_, event.reason, event.subject)
}
