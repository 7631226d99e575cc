//! The thin pool of a node.

use serde_json::Value;

use super::columns::{AGE, NAME, column, or_none, text};
use super::definition::{ALL_METADATA, Builtin, builtin};
use super::network::through;
use super::part::Part;
use super::validation::metadata;
use crate::field::at;
use crate::resource::{Column, Definition, Resource, Subresource};
use crate::status::FieldError;
use crate::storage::pool::{StoragePool, StoragePoolSpec};
use crate::{generation, names};

/// The kind StoragePool.
pub static STORAGE_POOL: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        subresources: vec![Subresource::Status],
        status_keeps: ALL_METADATA,
        generation: Some(generation::content),
        columns: COLUMNS.to_vec(),
        normalize: Box::new(through::<StoragePool>),
        validate: Box::new(validate),
        ..builtin::<StoragePool>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Size", |pool, _| size(&pool["status"]["sizeBytes"])),
    column("Promised", |pool, _| size(&pool["status"]["promisedBytes"])),
    column("Used", |pool, _| size(&pool["status"]["usedBytes"])),
    column("Problem", |pool, _| or_none(text(pool, "/status/problem"))),
    AGE,
];

/// A number of bytes as a cell, such as `64Mi` or `1.5Gi`.
pub(super) fn size(bytes: &Value) -> Value {
    match bytes.as_f64().unwrap_or_default() / 1_048_576.0 {
        mebibytes if mebibytes < 1024.0 => format!("{mebibytes:.0}Mi").into(),
        mebibytes => format!("{:.1}Gi", mebibytes / 1024.0).into(),
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Part::<StoragePoolSpec>::spec(new);
    errors.extend(at!(spec.overcommit_percent).between(1, 10_000));
    errors
}
