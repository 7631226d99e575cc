//! Estimates the memory that an object takes in its Rust type. That can be a hundred times its JSON, because a struct
//! has space for every field that it might have.

use serde_json::Value;

const STRUCT_BYTES: usize = 512;
const OTHER_BYTES: usize = 64;
/// A volume has space for each kind of source, and a container for three probes and two hooks.
const LARGE_STRUCT_BYTES: usize = 4096;
const LISTS_OF_LARGE_STRUCTS: [&str; 4] = [
    "volumes",
    "containers",
    "initContainers",
    "ephemeralContainers",
];

/// The estimate for an object, or for a part of one.
#[must_use]
pub fn bytes(value: &Value) -> usize {
    match value {
        Value::Object(members) => {
            let sizes = members.iter().map(|(key, member)| {
                let large = member
                    .as_array()
                    .filter(|_| LISTS_OF_LARGE_STRUCTS.contains(&key.as_str()));
                key.len() + bytes(member) + large.map_or(0, Vec::len) * LARGE_STRUCT_BYTES
            });
            STRUCT_BYTES + sizes.sum::<usize>()
        }
        Value::Array(items) => OTHER_BYTES + items.iter().map(bytes).sum::<usize>(),
        Value::String(text) => OTHER_BYTES + text.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => OTHER_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{Container, EnvVar, Volume, VolumeProjection};
    use serde_json::json;

    use super::*;

    #[test]
    fn estimate_is_near_the_size_of_the_largest_items() {
        for (list, size) in [
            ("volumes", size_of::<Volume>()),
            ("containers", size_of::<Container>()),
            ("env", size_of::<EnvVar>()),
            ("sources", size_of::<VolumeProjection>()),
        ] {
            let estimate = bytes(&json!({list: [{}]})) - bytes(&json!({list: []}));
            assert!(estimate >= size * 3 / 4, "{list}: {estimate}, not {size}");
        }
    }
}
