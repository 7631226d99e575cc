//! A pod template that is stored on its own.
//!
//! Source: `ValidatePodTemplate` in `k8s.io/kubernetes/pkg/apis/core/validation`.

use fairlead_api::resource::{Column, Definition, Resource};
use fairlead_api::status::FieldError;
use fairlead_api::{generation, names};
use k8s_openapi::api::core::v1::PodTemplate;
use serde_json::Value;

use super::columns::{NAME, column, containers, labels};
use super::definition::{Builtin, builtin};
use super::pod::pod_warnings;
use super::validation::metadata;
use super::workload::{default_template, validate_template};

/// The kind PodTemplate.
pub static POD_TEMPLATE: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        generation: Some(generation::content),
        default: Box::new(default_template),
        warnings: Box::new(|new| pod_warnings(&new["template"], "template.")),
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<PodTemplate>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Containers", |template, _| {
        containers(template, "/template/spec/containers", "name")
    }),
    column("Images", |template, _| {
        containers(template, "/template/spec/containers", "image")
    }),
    column("Pod Labels", |template, _| {
        labels(template, "/template/metadata/labels")
    }),
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let old_template = old.map(|old| &old["template"]);
    errors.extend(validate_template(
        &new["template"],
        old_template,
        "template",
    ));
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::fixture::Sample;

    fn sample() -> Sample<'static> {
        let fields = json!({"template": {"spec": {"containers": [{"name": "a", "image": "b"}]}}});
        Sample::new(&POD_TEMPLATE, fields)
    }

    #[test]
    fn valid_object_gets_defaults_and_cells() {
        assert_eq!(
            sample().object["template"]["spec"]["restartPolicy"],
            "Always"
        );
        assert_eq!(sample().cells(), json!(["x", "a", "b", "<none>"]));
    }

    #[test]
    fn invalid_fields_are_refused() {
        for (patch, expected) in [
            (
                json!({"template": null}),
                "template.spec.containers: Required value",
            ),
            (
                json!({"template": {"metadata": {"labels": {"a": "b c"}}}}),
                "template.labels: Invalid value",
            ),
        ] {
            sample().refuses(patch, expected);
        }
    }
}
