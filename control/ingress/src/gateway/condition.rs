//! The conditions of a status, without their times.

use serde_json::{Value, json};

use crate::budget;

/// A message may quote a user's text, and each listener and parent repeats it.
const MESSAGE_BYTES_MAX: usize = 2048;

/// Why a condition is false.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Problem {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Problem {
    pub(super) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        let mut message: String = message.into();
        if message.len() > MESSAGE_BYTES_MAX {
            let end = message.floor_char_boundary(MESSAGE_BYTES_MAX);
            message = format!("{}…", &message[..end]);
        }
        Self { reason, message }
    }

    pub(super) fn over_budget() -> Self {
        Self::new(budget::REASON, budget::MESSAGE)
    }

    /// For a field that Fairlead does not honour.
    pub(super) fn unsupported(reason: &'static str, field: &str) -> Self {
        Self::new(reason, format!("{field} is not supported: remove it"))
    }
}

pub(super) struct Conditions {
    generation: i64,
    pub(super) list: Vec<Value>,
}

impl Conditions {
    /// For an object's `metadata.generation`.
    pub(super) fn at(generation: Option<i64>) -> Self {
        Self {
            generation: generation.unwrap_or_default(),
            list: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, kind: &str, holds: bool, reason: &str, message: &str) {
        self.list.push(json!({
            "type": kind,
            "status": if holds { "True" } else { "False" },
            "observedGeneration": self.generation,
            "reason": reason,
            "message": message,
        }));
    }

    /// Without a problem the condition holds, and its type is its reason.
    pub(super) fn add_unless(&mut self, kind: &str, problem: Option<&Problem>) {
        match problem {
            Some(problem) => self.add(kind, false, problem.reason, &problem.message),
            None => self.add(kind, true, kind, ""),
        }
    }
}
