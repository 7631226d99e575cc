//! The request to attach a volume to a node.
//!
//! Source: `ValidateVolumeAttachment` in `k8s.io/kubernetes/pkg/apis/storage/validation`.

use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource, Subresource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use serde_json::Value;

use super::columns::{AGE, NAME, column, text, typed};
use super::definition::{ALL_METADATA, Builtin, builtin};
use super::located::Located;
use super::persistent_volume::validate_inline_spec;
use super::validation::{immutable_in_go, metadata};
use super::volume;

/// The kind VolumeAttachment.
pub static VOLUME_ATTACHMENT: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        subresources: vec![Subresource::Status],
        status_keeps: ALL_METADATA,
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<VolumeAttachment>()
    })
});

const METADATA_BYTES_MAX: usize = 256 << 10;
const MESSAGE_BYTES_MAX: usize = 1024;

const COLUMNS: &[Column] = &[
    NAME,
    column("Attacher", |attachment, _| {
        text(attachment, "/spec/attacher").into()
    }),
    column("PV", |attachment, _| {
        text(attachment, "/spec/source/persistentVolumeName").into()
    }),
    column("Node", |attachment, _| {
        text(attachment, "/spec/nodeName").into()
    }),
    typed(
        "boolean",
        column("Attached", |attachment, _| {
            (attachment["status"]["attached"] == true).into()
        }),
    ),
    AGE,
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    const ONE_SOURCE: &str =
        "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Located::root(new).get("spec");
    errors.extend(volume::driver_name(&spec.get("attacher")));
    let source = spec.get("source");
    let (inline, name) = (
        source.get("inlineVolumeSpec"),
        source.get("persistentVolumeName"),
    );
    match (inline.is_set(), name.is_set()) {
        (false, false) => errors.push(source.required(ONE_SOURCE)),
        (true, true) => errors.push(source.forbidden(ONE_SOURCE)),
        (true, false) => errors.extend(validate_inline_spec(&inline)),
        (false, true) => {
            errors.extend(name.not_empty("must specify non empty persistentVolumeName"))
        }
    }
    errors.extend(spec.get("nodeName").follows(names::dns_1123_subdomain));
    errors.extend(name.follows(names::dns_1123_subdomain));
    errors.extend(immutable_in_go(new, old, &["spec"]));

    let status = Located::root(new).get("status");
    let details = status.get("attachmentMetadata");
    if details
        .entries()
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum::<usize>()
        > METADATA_BYTES_MAX
    {
        errors.push(FieldError::too_long(details.path, METADATA_BYTES_MAX));
    }
    for failure in [status.get("attachError"), status.get("detachError")] {
        errors.extend(failure.get("message").bytes_at_most(MESSAGE_BYTES_MAX));
        let code = failure.get("errorCode");
        if code.number().is_some_and(i64::is_negative) {
            errors.push(code.invalid(&format!("must be between 0 and {}, inclusive", i32::MAX)));
        }
    }
    errors
}
