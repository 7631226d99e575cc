use serde_json::{Value, from_value, json};

use super::*;

fn subject(text: &str) -> Subject {
    let (kind, name) = text.split_once('/').unwrap();
    Subject::new(kind, if kind == "Node" { "" } else { "shop" }, name)
}

/// An Ingress with the Services `web` and `gone`. `web` has a pod with a claim, under a policy.
fn world() -> World {
    let owned = |kind: &str, name: &str| json!([{"kind": kind, "name": name, "controller": true}]);
    let path = |name: &str| json!({"backend": {"service": {"name": name}}});
    let rule = json!({"host": "*.shop.example", "http": {"paths": [path("web"), path("gone")]}});
    let labels = json!({"app": "web"});
    let pod = json!({
        "metadata": {"labels": labels, "ownerReferences": owned("ReplicaSet", "web-1")},
        "spec": {"nodeName": "a", "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]},
        "status": {"containerStatuses": [{"restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]},
    });
    let mut world = World {
        namespace: "shop".to_owned(),
        listed: ["Service"].into(),
        ..World::default()
    };
    for (name, object) in [
        ("Ingress/shop", json!({"spec": {"rules": [rule]}})),
        (
            "IngressRoute/api",
            json!({"spec": {"routes": [{"match": "Host(`api.shop.example`)"}]}}),
        ),
        (
            "Service/web",
            json!({"spec": {"selector": labels, "ports": [{"port": 80, "targetPort": "http"}]}}),
        ),
        ("Deployment/web", json!({"spec": {"replicas": 1}})),
        (
            "ReplicaSet/web-1",
            json!({"metadata": {"ownerReferences": owned("Deployment", "web")}}),
        ),
        ("Pod/web-1-a", pod),
        (
            "PersistentVolumeClaim/data",
            json!({"status": {"phase": "Bound"}}),
        ),
        (
            "NetworkPolicy/all",
            json!({"spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}),
        ),
        (
            "NetworkPolicy/db",
            json!({"spec": {"podSelector": {"matchLabels": {"app": "db"}}}}),
        ),
    ] {
        world.add(subject(name), object);
    }
    world
}

fn finding(about: &str, affects: &str) -> Finding {
    let affects = Value::from_iter([json!(subject(affects))]);
    let finding = json!({
        "check": "CrashLoop", "severity": "warning", "subject": subject(about), "affects": affects,
        "message": "Bad.", "remedy": "Fix it.", "since": "T",
    });
    from_value(finding).unwrap()
}

#[test]
fn chain_goes_from_the_routes_to_what_the_pods_need() {
    let explanation = Explanation {
        chain: chain::of(&world(), &subject("Deployment/web"), None),
        findings: vec![finding("Deployment/web", "Service/web")],
        ..Explanation::default()
    };
    let expected = "\
Ingress shop/shop                      *.shop.example
  Service shop/web                     port 80 to http
    Deployment shop/web                0 of 1 ready  <- CrashLoop
      Pod shop/web-1-a                 CrashLoopBackOff; restarts: 3
      PersistentVolumeClaim shop/data  Bound
      NetworkPolicy shop/all           isolates for Ingress
      Node a

warning: CrashLoop: Deployment shop/web, since T
";
    assert!(
        explanation.text().starts_with(expected),
        "{}",
        explanation.text()
    );
}

#[test]
fn chain_has_only_what_concerns_the_thing() {
    let web = [subject("Service/web")];
    for (target, services, expected) in [
        ("Ingress/shop", None, "shop web web web-1-a data all a gone"),
        (
            "Ingress/shop",
            Some(&web[..]),
            "shop web web web-1-a data all a",
        ),
        ("Pod/web-1-a", None, "shop web web web-1-a data all a"),
        ("PersistentVolumeClaim/data", None, "shop web web data"),
        ("NetworkPolicy/db", None, "db"),
    ] {
        let chain = chain::of(&world(), &subject(target), services);
        let names = Vec::from_iter(chain.iter().map(|link| link.subject.name.as_str()));
        assert_eq!(names.join(" "), expected, "{target}");
        let mut missing = chain.iter().filter(|link| link.subject.name == "gone");
        assert!(missing.all(|link| link.state == "does not exist"));
    }
}

#[test]
fn finding_about_a_routes_other_service_is_left_out() {
    let target = subject("Deployment/web");
    let chain = chain::of(&world(), &target, None);
    for (about, affects, expected) in [
        ("Ingress/shop", "Service/gone", true),
        ("Secret/key", "Pod/web-1-a", true),
        ("Service/other", "Ingress/shop", false),
    ] {
        assert_eq!(
            concerns(&finding(about, affects), &chain, &target),
            expected,
            "{about}"
        );
    }
}

#[test]
fn url_finds_the_object_with_its_host() {
    for (url, expected) in [
        ("https://API.shop.example:8443/cart?a=b", Some("api")),
        ("http://www.shop.example", Some("shop")),
        ("https://shop.example/", None),
        ("ftp://www.shop.example/", None),
    ] {
        let found = request::host_of(url).and_then(|host| request::with_host(&world(), &host));
        assert_eq!(found.map(|it| it.name).as_deref(), expected, "{url}");
    }
}
