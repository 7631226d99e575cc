//! Which pod template a ReplicaSet was made from.

use fairlead_api::schema;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Value, json};

/// The label that tells the ReplicaSets of a Deployment apart.
pub(super) const HASH_LABEL: &str = "pod-template-hash";

/// A short name for a template, the same on every member. It is the FNV-1a of the JSON and the collision count, in
/// upstream's alphabet, which cannot spell words.
pub(crate) fn hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
    let json = serde_json::to_vec(template).expect("an API type always serialises");
    let suffix = collisions.map(|count| count.to_le_bytes());
    let bytes = json.iter().chain(suffix.iter().flatten());
    let sum = bytes.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    sum.to_string()
        .bytes()
        .map(|digit| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()]))
        .collect()
}

/// As [`without_hash`], in a form in which zero values that Go cannot tell from absent ones are no difference.
pub(super) fn meaning(template: &PodTemplateSpec) -> Value {
    let kind = schema::type_named("core.v1.PodTemplateSpec").expect("it is in the table of types");
    schema::go_form(kind, &json!(without_hash(template)))
}

/// The form in which two templates are compared.
pub(super) fn without_hash(template: &PodTemplateSpec) -> PodTemplateSpec {
    let mut template = template.clone();
    if let Some(metadata) = &mut template.metadata {
        if let Some(labels) = &mut metadata.labels {
            labels.remove(HASH_LABEL);
        }
        if metadata
            .labels
            .as_ref()
            .is_some_and(|labels| labels.is_empty())
        {
            metadata.labels = None;
        }
    }
    template
}
