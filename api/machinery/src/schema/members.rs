//! The JSON members of each type, in the order in which objects are stored.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::{Field, Scalar, Shape, TYPES, Type};

/// Fields that the published OpenAPI requires although their Go tags do not. Typed clients rely on them.
const ALSO_REQUIRED: &[(&str, &[&str])] = &[
    ("admissionregistration.v1.MutatingWebhook", &["sideEffects"]),
    (
        "admissionregistration.v1.ValidatingAdmissionPolicyBinding",
        &["spec"],
    ),
    (
        "admissionregistration.v1.ValidatingAdmissionPolicyBindingSpec",
        &["policyName", "validationActions"],
    ),
    (
        "admissionregistration.v1.ValidatingWebhook",
        &["sideEffects"],
    ),
    ("apps.v1.Deployment", &["spec"]),
    ("apps.v1.DeploymentSpec", &["selector"]),
    ("apps.v1.ReplicaSet", &["spec"]),
    ("apps.v1.ReplicaSetSpec", &["selector"]),
    ("authentication.v1.TokenReviewSpec", &["token"]),
    ("core.v1.ContainerRestartRule", &["action"]),
    ("core.v1.ContainerRestartRuleOnExitCodes", &["operator"]),
    ("core.v1.EvictionResponder", &["priority"]),
    ("core.v1.ImageVolumeStatus", &["imageRef"]),
    ("core.v1.NodeAllocatableMappedResources", &["quantity"]),
    (
        "core.v1.PodCertificateProjection",
        &["keyType", "signerName"],
    ),
    ("core.v1.ScaleIOVolumeSource", &["secretRef"]),
    ("flowcontrol.v1.FlowSchema", &["spec"]),
    ("flowcontrol.v1.FlowSchemaCondition", &["type"]),
    (
        "flowcontrol.v1.LimitedPriorityLevelConfiguration",
        &["limitResponse"],
    ),
    ("flowcontrol.v1.PriorityLevelConfiguration", &["spec"]),
    (
        "flowcontrol.v1.PriorityLevelConfigurationCondition",
        &["type"],
    ),
];

/// The one field for which it is the other way round.
const NOT_REQUIRED: (&str, &str) = ("events.v1.Event", "eventTime");

static MEMBERS: LazyLock<HashMap<&'static str, Vec<Member>>> = LazyLock::new(|| {
    let types = TYPES.values();
    types.map(|kind| (kind.name, sorted(kind))).collect()
});

/// A field with a JSON name.
pub(super) struct Member {
    pub(super) name: &'static str,
    pub(super) field: &'static Field,
    /// Whether a stored object has it even if the client left it out.
    pub(super) is_required: bool,
}

/// The members of a type by name, except that a kind begins with `apiVersion` and `kind`.
pub(super) fn of(type_name: &str) -> &'static [Member] {
    MEMBERS.get(type_name).map_or(&[], Vec::as_slice)
}

/// The value of a field that was left out; `null` for a struct and where JSON has no such value.
pub(super) fn zero(shape: &Shape) -> Value {
    match shape {
        Shape::List(_) => Value::Array(Vec::new()),
        Shape::Map(_) => Value::Object(serde_json::Map::new()),
        Shape::Scalar(Scalar::String | Scalar::Bytes) => "".into(),
        Shape::Scalar(Scalar::Quantity) => "0".into(),
        Shape::Scalar(Scalar::Bool) => false.into(),
        Shape::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Float64 | Scalar::IntOrString) => {
            0.into()
        }
        Shape::Scalar(Scalar::Time | Scalar::MicroTime | Scalar::Raw) | Shape::Struct(_) => {
            Value::Null
        }
    }
}

fn sorted(kind: &'static Type) -> Vec<Member> {
    let is_kind =
        (kind.fields.iter()).any(|field| field.shape == Shape::Struct("meta.v1.TypeMeta"));
    let also = ALSO_REQUIRED.iter().find(|(name, _)| *name == kind.name);
    let fields = kind.json_fields().into_iter();
    let mut members: Vec<Member> = fields
        .filter_map(|field| {
            let name = field.name?;
            let is_required = (field.required && (kind.name, name) != NOT_REQUIRED)
                || (field.default == Some("") && !field.pointer)
                || (is_kind && name == "metadata")
                || also.is_some_and(|(_, names)| names.contains(&name));
            Some(Member {
                name,
                field,
                is_required,
            })
        })
        .collect();
    members.sort_by_key(|member| {
        (
            !(is_kind && matches!(member.name, "apiVersion" | "kind")),
            member.name,
        )
    });
    members
}
