//! The CSI drivers that run on a node.
//!
//! Source: `ValidateCSINode` in `k8s.io/kubernetes/pkg/apis/storage/validation`.

use std::collections::BTreeSet;

use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::storage::v1::CSINode;
use serde_json::Value;

use super::columns::{AGE, NAME, count, list};
use super::definition::{Builtin, builtin};
use super::located::Located;
use super::validation::{IMMUTABLE, metadata};
use super::volume;

/// The kind CSINode.
pub static CSI_NODE: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<CSINode>()
    })
});

const NODE_ID_BYTES_MAX: usize = 256;

const COLUMNS: &[Column] = &[
    NAME,
    count("Drivers", |node, _| {
        list(node, "/spec/drivers").len().into()
    }),
    AGE,
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let drivers = Located::root(new).get("spec.drivers");
    let mut seen = BTreeSet::new();
    for driver in drivers.items() {
        let (name, id) = (driver.get("name"), driver.get("nodeID"));
        errors.extend(volume::driver_name(&name));
        errors.extend(id.not_empty(""));
        if id.len() > NODE_ID_BYTES_MAX {
            errors.push(id.invalid(&format!("must be {NODE_ID_BYTES_MAX} characters or less")));
        }
        errors.extend(driver.get("allocatable.count").not_negative());
        if !seen.insert(name.text()) {
            errors.push(name.duplicate());
        }
        let mut keys = BTreeSet::new();
        for key in driver.get("topologyKeys").items() {
            let key = key.called(&driver.path);
            if !keys.insert(key.text()) {
                errors.push(key.duplicate());
            }
            errors.extend(key.follows(names::qualified_name));
        }
        let mut registered = old.into_iter().flat_map(|old| list(old, "/spec/drivers"));
        if let Some(before) = registered.find(|before| before["name"] == *name.value)
            && (before["nodeID"] != *id.value
                || list(before, "/topologyKeys") != list(driver.value, "/topologyKeys"))
        {
            errors.push(driver.called(&drivers.path).invalid(IMMUTABLE));
        }
    }
    errors
}
