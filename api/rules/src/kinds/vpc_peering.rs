//! Two VPCs whose pods reach each other.

use fairlead_api::field::at;
use fairlead_api::names;
use fairlead_api::network::{VpcPeering, VpcPeeringSpec};
use fairlead_api::readiness;
use fairlead_api::resource::{Column, Definition};
use fairlead_api::status::FieldError;
use serde_json::Value;

use super::columns::{AGE, NAME, column};
use super::definition::{Builtin, builtin};
use super::network::world::{self, World};
use super::network::{READY_COLUMN, fixed, texts};
use super::own;
use super::part::Part;
use super::validation::metadata;

/// The kind VpcPeering.
pub static VPC_PEERING: Builtin = Builtin::new(|| {
    let definition = Definition {
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        checks_take_long: |_| true,
        admit: Box::new(|write, new| world::admit_spec(write, new, World::check_peering)),
        ..builtin::<VpcPeering>()
    };
    own::resource::<VpcPeering>(definition, readiness::reported)
});

const COLUMNS: &[Column] = &[
    NAME,
    column("VPCs", |peering, _| texts(peering, "/spec/vpcs")),
    READY_COLUMN,
    AGE,
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Part::<VpcPeeringSpec>::spec(new);
    let vpcs = at!(spec.vpcs);
    match &vpcs.items()[..] {
        [one, other] if one.text() == other.text() => errors.push(other.duplicate()),
        [_, _] => {}
        [] => errors.push(vpcs.required("name two VPCs")),
        _ => {
            let rule = "must be the names of two VPCs: each pair has a peering of its own";
            errors.push(vpcs.invalid(rule));
        }
    }
    errors.extend(fixed(new, old, &[vpcs.location]));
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
