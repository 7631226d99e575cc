//! A search of pods' logs: the request that nodes get, and the items of the reply, one JSON object on each line.
//!
//! Nodes reply to the API server with the same items as the API server to its client.

mod decoder;
mod kind;
mod position;
mod tail;

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::{
    decoder::Decoder,
    kind::Kind,
    position::Position,
    tail::{TAIL_LINES_MAX, Tail},
};

/// The kind of the stream that carries a [`Search`] to a node.
pub const SEARCH: &str = "log-search";

/// A search, as the API server has resolved it. A pod must meet all its conditions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
// An agent must refuse a condition that it does not know. So leave a new field out while it is unset.
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Search {
    /// The pods' namespace.
    pub namespace: String,
    /// The uid of that namespace.
    pub namespace_uid: String,
    /// The namespace's creation. It decides for a pod whose node has not learnt the namespace's uid.
    pub namespace_created: Timestamp,
    /// The pod, or the workload that owns the pods. A Service has become a selector.
    pub target: Option<(Kind, String)>,
    /// The kind and the name of the target's ReplicaSets or Jobs that still exist.
    pub dependents: BTreeSet<(String, String)>,
    /// Label selectors.
    pub selectors: Vec<String>,
    /// Only this container.
    pub container: Option<String>,
    /// Only lines from this time on.
    pub since: Option<Timestamp>,
    /// Only lines before this time.
    pub until: Option<Timestamp>,
    /// Only lines that contain a match of this regular expression.
    pub grep: Option<String>,
    /// The expression ignores case.
    pub ignore_case: bool,
    /// Only this many of the last lines.
    pub tail: Option<usize>,
    /// Go on with new lines and new pods.
    pub follow: bool,
}

/// One part of a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Item {
    /// A node's first item.
    Found {
        /// The number of selected pods, whether or not a line matches.
        pods: usize,
        /// The names of all their containers.
        containers: BTreeSet<String>,
    },
    /// A line that matches.
    Line(Line),
    /// Lines may be missing.
    Warning {
        /// The node that it is about.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        /// A sentence for the user.
        message: String,
    },
    /// A search that follows has sent the past. Only new lines come after it.
    CaughtUp,
    /// The search goes on.
    Alive,
    /// The API server's last item. A reply without it was cut off.
    End,
    /// An item of a later version.
    #[serde(other)]
    Unknown,
}

/// A line of a container's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Line {
    /// When the line was complete, by its node's clock.
    pub time: Timestamp,
    /// The pod's node. The API server sets it.
    pub node: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's uid.
    pub uid: String,
    /// The container's name.
    pub container: String,
    /// The container's run, from 0.
    pub run: u32,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// Without the line's end. Bytes that are not UTF-8 have become U+FFFD.
    pub text: String,
    /// The line is very long, and continues in the stream's next one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

impl Item {
    /// A warning about no particular node.
    pub fn warning(message: impl Into<String>) -> Self {
        Self::Warning {
            node: None,
            message: message.into(),
        }
    }

    /// Appends the item and a newline.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        serde_json::to_writer(&mut *buffer, self).expect("an item is plain data");
        buffer.push(b'\n');
    }
}

impl Line {
    /// Roughly the memory that the line takes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.pod.len() + self.uid.len() + self.text.len()
    }
}
