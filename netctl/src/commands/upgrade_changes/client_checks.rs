//! Changes to the hosts whose Ingresses ask for client certificates.

use std::collections::BTreeMap;

use fairlead_api::{
    codec, host_claims,
    ingress::{Key, Options, class_name},
    k8s_openapi::api::networking::v1::Ingress,
};
use serde_json::Value;

use super::{
    Change, Concerned, Objects, V0_4_0,
    objects::{items, text},
};

pub(super) const CHANGES: &[Change] = &[Change {
    release: V0_4_0,
    name: "client-check-closes-host",
    effect: "These Ingresses ask for client certificates, which may not be checked. If so, other Ingresses of the host will answer 503 too, instead of serving everybody.",
    remedy: "See each one's events, and fix or remove its annotation. All namespaces of a host need the same `auth-tls` annotations.",
    find: doubtful_checks,
}];

/// An Ingress that is not served has no address, and may close an IngressRoute too. One that shares its host with another
/// namespace may not be the owner's. Rules without a host can have no check.
fn doubtful_checks(objects: &Objects) -> Vec<Concerned> {
    let mut hosts = BTreeMap::<_, Vec<&Value>>::new();
    for ingress in objects.list::<Ingress>() {
        let Ok(decoded) = codec::from_value::<Ingress>(ingress) else {
            continue;
        };
        for host in host_claims::hosts(&decoded).into_keys() {
            let class = class_name(&decoded).map(str::to_owned);
            hosts.entry((class, host)).or_default().push(ingress);
        }
    }
    let mut found = Vec::new();
    for ((_, host), all) in hosts {
        let is_shared =
            (all.iter()).any(|it| it["metadata"]["namespace"] != all[0]["metadata"]["namespace"]);
        let doubtful = all.into_iter().filter(|it| {
            let has_address = !items(&it["status"]["loadBalancer"]["ingress"]).is_empty();
            (is_shared || host.is_empty() || !has_address) && asks_for_certificates(it)
        });
        let host = if host.is_empty() { "*" } else { host.as_str() };
        found.extend(doubtful.map(|it| Concerned::of(it).with(host)));
    }
    found
}

fn asks_for_certificates(ingress: &Value) -> bool {
    codec::from_value::<Ingress>(ingress).is_ok_and(|decoded| {
        let (options, _) = Options::read(text(&ingress["metadata"]["namespace"]), &decoded);
        options.asks_for_certificates()
            || options.has_refused_client_check()
            || options.is_on(Key::AuthTlsVerify)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::upgrade_changes::testing::{check, object};

    #[test]
    fn only_checks_that_may_close_another_ingress_are_named() {
        let guard = json!({"nginx.ingress.kubernetes.io/auth-tls-secret": "ca"});
        let options = json!({"traefik.ingress.kubernetes.io/router.tls.options": "clients"});
        let (none, some) = (json!([]), json!([{"ip": "192.0.2.1"}]));
        let ingress = |name: &str, host: &str, annotations: &Value, addresses: &Value| {
            let fields = json!({
                "metadata": {"annotations": annotations}, "spec": {"rules": [{"host": host}]},
                "status": {"loadBalancer": {"ingress": addresses}},
            });
            object("Ingress", name, fields)
        };
        for (annotations, addresses, other, host, is_named) in [
            (&guard, &none, "shop/b", "a.example", true),
            (&options, &none, "shop/b", "a.example", true),
            (&guard, &some, "bank/b", "a.example", true),
            (&guard, &some, "shop/b", "a.example", false),
            (&guard, &none, "shop/b", "b.example", true),
            (&guard, &some, "bank/b", "b.example", false),
            (&json!({}), &none, "shop/b", "a.example", false),
        ] {
            let stored = [
                ingress("shop/a", "a.example", annotations, addresses),
                ingress(other, host, &json!({}), &some),
            ];
            let expected = is_named.then_some("Ingress shop/a: a.example");
            check(doubtful_checks, &stored, expected.as_slice());
        }
    }

    #[test]
    fn check_with_an_address_is_named_however_its_host_is_shared() {
        let spec = |host: &str| json!({"ingressClassName": "web", "rules": [{"host": host}]});
        let classless = json!({"rules": [{"host": "a.example"}]});
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let fallback = json!({"ingressClassName": "web", "defaultBackend": backend});
        let class = |name: &str| json!({"kubernetes.io/ingress.class": name});
        let alias = json!({"nginx.ingress.kubernetes.io/server-alias": "a.example"});
        for (host, other, annotations, others_spec, named) in [
            (
                "a.example",
                "bank/b",
                class("web"),
                classless.clone(),
                Some("a.example"),
            ),
            ("a.example", "bank/b", class("other"), classless, None),
            (
                "a.example",
                "bank/b",
                alias,
                spec("b.example"),
                Some("a.example"),
            ),
            ("", "shop/b", json!({}), spec(""), Some("*")),
            ("", "shop/b", json!({}), fallback, Some("*")),
        ] {
            let guard = json!({
                "metadata": {"annotations": {"nginx.ingress.kubernetes.io/auth-tls-secret": "ca"}},
                "spec": spec(host), "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
            });
            let fields = json!({"metadata": {"annotations": annotations}, "spec": others_spec});
            let stored = [
                object("Ingress", "shop/a", guard),
                object("Ingress", other, fields),
            ];
            let expected = named.map(|host| format!("Ingress shop/a: {host}"));
            check(doubtful_checks, &stored, expected.as_deref().as_slice());
        }
    }
}
