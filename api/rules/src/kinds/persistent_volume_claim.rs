//! A request for a persistent volume.
//!
//! Source: `ValidatePersistentVolumeClaim` in `k8s.io/kubernetes/pkg/apis/core/validation`, and
//! `k8s.io/kubernetes/pkg/api/persistentvolumeclaim`.

use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource, Subresource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::Value;

use super::columns::{AGE, NAME, column, shown_or, text, wide};
use super::defaults::{object, set};
use super::definition::{Builtin, builtin, field};
use super::located::Located;
use super::status_rules;
use super::validation::{IMMUTABLE, comparable, metadata};
use super::volume::{
    self, CLASS_ANNOTATION, VOLUME_MODES, access_modes, class_cell, modes_cell, phase_cell,
    positive, spec_cell,
};

/// The kind PersistentVolumeClaim.
pub static PERSISTENT_VOLUME_CLAIM: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["pvc".into()],
        subresources: vec![Subresource::Status],
        selectable_fields: vec![field("name", "/metadata/name")],
        columns: COLUMNS.to_vec(),
        default: Box::new(|claim| {
            default_claim(claim);
            mirror_data_source(&mut claim["spec"]);
        }),
        validate: Box::new(validate),
        warnings: Box::new(|claim| {
            volume::warnings(claim, &["spec.resources.requests", "spec.resources.limits"])
        }),
        responds_to_delete_with_object: true,
        ..builtin::<PersistentVolumeClaim>()
    })
});

const MUTABLE: &str = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
const RESIZE_STATES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

const COLUMNS: &[Column] = &[
    NAME,
    column("Status", |claim, _| phase_cell(claim)),
    column("Volume", |claim, _| text(claim, "/spec/volumeName").into()),
    column("Capacity", |claim, _| {
        if_bound(
            claim,
            shown_or(&claim["status"]["capacity"]["storage"], "0").into(),
        )
    }),
    column("Access Modes", |claim, _| {
        if_bound(claim, modes_cell(claim, "/status/accessModes"))
    }),
    column("StorageClass", |claim, _| class_cell(claim)),
    column("VolumeAttributesClass", |claim, _| {
        spec_cell(claim, "volumeAttributesClassName")
    }),
    AGE,
    wide("VolumeMode", |claim, _| spec_cell(claim, "volumeMode")),
];

fn if_bound(claim: &Value, cell: Value) -> Value {
    if text(claim, "/spec/volumeName").is_empty() {
        "".into()
    } else {
        cell
    }
}

/// The defaults of a claim, or of a template for claims.
pub(super) fn default_claim(claim: &mut Value) {
    if let Some(spec) = object(claim, "spec") {
        object(spec, "resources");
        set(spec, "volumeMode", "Filesystem");
    }
    if let Some(status) = object(claim, "status") {
        set(status, "phase", "Pending");
    }
}

/// `dataSourceRef` succeeds `dataSource`, and both are served. The older field has always dropped other kinds than
/// claims and snapshots.
fn mirror_data_source(spec: &mut Value) {
    let (source, reference) = (spec["dataSource"].clone(), spec["dataSourceRef"].clone());
    let kind = (text(&source, "/apiGroup"), text(&source, "/kind"));
    if reference.is_null() {
        if matches!(
            kind,
            ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
        ) {
            set(spec, "dataSourceRef", source);
        } else if let Some(members) = spec.as_object_mut() {
            members.shift_remove("dataSource");
        }
    } else if reference["namespace"].is_null() {
        set(spec, "dataSource", reference);
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    errors.extend(validate_claim_spec(&Located::root(new).get("spec")));
    if let Some(old) = old {
        errors.extend(update(&comparable(new), &comparable(old)));
    }
    if let Some(status) = status_rules::changed(new, old) {
        errors.extend(validate_status(&status));
    }
    errors
}

/// Checks the spec of a claim, or of a template for claims.
pub(super) fn validate_claim_spec(spec: &Located<'_>) -> Vec<FieldError> {
    let mut errors = access_modes(
        &spec.get("accessModes"),
        "at least 1 access mode is required",
    );
    spec.get("selector").selector(&mut errors);
    let size = spec
        .get("resources.requests.storage")
        .called(format!("{}.resources[storage]", spec.path));
    errors.extend(size.not_empty("").or_else(|| positive(&size)));
    errors.extend(
        spec.get("storageClassName")
            .optional_name(names::dns_1123_subdomain),
    );
    errors.extend(spec.get("volumeMode").one_of(&VOLUME_MODES));
    let (source, reference) = (spec.get("dataSource"), spec.get("dataSourceRef"));
    for given in [&source, &reference]
        .into_iter()
        .filter(|given| given.is_set())
    {
        let (group, kind) = (given.get("apiGroup"), given.get("kind"));
        errors.extend(given.get("name").not_empty(""));
        errors.extend(kind.not_empty(""));
        if group.is_empty() && kind.text() != "PersistentVolumeClaim" {
            errors.push(
                kind.called(&given.path).invalid(
                    "must be 'PersistentVolumeClaim' when referencing the default apiGroup",
                ),
            );
        }
        errors.extend(group.optional_name(names::dns_1123_subdomain));
        errors.extend(given.get("namespace").optional_name(names::dns_1123_label));
    }
    if source.is_set() && reference.is_set() {
        let differs = ["apiGroup", "kind", "name"]
            .iter()
            .any(|key| source.value[key] != reference.value[key]);
        let refuse = |rule| FieldError::invalid(&spec.path, source.path.as_str(), rule);
        if !reference.get("namespace").is_empty() {
            errors.push(refuse(
                "may not be specified when dataSourceRef.namespace is specified",
            ));
        } else if differs {
            errors.push(refuse("must match dataSourceRef"));
        }
    }
    errors.extend(
        spec.get("volumeAttributesClassName")
            .optional_name(names::dns_1123_subdomain),
    );
    errors
}

fn update(new: &Value, old: &Value) -> Vec<FieldError> {
    let (spec, before) = (
        Located::root(new).get("spec"),
        Located::root(old).get("spec"),
    );
    let mut errors = Vec::new();
    let [annotated, was_annotated] =
        [new, old].map(|claim| &claim["metadata"]["annotations"][CLASS_ANNOTATION]);
    // A claim without a class may get one. If the annotation named a class, the field takes over from it.
    let class = &spec.value["storageClassName"];
    let gets_class = !before.get("storageClassName").is_set()
        && (was_annotated.is_null() || was_annotated == class);
    if annotated != was_annotated && !(gets_class && annotated.is_null()) {
        errors.push(FieldError::invalid(
            format!("metadata.annotations.{CLASS_ANNOTATION}"),
            annotated.clone(),
            IMMUTABLE,
        ));
    }
    let is_bound = new["status"]["phase"] == "Bound";
    let fixed_part = |spec: &Value| {
        let mut spec = spec.clone();
        for (key, is_free) in [
            ("volumeName", before.get("volumeName").is_empty()),
            ("storageClassName", gets_class),
            ("volumeAttributesClassName", is_bound),
        ] {
            if is_free {
                spec[key] = Value::Null;
            }
        }
        if is_bound {
            spec["resources"]["requests"]["storage"] = Value::Null;
        }
        spec
    };
    if fixed_part(spec.value) != fixed_part(before.value) {
        errors.push(spec.forbidden(MUTABLE));
    }
    let size = spec.get("resources.requests.storage");
    let capacity = Located::root(old).get("status.capacity.storage");
    if size.quantity() < before.get("resources.requests.storage").quantity()
        && size.quantity() <= capacity.quantity()
    {
        errors.push(size.forbidden("field can not be less than status.capacity"));
    }
    errors.extend(
        spec.get("volumeMode")
            .called("volumeMode")
            .unchanged(&before.value["volumeMode"]),
    );
    let attributes = spec.get("volumeAttributesClassName");
    if attributes.is_empty()
        && *attributes.value != before.value["volumeAttributesClassName"]
        && !old["status"]["currentVolumeAttributesClassName"].is_null()
    {
        let to = if attributes.is_set() {
            "empty string"
        } else {
            "nil"
        };
        errors.push(attributes.forbidden(&format!(
            "update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil"
        )));
    }
    errors
}

fn validate_status(status: &Located<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (allocated, states) = (
        status.get("allocatedResources"),
        status.get("allocatedResourceStatuses"),
    );
    for (_, size) in [status.get("capacity").entries(), allocated.entries()].concat() {
        if let Some(size_bytes) = size
            .quantity()
            .map(|size| size.value())
            .filter(|bytes| *bytes < 0)
        {
            errors.push(FieldError::invalid(
                size.path,
                size_bytes,
                "must be a valid resource quantity",
            ));
        }
    }
    for map in [&states, &allocated] {
        let is_native = |name: &str| !name.contains('/') || name.contains("kubernetes.io/");
        for (name, _) in map
            .entries()
            .into_iter()
            .filter(|(name, _)| is_native(name) && *name != "storage")
        {
            errors.push(FieldError::not_supported(&map.path, name, &["storage"]));
        }
    }
    for (name, state) in states.entries() {
        if !RESIZE_STATES.contains(&state.text()) {
            errors.push(FieldError::not_supported(
                &states.path,
                name,
                &RESIZE_STATES,
            ));
        }
    }
    errors
}
