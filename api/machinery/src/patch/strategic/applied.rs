use serde_json::Value;

use crate::metadata::ANNOTATIONS_BYTES_MAX;

/// Where `kubectl apply` keeps the whole configuration that it sent last.
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

static NOTHING: Value = Value::Null;

/// What one location of an object was configured to be before, and is to be now.
#[derive(Clone, Copy)]
pub(super) struct Applied<'a> {
    pub(super) before: &'a Value,
    pub(super) now: &'a Value,
}

/// The configuration applied last, and the one that a patch applies; `None` for a patch that does not tell.
pub(super) fn configurations(base: &Value, patch: &Value) -> Option<(Value, Value)> {
    let read = |object: &Value| -> Option<Value> {
        let text = object
            .get("metadata")?
            .get("annotations")?
            .get(ANNOTATION)?;
        // Validation refuses a longer one, but only after the patch.
        let text = text
            .as_str()
            .filter(|text| text.len() <= ANNOTATIONS_BYTES_MAX)?;
        serde_json::from_str(text).ok()
    };
    let now = read(patch)?;
    Some((read(base).unwrap_or_default(), now))
}

impl<'a> Applied<'a> {
    pub(super) fn field(self, key: &str) -> Self {
        let of = |value: &'a Value| value.get(key).unwrap_or(&NOTHING);
        Self {
            before: of(self.before),
            now: of(self.now),
        }
    }

    /// The length of the longer list.
    pub(super) fn length(self) -> usize {
        let of = |list: &Value| list.as_array().map_or(0, Vec::len);
        of(self.before).max(of(self.now))
    }

    /// The item of a list whose `merge_key` is `key`.
    pub(super) fn item(self, merge_key: &str, key: &Value) -> Self {
        let of = |list: &'a Value| {
            let mut items = list.as_array().into_iter().flatten();
            let found = items.find(|item| item.get(merge_key) == Some(key));
            found.unwrap_or(&NOTHING)
        };
        Self {
            before: of(self.before),
            now: of(self.now),
        }
    }
}
