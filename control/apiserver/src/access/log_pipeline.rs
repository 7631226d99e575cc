//! A pipeline sends logs, files and Secrets to an address that its writer chooses. So the writer must be allowed to read
//! all of them. Any change of the spec is checked in full, because a new address gets the old credentials.

use fairlead_access::{Action, Objects};
use fairlead_api::{log_pipeline::LogPipelineSpec, status::Status};
use fairlead_registry::Subject;
use serde::Deserialize;
use serde_json::Value;

/// `old` is null for a new pipeline. `may` tells the writer's rights.
pub(super) fn check_write(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let read = |object: &Value| LogPipelineSpec::deserialize(&object["spec"]);
    let spec = read(new).map_err(|error| Status::internal(error.to_string()))?;
    if read(old).is_ok_and(|old| old == spec) {
        return Ok(());
    }
    let namespace = subject.namespace.unwrap_or_default();
    let of_pods = |subresource| Objects {
        resource: "pods",
        subresource,
        namespace,
        ..Objects::default()
    };
    let mut needs = vec![("spec".to_owned(), "get", of_pods("log"))];
    if !spec.files.is_empty() {
        needs.push(("spec.files".to_owned(), "create", of_pods("exec")));
    }
    for (field, key) in spec.output.secrets() {
        let secret = Objects {
            resource: "secrets",
            namespace: key.namespace_for(namespace),
            name: &key.name,
            ..Objects::default()
        };
        needs.push((field, "get", secret));
    }
    for (field, verb, objects) in needs {
        let path = [objects.resource, objects.subresource, objects.name];
        let path = Vec::from_iter(path.into_iter().filter(|part| !part.is_empty())).join("/");
        let place = match objects.namespace {
            "" => "all namespaces".to_owned(),
            namespace => format!("the namespace {namespace:?}"),
        };
        if !may(&Action::Resource(verb, objects)) {
            let why = format!(
                "{field}: a pipeline sends only what its writer may read: ask for the verb {verb:?} on {path} in {place}"
            );
            return Err(subject.resource.forbidden_because(subject.name, &why));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_api::kinds::LOG_PIPELINE;
    use serde_json::json;

    use super::*;

    #[test]
    fn writer_must_be_allowed_to_read_all_that_is_sent() {
        let pipeline = |url: &str| {
            let output = json!({"http": {"url": url}, "apiKey": {"name": "token", "key": "k"}});
            json!({"spec": {"podSelector": {}, "files": [{"volume": "v", "path": "p"}], "output": output}})
        };
        let subject = Subject {
            resource: &LOG_PIPELINE,
            namespace: Some("shop"),
            name: "logs",
        };
        for (lacking, old, expected) in [
            ("", Value::Null, None),
            ("log", Value::Null, Some("spec: ")),
            ("exec", Value::Null, Some("spec.files: ")),
            ("token", Value::Null, Some("spec.output.apiKey: ")),
            ("token", pipeline("http://old"), Some("secrets/token")),
            ("token", pipeline("http://new"), None),
        ] {
            let may = |action: &Action<'_>| {
                matches!(action, Action::Resource(_, objects)
                    if objects.namespace == "shop" && format!("{}{}", objects.subresource, objects.name) != lacking)
            };
            let refusal = check_write(may, subject, &old, &pipeline("http://new")).err();
            let text = refusal.map(|status| status.to_json().to_string());
            assert_eq!(text.is_some(), expected.is_some(), "{lacking}: {text:?}");
            assert!(
                text.unwrap_or_default()
                    .contains(expected.unwrap_or_default())
            );
        }
    }
}
