//! An identity for the processes of pods.

use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource, Subresource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::Value;

use super::columns::{AGE, NAME, column, list};
use super::definition::{Builtin, builtin};
use super::validation::metadata;

/// The kind ServiceAccount.
pub static SERVICE_ACCOUNT: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["sa".into()],
        subresources: vec![Subresource::Token],
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<ServiceAccount>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Secrets", |account, _| {
        list(account, "/secrets").len().into()
    }),
    AGE,
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    metadata(new, old, names::dns_1123_subdomain)
}
