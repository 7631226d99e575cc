//! Fits a message to what a receiver takes.

use fairlead_api::notifier::NotifierSpec;
use fairlead_views::doctor::Finding;

use crate::{
    format::Format,
    message::{Message, one_line},
};

/// Discord's limit, the lowest that is known. A refusal of less is taken to be about the content.
const SMALL_BYTES: usize = 2000;
/// For each text of the first item, if other items need the space.
const BRIEF_CHARS: usize = 300;

/// The limits for the next message. Each refusal narrows them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// A mail counts as JSON, which has the same texts.
    format: Format,
    bytes_max: usize,
    has_texts: bool,
    items_max: usize,
}

impl Allowance {
    pub(super) fn of(spec: &NotifierSpec) -> Self {
        let format = spec.webhook.as_ref().map_or(Format::Json, Format::of);
        Self {
            format,
            bytes_max: format.bytes_max(),
            has_texts: true,
            items_max: usize::MAX,
        }
    }

    /// The allowance after a refusal of `message`: a smaller size, then no texts, and then fewer items. `None` if
    /// nothing is left to take away.
    pub(super) fn after_refusal(mut self, message: &Message) -> Option<Self> {
        let (bytes, items) = (self.bytes(message), message.items());
        match items {
            0 => return None,
            _ if bytes > SMALL_BYTES && self.bytes_max > SMALL_BYTES => {
                self.bytes_max = (bytes.min(self.bytes_max) / 2).max(SMALL_BYTES);
            }
            _ if self.has_texts => self.has_texts = false,
            1 => return None,
            _ => self.items_max = items / 2,
        }
        Some(self)
    }

    /// The last items lose their texts first. If the headlines are still too many, the last ones go; they wait for the
    /// next message. One item always stays.
    pub(super) fn fit(self, message: &mut Message) {
        let is_long =
            |message: &Message| self.bytes_max < usize::MAX && self.bytes(message) > self.bytes_max;
        while message.items() > self.items_max {
            remove_last(message);
        }
        for index in (1..message.items()).rev() {
            if self.has_texts && !is_long(message) {
                return;
            }
            cut(message, index, 0);
        }
        if !self.has_texts {
            cut(message, 0, 0);
        } else if is_long(message) {
            cut(message, 0, BRIEF_CHARS);
        }
        while message.items() > 1 && is_long(message) {
            remove_last(message);
        }
        if is_long(message) {
            cut(message, 0, 0);
        }
    }

    fn bytes(self, message: &Message) -> usize {
        self.format.body(message).to_string().len()
    }
}

fn remove_last(message: &mut Message) {
    if message.events.pop().is_none() && message.resolved.pop().is_none() {
        message.raised.pop();
    }
}

/// Cuts the texts of one item, and removes a finding's details.
fn cut(message: &mut Message, index: usize, chars_max: usize) {
    let short = |text: &str| match chars_max {
        0 => String::new(),
        _ => one_line(text, chars_max),
    };
    let first_event = message.raised.len() + message.resolved.len();
    let raised = message.raised.iter_mut().map(|it| &mut it.finding);
    if let Some(finding) = raised.chain(&mut message.resolved).nth(index) {
        *finding = Finding {
            message: short(&finding.message),
            remedy: short(&finding.remedy),
            evidence: Vec::new(),
            affects: Vec::new(),
            changes: Vec::new(),
            ..finding.clone()
        };
        message.shortened = true;
    } else if let Some(event) = message.events.get_mut(index - first_event) {
        event.message = short(&event.message);
        message.shortened = true;
    }
}
