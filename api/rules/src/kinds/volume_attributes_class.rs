//! Attributes of a volume that its CSI driver can change later.
//!
//! Source: `ValidateVolumeAttributesClass` in `k8s.io/kubernetes/pkg/apis/storage/validation`.

use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use serde_json::Value;

use super::columns::{AGE, NAME, column, text};
use super::definition::{Builtin, builtin};
use super::located::Located;
use super::storage_class::{parameters, provisioner};
use super::validation::metadata;

/// The kind VolumeAttributesClass.
pub static VOLUME_ATTRIBUTES_CLASS: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["vac".into()],
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<VolumeAttributesClass>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("DriverName", |class, _| text(class, "/driverName").into()),
    AGE,
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    for key in ["driverName", "parameters"] {
        if old.is_some_and(|old| old[key] != new[key]) {
            errors.push(FieldError::forbidden(
                key,
                &format!("updates to {key} are forbidden."),
            ));
        }
    }
    errors.extend(provisioner(new, "driverName"));
    errors.extend(parameters(new));
    errors.extend(
        Located::root(new)
            .get("parameters")
            .not_empty("must contain at least one key/value pair"),
    );
    errors
}
