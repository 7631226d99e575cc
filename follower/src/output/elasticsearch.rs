//! The `_bulk` API of Elasticsearch and OpenSearch.
//!
//! Each record is created under its own id. A record that is sent again gets 409, and is not stored twice.

use hyper::StatusCode;
use serde::Deserialize;

use super::{
    batch::Batch,
    endpoint::Reply,
    poster::{Fate, Format, Verdict, target},
};
use crate::record::{LabelKeys, Record, rfc3339, write_string};

const DEFAULT_INDEX: &str = "fairlead-{date}";
/// Stands for `{namespace}` in a record without one. No namespace has this name.
const NO_NAMESPACE: &str = "no_namespace";
/// Leaves out most of a reply.
const FILTER: &str = "filter_path=items.*.status,items.*.error.type,items.*.error.reason";
/// The types of a 400 that concerns the index, and not the record: it is closed, or the cluster has too many shards.
const OF_THE_INDEX: [&str; 2] = ["index_closed_exception", "validation_exception"];
/// Words of a 400 that concerns one record's text or labels. All records share the rest, so the index is at fault for it.
const OF_A_RECORD: [&str; 2] = ["immense term", "failed to parse field [labels."];

pub(super) struct Bulk {
    index: Vec<Part>,
}

/// A part of an index's name.
enum Part {
    Text(String),
    Namespace,
    Date,
}

#[derive(Deserialize)]
struct Outcomes {
    items: Vec<Outcome>,
}

#[derive(Deserialize)]
struct Outcome {
    create: Creation,
}

#[derive(Deserialize)]
struct Creation {
    status: u16,
    #[serde(default)]
    error: Cause,
}

#[derive(Default, Deserialize)]
struct Cause {
    #[serde(default, rename = "type")]
    kind: String,
    reason: Option<String>,
}

impl Bulk {
    pub(super) fn new(index: &str) -> Result<Self, String> {
        let mut rest = if index.is_empty() {
            DEFAULT_INDEX
        } else {
            index
        };
        let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_' | '.' | '+');
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (part, size) = if rest.starts_with("{namespace}") {
                (Part::Namespace, "{namespace}".len())
            } else if rest.starts_with("{date}") {
                (Part::Date, "{date}".len())
            } else {
                let size = rest.find(|c| !is_allowed(c)).unwrap_or(rest.len());
                (Part::Text(rest[..size].to_owned()), size)
            };
            if size == 0 || index.starts_with(['-', '_', '+']) {
                return Err(format!(
                    "the index {index:?} must begin with a letter or digit, and may hold only \
                     a-z, 0-9, '-', '_', '.', '+', {{namespace}} and {{date}}"
                ));
            }
            parts.push(part);
            rest = &rest[size..];
        }
        Ok(Self { index: parts })
    }

    fn write_index(&self, out: &mut Vec<u8>, record: &Record<'_>) {
        for part in &self.index {
            match (part, record.origin.namespace.as_str()) {
                (Part::Text(text), _) => out.extend_from_slice(text.as_bytes()),
                (Part::Namespace, "") => out.extend_from_slice(NO_NAMESPACE.as_bytes()),
                // A namespace's name is a DNS label, which needs no escape.
                (Part::Namespace, name) => out.extend_from_slice(name.as_bytes()),
                (Part::Date, _) => {
                    let mut time = rfc3339(record.time_ns);
                    (time[4], time[7]) = (b'.', b'.');
                    out.extend_from_slice(&time[..10]);
                }
            }
        }
    }
}

impl Format for Bulk {
    const CONTENT_TYPE: &'static str = "application/x-ndjson";

    fn target(path: &str, query: Option<&str>) -> String {
        let query = query.map_or_else(|| FILTER.to_owned(), |query| format!("{query}&{FILTER}"));
        target(path, "/_bulk", "/_bulk", Some(&query))
    }

    fn push(&self, batch: &mut Batch, record: &Record<'_>) {
        batch.push(record, b"", |out| {
            out.extend_from_slice(br#"{"create":{"_index":""#);
            self.write_index(out, record);
            out.extend_from_slice(br#"","_id":""#);
            out.extend_from_slice(&record.id.hex());
            out.extend_from_slice(b"\"}}\n");
            record.write_json(out, LabelKeys::WithoutDots);
            out.push(b'\n');
        });
    }

    fn judge(reply: &Reply, batch: &mut Batch, count: usize) -> Verdict {
        // A bad record fails only its own item, so any other status concerns the server or the settings.
        if !reply.status.is_success() {
            return Verdict::Later(reply.body.clone());
        }
        let outcomes = serde_json::from_slice::<Outcomes>(&reply.body).ok();
        let Some(outcomes) = outcomes.filter(|outcomes| outcomes.items.len() == count) else {
            // The reply may have been cut for its size.
            batch.portion.was_refused(count);
            let words = [&b"no result for each record: "[..], &reply.body[..]];
            return Verdict::Later(words.concat());
        };
        batch.portion.was_accepted();
        let fate = |(index, Outcome { create }): (usize, Outcome)| {
            if create.may_concern_fields() && batch.items[index].object_size > 0 {
                fields_to_text(batch, index);
                return Fate::Changed;
            }
            create.fate()
        };
        Verdict::Each(outcomes.items.into_iter().enumerate().map(fate).collect())
    }
}

impl Creation {
    fn may_concern_fields(&self) -> bool {
        self.status == 400 && !OF_THE_INDEX.contains(&self.error.kind.as_str())
    }

    fn fate(self) -> Fate {
        if matches!(self.status, 200..=299 | 409) {
            return Fate::Accepted;
        }
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::BAD_GATEWAY);
        let Cause { kind, reason } = self.error;
        let words = format!("{kind}: {}", reason.unwrap_or_default());
        match self.status {
            400 if OF_A_RECORD.iter().any(|one| words.contains(*one)) => {
                Fate::Refused(status, words)
            }
            413 => Fate::Refused(status, words),
            _ => Fate::Later(status, words),
        }
    }
}

/// Turns an item's `fields` into its `message`. Applications disagree about their fields' types, and an index refuses
/// the later one. As text, the record is still stored.
fn fields_to_text(batch: &mut Batch, index: usize) {
    let item = &batch.items[index];
    let own = batch.own(item);
    let own = &own[..own.len() - b"}\n".len()];
    let (before, object) = own.split_at(own.len() - item.object_size as usize);
    let mut changed = before[..before.len() - br#""fields":"#.len()].to_vec();
    changed.extend_from_slice(br#""message":"#);
    write_string(&mut changed, &String::from_utf8_lossy(object));
    changed.extend_from_slice(b"}\n");
    batch.replace(index, &changed);
}

#[cfg(test)]
mod tests;
