//! Two VPCs whose pods reach each other.

use serde_json::Value;

use super::columns::{AGE, NAME, column, list};
use super::definition::{ALL_METADATA, Builtin, builtin};
use super::network::world::{self, World};
use super::network::{READY_COLUMN, fixed, texts, through};
use super::validation::metadata;
use crate::generation;
use crate::names;
use crate::network::VpcPeering;
use crate::resource::{Column, Definition, Resource, Subresource};
use crate::status::FieldError;

/// The kind VpcPeering.
pub static VPC_PEERING: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        subresources: vec![Subresource::Status],
        status_keeps: ALL_METADATA,
        generation: Some(generation::content),
        columns: COLUMNS.to_vec(),
        normalize: Box::new(through::<VpcPeering>),
        validate: Box::new(validate),
        checks_take_long: |_| true,
        admit: Box::new(|write, new| world::admit_spec(write, new, World::check_peering)),
        ..builtin::<VpcPeering>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("VPCs", |peering, _| texts(peering, "/spec/vpcs")),
    READY_COLUMN,
    AGE,
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    match list(new, "/spec/vpcs") {
        [one, other] if one == other => {
            errors.push(FieldError::duplicate("spec.vpcs[1]", other.clone()));
        }
        [_, _] => {}
        [] => errors.push(FieldError::required("spec.vpcs", "name two VPCs")),
        others => {
            let rule = "must be the names of two VPCs: each pair has a peering of its own";
            errors.push(FieldError::invalid("spec.vpcs", others.to_vec(), rule));
        }
    }
    errors.extend(fixed(new, old, &["vpcs"]));
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::network::check;
    use super::*;

    #[test]
    fn peering_is_between_two() {
        check(
            &VPC_PEERING,
            &[
                (json!({"vpcs": ["a", "b"]}), &[]),
                (json!({}), &["spec.vpcs: Required value: name two VPCs"]),
                (
                    json!({"vpcs": ["a", "a"]}),
                    &[r#"spec.vpcs[1]: Duplicate value: "a""#],
                ),
                (
                    json!({"vpcs": ["a", "b", "c"]}),
                    &[r#"spec.vpcs: Invalid value: ["a","b","c"]: must be the names of two"#],
                ),
            ],
        );
    }
}
