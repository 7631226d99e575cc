//! The part of a Job or a pod that a run reads. Decoded whole, a tenant's objects could take a gigabyte for each Trigger.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Deserialize, Serialize)]
struct Summary {
    metadata: Metadata,
    #[serde(default)]
    status: Value,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    creation_timestamp: Option<String>,
    deletion_timestamp: Option<String>,
    #[serde(skip_serializing)]
    owner_references: Vec<Owner>,
}

#[derive(Deserialize)]
struct Owner {
    uid: String,
}

/// The identity, the times and the status of a stored object, if it has this owner.
pub(crate) fn summary(stored: &[u8], owner_uid: &str) -> Option<Value> {
    let object: Summary = serde_json::from_slice(stored).ok()?;
    let mut owners = object.metadata.owner_references.iter();
    owners.any(|it| it.uid == owner_uid).then(|| json!(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_leaves_out_what_a_user_can_enlarge() {
        let metadata =
            json!({"name": "a", "annotations": {"b": "large"}, "ownerReferences": [{"uid": "u"}]});
        let pod =
            json!({"metadata": metadata, "spec": {"c": "large"}, "status": {"phase": "Failed"}});
        let stored = pod.to_string();
        let found = summary(stored.as_bytes(), "u").unwrap();
        assert_eq!(found["metadata"]["name"], "a");
        assert_eq!(found["status"], pod["status"]);
        assert!(!found.to_string().contains("large"), "{found}");
        assert_eq!(summary(stored.as_bytes(), "other"), None);
    }
}
