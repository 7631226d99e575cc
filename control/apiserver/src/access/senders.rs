//! A log pipeline or a notifier sends data and Secrets to an address that its writer chooses. So the writer must be allowed
//! to read all of them. Any change of the spec is checked in full, because a new address gets the old credentials.

use fairlead_access::{Action, Objects};
use fairlead_api::{
    bgp::BGPPeerSpec,
    codec,
    log_pipeline::{LogPipelineSpec, SecretKey},
    notifier::NotifierSpec,
    status::Status,
    trigger::TriggerSpec,
    volume_backup::VolumeBackupSpec,
};
use fairlead_registry::Subject;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A field, and the verb that it needs on some objects.
type Need<'a> = (String, &'static str, Objects<'a>);

/// `old` is null for a new pipeline. `may` tells the writer's rights.
pub(super) fn check_pipeline(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let Some(spec) = changed_spec::<LogPipelineSpec>(old, new)? else {
        return Ok(());
    };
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
    needs.extend(of_secrets(spec.output.secrets(), namespace));
    check(may, subject, needs)
}

/// As [`check_pipeline`]. The findings of a namespace are open to those who may list its pods, and the others are
/// mostly about nodes.
pub(super) fn check_notifier(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let Some(spec) = changed_spec::<NotifierSpec>(old, new)? else {
        return Ok(());
    };
    let mut needs = of_secrets(spec.secrets(), "");
    if let Some(findings) = &spec.findings {
        needs.extend(of_lists("spec.findings", "pods", &findings.namespaces));
        if findings.namespaces.is_empty() {
            needs.extend(of_lists("spec.findings", "nodes", &[]));
        }
    }
    if let Some(events) = &spec.events {
        needs.extend(of_lists("spec.events", "events", &events.namespaces));
    }
    check(may, subject, needs)
}

/// As [`check_pipeline`]. A router can guess the password from the digests that it gets.
pub(super) fn check_peer(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let password = changed_spec::<BGPPeerSpec>(old, new)?.and_then(|spec| spec.password);
    let keys = password.iter().map(|key| ("spec.password".to_owned(), key));
    check(may, subject, of_secrets(keys.collect(), ""))
}

/// As [`check_pipeline`]. A Trigger also acts as a service account, and may send requests to a Service.
pub(super) fn check_trigger(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let Some(spec) = changed_spec::<TriggerSpec>(old, new)? else {
        return Ok(());
    };
    let service = spec.image.as_ref().and_then(fairlead_trigger::service_of);
    let own = Objects {
        namespace: subject.namespace.unwrap_or_default(),
        ..Objects::default()
    };
    let account = Objects {
        resource: "serviceaccounts",
        name: &spec.service_account_name,
        ..own
    };
    let mut needs = vec![("spec.serviceAccountName".to_owned(), "impersonate", account)];
    for (field, name) in spec.secrets() {
        needs.push((
            field,
            "get",
            Objects {
                resource: "secrets",
                name,
                ..own
            },
        ));
    }
    if let Some((namespace, name)) = &service {
        let proxy = Objects {
            resource: "services",
            subresource: "proxy",
            namespace,
            name,
            ..own
        };
        needs.push(("spec.image.server".to_owned(), "get", proxy));
    }
    check(may, subject, needs)
}

/// As [`check_pipeline`]. Whoever may create pods can read the namespace's claims.
pub(super) fn check_backup(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let Some(spec) = changed_spec::<VolumeBackupSpec>(old, new)? else {
        return Ok(());
    };
    let pods = Objects {
        resource: "pods",
        namespace: subject.namespace.unwrap_or_default(),
        ..Objects::default()
    };
    let secret = Objects {
        resource: "secrets",
        name: &spec.secret_name,
        ..pods
    };
    let needs = vec![
        ("spec.secretName".to_owned(), "get", secret),
        ("spec".to_owned(), "create", pods),
    ];
    check(may, subject, needs)
}

fn changed_spec<S: DeserializeOwned + PartialEq>(
    old: &Value,
    new: &Value,
) -> Result<Option<S>, Status> {
    let read = |object: &Value| codec::from_value::<S>(&object["spec"]);
    let spec = read(new).map_err(|error| Status::internal(error.to_string()))?;
    let is_same = read(old).is_ok_and(|old| old == spec);
    Ok((!is_same).then_some(spec))
}

fn of_secrets<'a>(keys: Vec<(String, &'a SecretKey)>, namespace: &'a str) -> Vec<Need<'a>> {
    let needs = keys.into_iter().map(|(field, key)| {
        let secret = Objects {
            resource: "secrets",
            namespace: key.namespace_for(namespace),
            name: &key.name,
            ..Objects::default()
        };
        (field, "get", secret)
    });
    needs.collect()
}

/// No namespace stands for all.
fn of_lists<'a>(field: &str, resource: &'a str, namespaces: &'a [String]) -> Vec<Need<'a>> {
    let all = namespaces.is_empty().then_some("");
    let needs = namespaces
        .iter()
        .map(String::as_str)
        .chain(all)
        .map(|namespace| {
            let objects = Objects {
                resource,
                namespace,
                ..Objects::default()
            };
            (field.to_owned(), "list", objects)
        });
    needs.collect()
}

fn check(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    needs: Vec<Need<'_>>,
) -> Result<(), Status> {
    for (field, verb, objects) in needs {
        let path = [objects.resource, objects.subresource, objects.name];
        let path = Vec::from_iter(path.into_iter().filter(|part| !part.is_empty())).join("/");
        let scope = match objects.namespace {
            "" => "all namespaces".to_owned(),
            namespace => format!("the namespace {namespace:?}"),
        };
        if !may(&Action::Resource(verb, objects)) {
            let rule = match verb {
                "impersonate" => "it acts only as an account that its writer may use",
                _ => "it sends only what its writer may read",
            };
            let why = format!("{field}: {rule}: ask for the verb {verb:?} on {path} in {scope}");
            return Err(subject.resource.forbidden_because(subject.name, &why));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_rules::kinds::{BGP_PEER, LOG_PIPELINE, NOTIFIER, VOLUME_BACKUP};
    use serde_json::json;

    use super::*;

    #[test]
    fn writer_of_a_peer_must_be_allowed_to_read_its_password() {
        let password = json!({"namespace": "ops", "name": "router", "key": "k"});
        let peer = |address: &str| json!({"spec": {"address": address, "password": password}});
        let subject = Subject {
            resource: &BGP_PEER,
            namespace: None,
            name: "router",
        };
        let (old, new) = (peer("192.0.2.1"), peer("192.0.2.2"));
        assert!(check_peer(|_| false, subject, &old, &new).is_err());
        assert!(check_peer(|_| true, subject, &old, &new).is_ok());
        assert!(check_peer(|_| false, subject, &new, &new).is_ok());
    }

    #[test]
    fn writer_of_a_backup_must_be_allowed_to_read_its_secret_and_the_claims() {
        let new = json!({"spec": {"secretName": "restic"}});
        let subject = Subject {
            resource: &VOLUME_BACKUP,
            namespace: Some("shop"),
            name: "all",
        };
        for (lacking, is_allowed) in [("", true), ("secrets", false), ("pods", false)] {
            let may = |action: &Action<'_>| matches!(action, Action::Resource(_, it) if it.resource != lacking);
            assert_eq!(
                check_backup(may, subject, &Value::Null, &new).is_ok(),
                is_allowed
            );
            assert!(check_backup(may, subject, &new, &new).is_ok());
        }
    }

    #[test]
    fn writer_of_a_notifier_must_be_allowed_to_read_it_all() {
        let webhook = json!({"urlFrom": {"namespace": "ops", "name": "hook", "key": "url"}});
        let new = json!({"spec": {"findings": {}, "events": {"namespaces": ["shop"]}, "webhook": webhook}});
        let subject = Subject {
            resource: &NOTIFIER,
            namespace: None,
            name: "ops",
        };
        for (lacking, expected) in [
            (("events", ""), None),
            (("events", "shop"), Some("spec.events: ")),
            (("pods", ""), Some("spec.findings: ")),
            (("nodes", ""), Some("spec.findings: ")),
            (("secrets", "ops"), Some("spec.webhook.urlFrom: ")),
        ] {
            let may = |action: &Action<'_>| matches!(action, Action::Resource(_, it) if (it.resource, it.namespace) != lacking);
            let refusal = check_notifier(may, subject, &Value::Null, &new).err();
            let text = refusal.map(|status| status.to_json().to_string());
            assert_eq!(text.is_some(), expected.is_some(), "{lacking:?}");
            assert!(
                text.unwrap_or_default()
                    .contains(expected.unwrap_or_default())
            );
            assert!(check_notifier(may, subject, &new, &new).is_ok());
        }
    }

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
            let refusal = check_pipeline(may, subject, &old, &pipeline("http://new")).err();
            let text = refusal.map(|status| status.to_json().to_string());
            assert_eq!(text.is_some(), expected.is_some(), "{lacking}: {text:?}");
            assert!(
                text.unwrap_or_default()
                    .contains(expected.unwrap_or_default())
            );
        }
    }
}
