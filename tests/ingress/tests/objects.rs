//! The cluster's objects. Our compiler and Traefik read the same ones.

use k8s_openapi::ByteString;
use serde_json::{Map, Value, json};

use crate::{
    case::{Case, Ingress},
    world::World,
};

pub(crate) const NAMESPACE: &str = "shop";
/// The user `ali` has the password `sesame`.
pub(crate) const USERS: &str = "ali:{SHA}CEo1Ae3vaEXy8eQZjsOiuBz1xrw=\n";

/// All but the class. Each has a `kind`, and lacks its `apiVersion`.
pub(crate) fn of(world: &World) -> Vec<Value> {
    let authority = ("ca.crt", world.authority.certificate_pem());
    let [server, client] = [&world.server, &world.client].map(|leaf| {
        let (chain, key) = (leaf.certificate_pem.as_str(), leaf.key_pem.as_str());
        [("tls.crt", chain), ("tls.key", key), authority]
    });
    let mut all = vec![
        secret("server", &server),
        secret("client", &client),
        secret("authority", &[authority]),
        secret("users", &[("auth", USERS)]),
        secret("user-map", &[USERS.trim().split_once(':').unwrap()]),
    ];
    for (service, addresses) in &world.pods.addresses {
        let name = if *service == "secure" {
            "https"
        } else {
            "http"
        };
        let ports = json!([{"name": name, "port": 80, "protocol": "TCP"}]);
        all.push(
            json!({"kind": "Service", "metadata": {"name": service}, "spec": {"ports": ports}}),
        );
        for address in addresses {
            all.push(json!({
                "kind": "EndpointSlice",
                "metadata": {
                    "name": format!("{service}-{}", address.port()),
                    "labels": {"kubernetes.io/service-name": service},
                },
                "addressType": "IPv4",
                "ports": [{"name": name, "port": address.port(), "protocol": "TCP"}],
                "endpoints": [{"addresses": [address.ip()], "conditions": {"ready": true, "serving": true}}],
            }));
        }
    }
    for case in &world.cases {
        all.extend(case.objects.iter().cloned());
        for (index, ingress) in case.ingresses.iter().enumerate() {
            let name = format!("{}-{index}", case.name);
            all.extend(with_middlewares(world.peer, case, &name, ingress));
        }
    }
    for object in &mut all {
        object["metadata"]["namespace"] = json!(NAMESPACE);
        object["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
    }
    all
}

fn secret(name: &str, entries: &[(&str, &str)]) -> Value {
    let encoded = |text: &str| json!(ByteString(text.into()));
    let data = Value::from_iter(entries.iter().map(|(key, text)| (*key, encoded(text))));
    json!({"kind": "Secret", "metadata": {"name": name}, "data": data})
}

fn with_middlewares(peer: &str, case: &Case, name: &str, ingress: &Ingress) -> Vec<Value> {
    let key = |name: &str| format!("{peer}.ingress.kubernetes.io/{name}");
    let given = ingress.annotations.iter();
    let mut annotations = Map::from_iter(given.map(|(name, value)| (key(name), json!(value))));
    let (mut objects, mut references) = (Vec::new(), Vec::new());
    for (index, spec) in ingress.middlewares.iter().enumerate() {
        let name = format!("{name}-{index}");
        references.push(format!("{NAMESPACE}-{name}@kubernetescrd"));
        objects.push(json!({"kind": "Middleware", "metadata": {"name": name}, "spec": spec}));
    }
    if !references.is_empty() {
        annotations.insert(key("router.middlewares"), json!(references.join(",")));
    }
    let mut paths = Vec::from_iter(ingress.paths.iter().map(|line| path(line)));
    if paths.is_empty() {
        paths.push(path("Prefix / web"));
    }
    let rule = json!({"host": case.host(), "http": {"paths": paths}});
    let mut spec = json!({"ingressClassName": peer, "rules": [rule]});
    if ingress.tls {
        spec["tls"] = json!([{"hosts": [case.host()], "secretName": "server"}]);
    }
    let metadata = json!({"name": name, "annotations": annotations});
    objects.push(json!({"kind": "Ingress", "metadata": metadata, "spec": spec}));
    objects
}

fn path(line: &str) -> Value {
    let words = Vec::from_iter(line.split(' '));
    let [kind, path, service] = words[..] else {
        panic!("not TYPE PATH SERVICE: {line}");
    };
    let backend = json!({"service": {"name": service, "port": {"number": 80}}});
    json!({"pathType": kind, "path": path, "backend": backend})
}
