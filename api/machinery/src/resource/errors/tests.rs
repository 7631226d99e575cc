use serde_json::json;

use crate::fixture::{DEPLOYMENT, NODE, POD};
use crate::status::{FieldError, OBJECT_MODIFIED, Status};
use fairlead_types::Revision;

fn check(status: Status, code: u16, reason: &str, message: &str) {
    assert_eq!(
        (status.code, status.reason, status.message.as_str()),
        (code, reason, message)
    );
}

#[test]
fn messages_are_those_kubectl_users_know() {
    check(POD.not_found("x"), 404, "NotFound", r#"pods "x" not found"#);
    check(
        DEPLOYMENT.not_found("x"),
        404,
        "NotFound",
        r#"deployments.apps "x" not found"#,
    );
    check(
        DEPLOYMENT.already_exists("x"),
        409,
        "AlreadyExists",
        r#"deployments.apps "x" already exists"#,
    );
    check(
        POD.conflict("x", OBJECT_MODIFIED),
        409,
        "Conflict",
        r#"Operation cannot be fulfilled on pods "x": the object has been modified; please apply your changes to the latest version and try again"#,
    );
    check(
        POD.forbidden_because("", "no quota is left"),
        403,
        "Forbidden",
        r#"pods is forbidden: no quota is left"#,
    );
    check(
        NODE.forbidden_because("n1", "it is in use"),
        403,
        "Forbidden",
        r#"nodes "n1" is forbidden: it is in use"#,
    );
    check(
        Status::too_large_resource_version(Revision(9), Revision(3)),
        504,
        "Timeout",
        "Too large resource version: 9, current: 3",
    );
}

#[test]
fn one_field_error_is_told_bare_and_several_in_brackets() {
    let required = FieldError::required("spec.selector", "");
    let range = FieldError::invalid("spec.replicas", -1, "must be greater than or equal to 0");
    check(
        DEPLOYMENT.invalid("web", vec![required.clone()]),
        422,
        "Invalid",
        r#"Deployment.apps "web" is invalid: spec.selector: Required value"#,
    );
    check(
        DEPLOYMENT.invalid("web", vec![required, range]),
        422,
        "Invalid",
        r#"Deployment.apps "web" is invalid: [spec.selector: Required value, spec.replicas: Invalid value: -1: must be greater than or equal to 0]"#,
    );
}

#[test]
fn the_body_is_a_status_object_with_details() {
    assert_eq!(
        DEPLOYMENT.not_found("web").to_json(),
        json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": "deployments.apps \"web\" not found", "reason": "NotFound",
            "details": { "name": "web", "group": "apps", "kind": "deployments" }, "code": 404,
        })
    );
}

#[test]
fn a_terminating_namespace_is_named_among_the_causes() {
    let status = POD.namespace_terminating("p", "old");
    assert_eq!(
        status.details.expect("details")["causes"][0]["reason"],
        "NamespaceTerminating"
    );
}

#[test]
fn refusal_names_at_most_a_thousand_fields() {
    let errors = vec![FieldError::required("a", ""); 1_001];
    let body = Status::invalid_kind("", "Pod", "a", errors).to_json();
    assert_eq!(body["details"]["causes"].as_array().unwrap().len(), 1_000);
}
