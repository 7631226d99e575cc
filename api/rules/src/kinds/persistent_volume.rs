//! A piece of storage that a claim can bind.
//!
//! Source: `ValidatePersistentVolume` in `k8s.io/kubernetes/pkg/apis/core/validation`.

mod sources;

use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource, Subresource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::{Value, json};

use super::columns::{AGE, NAME, column, shown_or, text, wide};
use super::defaults::{object, set};
use super::definition::{Builtin, builtin, field};
use super::located::Located;
use super::pod::validate_node_selector;
use super::validation::{comparable, metadata};
use super::volume::{
    self, VOLUME_MODES, access_modes, class_cell, modes_cell, phase_cell, positive, spec_cell,
};

/// The kind PersistentVolume.
pub static PERSISTENT_VOLUME: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["pv".into()],
        subresources: vec![Subresource::Status],
        selectable_fields: vec![field("name", "/metadata/name")],
        columns: COLUMNS.to_vec(),
        default: Box::new(default),
        prepare: Box::new(|new| {
            new["status"]["lastPhaseTransitionTime"] = new["metadata"]["creationTimestamp"].clone()
        }),
        validate: Box::new(validate),
        warnings: Box::new(warnings),
        responds_to_delete_with_object: true,
        ..builtin::<PersistentVolume>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Capacity", |volume, _| {
        shown_or(&volume["spec"]["capacity"]["storage"], "0").into()
    }),
    column("Access Modes", |volume, _| {
        modes_cell(volume, "/spec/accessModes")
    }),
    column("Reclaim Policy", |volume, _| {
        text(volume, "/spec/persistentVolumeReclaimPolicy").into()
    }),
    column("Status", |volume, _| phase_cell(volume)),
    column("Claim", |volume, _| {
        let claim = volume.pointer("/spec/claimRef");
        claim
            .map_or_else(String::new, |claim| {
                format!("{}/{}", text(claim, "/namespace"), text(claim, "/name"))
            })
            .into()
    }),
    column("StorageClass", |volume, _| class_cell(volume)),
    column("VolumeAttributesClass", |volume, _| {
        spec_cell(volume, "volumeAttributesClassName")
    }),
    column("Reason", |volume, _| text(volume, "/status/reason").into()),
    AGE,
    wide("VolumeMode", |volume, _| spec_cell(volume, "volumeMode")),
];

fn default(volume: &mut Value) {
    if let Some(spec) = object(volume, "spec") {
        set(spec, "persistentVolumeReclaimPolicy", "Retain");
        set(spec, "volumeMode", "Filesystem");
        sources::default(spec);
    }
    set(volume, "status", json!({}));
    set(&mut volume["status"], "phase", "Pending");
}

fn warnings(new: &Value) -> Vec<String> {
    let mut warnings = volume::warnings(new, &["spec.capacity"]);
    let spec = &new["spec"];
    let unmountable = sources::names().filter(|name| {
        !spec[name].is_null() && !["hostPath", "local", "csi", "nfs", "iscsi"].contains(name)
    });
    warnings.extend(unmountable.map(|name| {
        format!("spec.{name}: nodes refuse to mount this kind of volume: use its CSI driver")
    }));
    if spec["persistentVolumeReclaimPolicy"] == "Recycle" {
        warnings.push("spec.persistentVolumeReclaimPolicy: nothing recycles volumes, so this one fails when it is released".to_owned());
    }
    warnings
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Located::root(new).get("spec");
    errors.extend(access_modes(&spec.get("accessModes"), ""));
    let capacity = spec.get("capacity");
    errors.extend(capacity.not_empty(""));
    if !capacity.get("storage").is_set() || capacity.len() > 1 {
        errors.push(capacity.unsupported(&["storage"]));
    }
    errors.extend(
        capacity
            .entries()
            .iter()
            .filter_map(|(_, size)| positive(size)),
    );
    let reclaim = spec.get("persistentVolumeReclaimPolicy");
    errors.extend(reclaim.one_of(&["Delete", "Recycle", "Retain"]));
    let required = spec.get("nodeAffinity.required");
    if required.is_set() {
        errors.extend(validate_node_selector(required.value, &required.path));
    } else if spec.get("nodeAffinity").is_set() {
        errors.push(required.required("must specify required node constraints"));
    }
    errors.extend(sources::validate(&spec, text(new, "/metadata/name")));
    let host_path = spec.get("hostPath.path").text();
    if reclaim.text() == "Recycle"
        && host_path.starts_with('/')
        && host_path.split('/').all(|part| matches!(part, "" | "."))
    {
        errors.push(reclaim.forbidden("may not be 'recycle' for a hostPath mount of '/'"));
    }
    errors.extend(
        spec.get("storageClassName")
            .optional_name(names::dns_1123_subdomain),
    );
    errors.extend(spec.get("volumeMode").one_of(&VOLUME_MODES));
    let attributes = spec.get("volumeAttributesClassName");
    if attributes.is_set() {
        errors.extend(attributes.not_empty("an empty string is disallowed"));
        errors.extend(attributes.optional_name(names::dns_1123_subdomain));
        errors.extend(
            spec.get("csi")
                .not_empty("has to be specified when using volumeAttributesClassName"),
        );
    }
    if let Some(old) = old {
        errors.extend(update(comparable(new), &comparable(old)));
    }
    errors
}

/// Checks the spec of a volume that exists only inside a VolumeAttachment.
pub(super) fn validate_inline_spec(spec: &Located<'_>) -> Vec<FieldError> {
    const CONTEXT: &str = "in the context of inline volumes";
    let mut errors = Vec::new();
    for key in ["claimRef", "capacity", "nodeAffinity", "storageClassName"] {
        if !spec.get(key).is_empty() {
            errors.push(
                spec.get(key)
                    .forbidden(&format!("may not be specified {CONTEXT}")),
            );
        }
    }
    errors.extend(
        spec.get("csi")
            .not_empty(&format!("has to be specified {CONTEXT}")),
    );
    errors.extend(access_modes(&spec.get("accessModes"), ""));
    for (key, only, why) in [
        ("persistentVolumeReclaimPolicy", "Retain", "may only be"),
        (
            "volumeMode",
            "Filesystem",
            "may not specify volumeMode other than",
        ),
    ] {
        if !["", only].contains(&spec.get(key).text()) {
            errors.push(spec.get(key).forbidden(&format!("{why} {only} {CONTEXT}")));
        }
    }
    errors.extend(sources::validate(spec, ""));
    errors
}

fn update(mut new: Value, old: &Value) -> Vec<FieldError> {
    const EXPAND_SECRET: &str = "controllerExpandSecretRef";
    let before = &old["spec"];
    // Volumes that are older than their driver's support for expansion may get this secret later.
    if before["csi"][EXPAND_SECRET].is_null()
        && let Some(Value::Object(csi)) = new.pointer_mut("/spec/csi")
    {
        csi.shift_remove(EXPAND_SECRET);
    }
    let spec = Located::root(&new).get("spec");
    let mut errors = Vec::new();
    if sources::names().any(|source| spec.value[source] != before[source]) {
        errors.push(
            spec.get("persistentvolumesource")
                .forbidden("spec.persistentvolumesource is immutable after creation"),
        );
    }
    for key in ["volumeMode", "nodeAffinity"] {
        if !before[key].is_null() {
            errors.extend(spec.get(key).called(key).unchanged(&before[key]));
        }
    }
    let attributes = spec.get("volumeAttributesClassName");
    if !attributes.is_set() && !before["volumeAttributesClassName"].is_null() {
        errors.push(attributes.forbidden("update from non-nil value to nil is forbidden"));
    }
    errors
}
