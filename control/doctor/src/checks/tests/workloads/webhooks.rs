//! Why the API server cannot use a webhook.

use super::{quiet::later, *};

#[test]
fn failed_call_has_its_cause() {
    let (silent, isolated) = (
        "context deadline exceeded",
        "NetworkPolicy shop/deny isolates",
    );
    #[rustfmt::skip]
    let cases = [
        (silent, json!([]), isolated),
        (silent, json!([{"from": [{"namespaceSelector": {}}]}]), isolated),
        (silent, json!([{"ports": [{"port": 443}]}]), isolated),
        (silent, json!([{"ports": [{"port": 8443}]}]), "pods are refused."),
        (silent, json!([{"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]), "pods are refused."),
        ("connection refused", json!([]), "pods are refused."),
        ("invalid peer certificate: certificate expired", json!([]), "has expired"),
    ];
    for (response, rules, part) in cases {
        let change = |facts: &mut Facts| {
            let metadata = json!({"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}});
            let endpoint =
                json!({"addresses": ["10.0.0.1"], "targetRef": {"kind": "Pod", "name": "web-1"}});
            let slice = json!({"metadata": metadata, "addressType": "IPv4", "endpoints": [endpoint], "ports": [{"port": 8443}]});
            put(&mut facts.objects.endpoint_slices, patched(slice, &[]));
            let policy = json!({"metadata": {"namespace": "shop", "name": "deny"}, "spec": {"podSelector": {}, "ingress": rules}});
            put(&mut facts.objects.network_policies, patched(policy, &[]));
            let refused =
                json!({"metadata": {"name": "db", "uid": "db"}, "status": {"replicas": 0}});
            put(&mut facts.objects.stateful_sets, workload(&[refused]));
            let key = Key::object(
                "admissionregistration.k8s.io",
                "validatingwebhookconfigurations",
                None,
                "a",
            );
            let webhook = json!({"name": "a.example", "clientConfig": {"service": {"namespace": "shop", "name": "web"}}});
            store(facts, &key, json!({"webhooks": [webhook]}));
            let message = format!("failed calling webhook \"a.example\": {response}");
            event(facts, ("db", "db"), "FailedCreate", &message);
        };
        later(change, part);
    }
}

#[test]
fn kinds_that_cannot_be_converted_are_one_finding() {
    for (service, is_served, part) in [
        (
            json!({"namespace": "shop", "name": "gone"}),
            true,
            "shop/gone does not exist",
        ),
        (json!({"namespace": "shop", "name": "gone"}), false, ""),
        (json!({"namespace": "shop", "name": "web"}), true, ""),
        (Value::Null, true, ""),
    ] {
        let spec = json!({
            "versions": [{"served": true, "storage": true}, {"served": is_served}],
            "conversion": {"webhook": {"clientConfig": {"service": service}}},
        });
        let change = |facts: &mut Facts| {
            for name in ["carts.shop.example", "orders.shop.example"] {
                let key = Key::object(
                    "apiextensions.k8s.io",
                    "customresourcedefinitions",
                    None,
                    name,
                );
                store(facts, &key, json!({"spec": spec}));
            }
        };
        later(change, part);
    }
}
