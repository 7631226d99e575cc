//! What a CSI driver can do and needs.
//!
//! Source: `ValidateCSIDriver` in `k8s.io/kubernetes/pkg/apis/storage/validation`.

use std::collections::BTreeSet;

use fairlead_api::resource::{Column, Definition, Resource};
use fairlead_api::status::FieldError;
use fairlead_api::{generation, names};
use k8s_openapi::api::storage::v1::CSIDriver;
use serde_json::{Value, json};

use super::columns::{AGE, NAME, column, containers, joined, list, or_none, typed};
use super::defaults::{object, set};
use super::definition::{Builtin, builtin};
use super::located::Located;
use super::validation::metadata;

/// The kind CSIDriver.
pub static CSI_DRIVER: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        generation: Some(generation::content),
        columns: COLUMNS.to_vec(),
        default: Box::new(default),
        validate: Box::new(validate),
        warnings: Box::new(warnings),
        responds_to_delete_with_object: true,
        ..builtin::<CSIDriver>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    typed(
        "boolean",
        column("AttachRequired", |driver, _| {
            driver["spec"]["attachRequired"].clone()
        }),
    ),
    typed(
        "boolean",
        column("PodInfoOnMount", |driver, _| {
            driver["spec"]["podInfoOnMount"].clone()
        }),
    ),
    typed(
        "boolean",
        column("StorageCapacity", |driver, _| {
            driver["spec"]["storageCapacity"].clone()
        }),
    ),
    column("TokenRequests", |driver, _| {
        match list(driver, "/spec/tokenRequests") {
            [] => "<unset>".into(),
            _ => containers(driver, "/spec/tokenRequests", "audience"),
        }
    }),
    typed(
        "boolean",
        column("RequiresRepublish", |driver, _| {
            driver["spec"]["requiresRepublish"].clone()
        }),
    ),
    column("Modes", |driver, _| {
        or_none(joined(driver, "/spec/volumeLifecycleModes"))
    }),
    AGE,
];

fn warnings(driver: &Value) -> Vec<String> {
    let spec = Located::root(driver).get("spec");
    let mut warnings = Vec::new();
    if !spec.get("tokenRequests").is_empty() {
        warnings.push("spec.tokenRequests: nodes pass no tokens to drivers, and refuse to mount this driver's volumes".to_owned());
    }
    for (key, why) in [
        (
            "requiresRepublish",
            "a volume is published once for each pod",
        ),
        ("seLinuxMount", "containers get no SELinux labels"),
        (
            "nodeAllocatableUpdatePeriodSeconds",
            "a driver's limit is read when it registers",
        ),
    ] {
        if spec.value[key] == true || spec.value[key].is_number() {
            warnings.push(format!("spec.{key} has no effect: {why}"));
        }
    }
    warnings
}

fn default(driver: &mut Value) {
    let Some(spec) = object(driver, "spec") else {
        return;
    };
    set(spec, "attachRequired", true);
    for key in [
        "podInfoOnMount",
        "storageCapacity",
        "requiresRepublish",
        "seLinuxMount",
    ] {
        set(spec, key, false);
    }
    set(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
    if list(spec, "/volumeLifecycleModes").is_empty() {
        spec["volumeLifecycleModes"] = json!(["Persistent"]);
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Located::root(new).get("spec");
    errors.extend(
        spec.get("fsGroupPolicy")
            .one_of(&["File", "None", "ReadWriteOnceWithFSType"]),
    );
    let mut audiences = BTreeSet::new();
    for request in spec.get("tokenRequests").items() {
        let (audience, lifetime) = (request.get("audience"), request.get("expirationSeconds"));
        match lifetime.number() {
            _ if !audiences.insert(audience.text()) => errors.push(audience.duplicate()),
            Some(..600) => {
                errors.push(lifetime.invalid("may not specify a duration less than 10 minutes"))
            }
            Some(seconds) if seconds > 1 << 32 => {
                errors.push(lifetime.invalid("may not specify a duration larger than 2^32 seconds"))
            }
            Some(_) | None => {}
        }
    }
    let modes = spec.get("volumeLifecycleModes");
    for mode in modes.items() {
        errors.extend(
            mode.called(&modes.path)
                .one_of(&["Persistent", "Ephemeral"]),
        );
    }
    let period = spec.get("nodeAllocatableUpdatePeriodSeconds");
    if period.number().is_some_and(|seconds| seconds < 10) {
        errors.push(period.invalid("must be greater than or equal to 10 seconds"));
    }
    let in_secrets = spec.get("serviceAccountTokenInSecrets");
    if in_secrets.is_set() && audiences.is_empty() {
        errors.push(
            in_secrets
                .invalid("serviceAccountTokenInSecrets is set but no tokenRequests are specified"),
        );
    }
    if let Some(before) = old.map(|old| &old["spec"]) {
        errors.extend(
            spec.get("attachRequired")
                .called("spec.attachedRequired")
                .unchanged(&before["attachRequired"]),
        );
        errors.extend(modes.unchanged(&before["volumeLifecycleModes"]));
    }
    errors
}
