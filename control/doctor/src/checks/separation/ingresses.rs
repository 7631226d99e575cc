//! The Ingresses that would stop being served if all namespaces were separated.

use std::collections::BTreeMap;

use fairlead_api::{
    host_claims::{self, Register},
    host_rights::HostRights,
    ingress::{Key, Options, Url, class_name},
    proxy_settings::CONTROLLER,
    tenancy::{SEPARATION, SETTINGS_NAMESPACE, STRICT},
};
use fairlead_objects::{Cache, Object, ObjectName};
use k8s_openapi::{api::networking::v1::Ingress, apimachinery::pkg::apis::meta::v1::ObjectMeta};

/// Each with the reason.
pub(super) fn affected(objects: &Cache) -> Vec<String> {
    let strict = ObjectMeta {
        name: Some(SETTINGS_NAMESPACE.to_owned()),
        labels: Some([(SEPARATION.to_owned(), STRICT.to_owned())].into()),
        ..ObjectMeta::default()
    };
    let namespaces = objects.namespaces.iter().map(|one| &one.metadata);
    let rights = HostRights::of(namespaces.chain([&strict]));
    let (mut registers, mut served) = (BTreeMap::<&str, Register>::new(), Vec::new());
    for ingress in objects.ingresses.iter() {
        if let Some(class) = class_name(ingress).filter(|class| is_ours(objects, class)) {
            let (name, claims) = (ingress.object_name(), host_claims::of(ingress));
            let register = registers.entry(class).or_default();
            register.enter(&name.namespace, &name.name, &claims);
            served.push((ingress, class, name, claims));
        }
    }
    let mut affected = Vec::new();
    for (ingress, class, name, claims) in served {
        let mut hosts = claims.keys();
        if hosts.any(|host| {
            registers[class]
                .obstacle(&rights, &name.namespace, host)
                .is_some()
        }) {
            affected.push(format!("Ingress {name} (a host of another namespace)"));
        } else if let Some(other) = authentication_namespace(ingress, &name.namespace)
            && other != name.namespace
            && objects
                .reference_grants
                .in_namespace(&other)
                .next()
                .is_none()
        {
            affected.push(format!(
                "Ingress {name} (an auth-url without a ReferenceGrant)"
            ));
        }
    }
    affected
}

fn is_ours(objects: &Cache, class: &str) -> bool {
    let class = objects.ingress_classes.get(&ObjectName::cluster(class));
    class.and_then(|class| class.spec.as_ref()?.controller.as_deref()) == Some(CONTROLLER)
}

/// The namespace of the Service that its `auth-url` names.
fn authentication_namespace(ingress: &Ingress, namespace: &str) -> Option<String> {
    let (options, _) = Options::read(namespace, ingress);
    let host = Url::parse(options.text(Key::AuthUrl)?).ok()?.host?;
    let mut labels = host.split('.').skip(1);
    let namespace = labels.next()?.to_owned();
    (labels.next() == Some("svc")).then_some(namespace)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    #[test]
    fn later_claim_to_a_host_and_a_foreign_authentication_server_are_named() {
        let mut objects = Cache::default();
        let class = serde_json::from_value(json!({"spec": {"controller": CONTROLLER}})).unwrap();
        let name = ObjectName::cluster("ours");
        objects.ingress_classes.set(name, Some(Arc::new(class)));
        for (namespace, host) in [("a", "x.example"), ("b", "x.example"), ("c", "y.example")] {
            let annotations =
                json!({"nginx.ingress.kubernetes.io/auth-url": "http://login.a.svc/"});
            let ingress = json!({
                "metadata": {"namespace": namespace, "name": "web", "annotations": annotations},
                "spec": {"ingressClassName": "ours", "rules": [{"host": host}]},
            });
            let ingress = Arc::new(serde_json::from_value(ingress).unwrap());
            objects
                .ingresses
                .set(ObjectName::new(namespace, "web"), Some(ingress));
        }
        let expected = [
            "Ingress b/web (a host of another namespace)",
            "Ingress c/web (an auth-url without a ReferenceGrant)",
        ];
        assert_eq!(affected(&objects), expected);
    }
}
