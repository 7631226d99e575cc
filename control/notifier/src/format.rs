//! A message in each receiver's format.

mod alertmanager;
pub(crate) mod mail;
mod text;

use fairlead_api::notifier::Webhook;
use serde_json::{Value, json};

use crate::message::Message;

/// The version of the format `JSON`.
const VERSION: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Slack,
    Alertmanager,
}

impl Format {
    pub(crate) fn of(webhook: &Webhook) -> Self {
        match webhook.format.as_str() {
            "Slack" => Self::Slack,
            "Alertmanager" => Self::Alertmanager,
            _ => Self::Json,
        }
    }

    pub(crate) fn body(self, message: &Message) -> Value {
        match self {
            Self::Json => {
                let mut body = json!(message);
                body["version"] = VERSION.into();
                body["title"] = text::title(message).into();
                body
            }
            Self::Slack => {
                let text = format!("{}\n\n{}", text::title(message), text::body(message));
                json!({"text": for_slack(&text), "mrkdwn": false, "unfurl_links": false, "unfurl_media": false})
            }
            Self::Alertmanager => alertmanager::alerts(message),
        }
    }
}

/// Slack writes mentions and links in angle brackets. Other chats that take its format also obey a bare `@channel`, so a
/// zero-width space follows an `@`, unless it is within a word as in `image@sha256`.
fn for_slack(text: &str) -> String {
    let (mut safe, mut is_in_word) = (String::new(), false);
    for one in text.chars() {
        match one {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '@' if !is_in_word => safe.push_str("@\u{200b}"),
            other => safe.push(other),
        }
        is_in_word = one.is_ascii_alphanumeric();
    }
    safe
}

#[cfg(test)]
mod tests;
