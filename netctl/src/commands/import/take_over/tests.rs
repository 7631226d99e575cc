use fairlead_api::ingress::{ADDRESSES, DEFAULTS, PROFILE, REQUEST_HEADERS, RESPONSE_HEADERS};

use super::*;

const NGINX: [&str; 4] = [
    "/nginx-ingress-controller",
    "--configmap=$(POD_NAMESPACE)/main",
    "--tcp-services-configmap",
    "edge/tcp",
];

fn object(kind: &str, name: &str, mut rest: Value) -> Value {
    rest["kind"] = kind.into();
    rest["metadata"] = json!({"namespace": "edge", "name": name});
    rest
}

fn cluster(controller: &str, args: &[&str], settings: Value) -> Vec<Value> {
    let container = json!({"args": args, "ports": [{"name": "db", "containerPort": 9000}]});
    let pod = json!({"metadata": {"labels": {"app": "edge"}}, "spec": {"containers": [container]}});
    let balancer = json!({
        "spec": {"type": "LoadBalancer", "selector": {"app": "edge"}, "ports": [{"port": 5432, "targetPort": "db"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.7"}]}},
    });
    let database =
        json!({"spec": {"selector": {"app": "db"}, "ports": [{"port": 1, "targetPort": 2}]}});
    vec![
        object(
            "IngressClass",
            "old",
            json!({"spec": {"controller": controller}}),
        ),
        object("Deployment", "edge", json!({"spec": {"template": pod}})),
        object("Service", "edge", balancer),
        object("Service", "db", database),
        object("ConfigMap", "main", json!({"data": settings})),
        object(
            "ConfigMap",
            "headers",
            json!({"data": {"X-Client": "$remote_addr"}}),
        ),
        object(
            "ConfigMap",
            "tcp",
            json!({"data": {"9000": "edge/db:1", "9001": "edge/db:1"}}),
        ),
    ]
}

#[test]
fn class_gets_the_settings_the_address_and_the_published_streams() {
    let settings = json!({
        "whitelist-source-range": "10.0.0.0/8",
        "block-cidrs": "10.1.0.0/16",
        "hsts-max-age": "60",
        "hide-headers": "X-Powered-By",
        "proxy-set-headers": "edge/headers",
        "worker-processes": "4",
    });
    let plan = Plan::of(
        &cluster("k8s.io/ingress-nginx", &NGINX, settings),
        "old",
        &[],
    )
    .unwrap();
    plan.imported.verdict().unwrap();
    let [class, stream] = &plan.imported.objects[..] else {
        panic!("{:?}", plan.imported.objects)
    };
    let expected = json!({
        PROFILE: "nginx",
        ADDRESSES: "192.0.2.7",
        "net.fairlead.io/shared-address": "ingress-old",
        DEFAULTS: "denylist-source-range: 10.1.0.0/16\nproxy-body-size: 1m\nwhitelist-source-range: 10.0.0.0/8\n",
        REQUEST_HEADERS: "X-Client: $remote_addr\n",
        RESPONSE_HEADERS: "Strict-Transport-Security: max-age=60; includeSubDomains\nServer:\nX-Powered-By:\n",
    });
    assert_eq!(class["metadata"]["annotations"], expected);
    let expected = json!({
        "type": "LoadBalancer",
        "loadBalancerIP": "192.0.2.7",
        "selector": {"app": "db"},
        "ports": [{"protocol": "TCP", "port": 5432, "targetPort": 2}],
    });
    assert_eq!(stream["spec"], expected);
    assert_eq!(
        path_of(stream),
        "/api/v1/namespaces/edge/services/db-tcp-5432"
    );
    assert_eq!(
        Vec::from_iter(plan.retired.iter().map(subject_of)),
        ["Service edge/edge"]
    );
    let lost = plan
        .imported
        .warnings
        .iter()
        .filter_map(|it| it.split(": ").nth(1));
    assert_eq!(Vec::from_iter(lost), ["worker-processes", "9001"]);
}

#[test]
fn lost_guard_refuses_until_the_user_names_it() {
    for (key, value, guards) in [
        ("global-auth-url", "http://login", true),
        ("server-snippet", "deny all;", true),
        ("enable-modsecurity", "true", true),
        ("enable-modsecurity", "false", false),
        ("allow-snippet-annotations", "true", false),
        ("whitelist-source-range", "10.1", true),
        ("block-user-agents", "curl", true),
        ("use-proxy-protocol", "true", true),
        ("add-headers", "edge/gone", true),
        ("ssl-protocols", "TLSv1.3", true),
        ("ssl-protocols", "TLSv1.2 TLSv1.3", false),
        ("proxy-read-timeout", "60s", false),
    ] {
        let all = cluster("k8s.io/ingress-nginx", &NGINX, json!({key: value}));
        let plan = Plan::of(&all, "old", &[]).unwrap();
        assert_eq!(plan.imported.verdict().is_err(), guards, "{key}");
        let plan = Plan::of(&all, "old", &[key.to_owned()]).unwrap();
        plan.imported.verdict().unwrap();
        assert!(plan.imported.warnings[0].contains(key), "{key}");
    }
}

#[test]
fn ingress_that_would_stop_refuses_until_the_user_names_it() {
    for (class, snippet, reason) in [
        ("old", "sub_filter a b;", Some("sub_filter")),
        ("old", "allow ::1; deny all;", Some("ranges of its class")),
        ("old", "etag off;", None),
        ("other", "sub_filter a b;", None),
    ] {
        let settings = json!({"whitelist-source-range": "10.0.0.0/8"});
        let mut all = cluster("k8s.io/ingress-nginx", &NGINX, settings);
        let mut ingress = object(
            "Ingress",
            "shop",
            json!({"spec": {"ingressClassName": class}}),
        );
        ingress["metadata"]["annotations"] =
            json!({"nginx.ingress.kubernetes.io/configuration-snippet": snippet});
        all.push(ingress);
        let verdict = Plan::of(&all, "old", &[]).unwrap().imported.verdict();
        let Some(reason) = reason else {
            verdict.unwrap();
            continue;
        };
        let told = verdict.unwrap_err().to_string();
        assert!(
            told.contains(reason) && told.ends_with("--without edge/shop"),
            "{told}"
        );
        let plan = Plan::of(&all, "old", &["edge/shop".to_owned()]).unwrap();
        plan.imported.verdict().unwrap();
        assert!(plan.imported.warnings.last().unwrap().contains(reason));
    }
}

#[test]
fn flag_that_changes_what_is_served_is_named() {
    for (flag, value, refusals, warnings) in [
        ("annotations-prefix", "nginx.ingress.kubernetes.io", 0, 0),
        ("annotations-prefix", "edge.example", 1, 0),
        ("disable-catch-all", "true", 1, 0),
        ("disable-catch-all", "false", 0, 0),
        ("disable-svc-external-name", "true", 0, 1),
        ("ingress-class", "old", 0, 0),
        ("ingress-class", "other", 0, 1),
    ] {
        let word = format!("--{flag}={value}");
        let args = [NGINX[0], word.as_str()];
        let all = cluster("k8s.io/ingress-nginx", &args, json!({}));
        let imported = Plan::of(&all, "old", &[]).unwrap().imported;
        let counts = [imported.opened.len(), imported.warnings.len()];
        assert_eq!(counts, [refusals, warnings], "{word}");
        let mut told = imported.opened.iter().chain(&imported.warnings);
        assert!(told.all(|one| one.contains(flag)), "{word}");
    }
}

#[test]
fn traefiks_redirect_is_kept_and_its_default_middlewares_refuse() {
    let args = [
        "--providers.kubernetesingress",
        "--entryPoints.web.http.redirections.entryPoint.to=:443",
        "--entryPoints.websecure.http.middlewares=edge-login@kubernetescrd",
    ];
    let all = cluster("traefik.io/ingress-controller", &args, json!({}));
    let imported = Plan::of(&all, "old", &[]).unwrap().imported;
    let expected =
        json!({PROFILE: "traefik", ADDRESSES: "192.0.2.7", DEFAULTS: "force-ssl-redirect: true\n"});
    assert_eq!(imported.objects[0]["metadata"]["annotations"], expected);
    assert_eq!(imported.opened.len(), 1);
    assert!(imported.opened[0].contains("websecure.http.middlewares"));
}

#[test]
fn traefiks_unread_objects_refuse_until_they_are_named() {
    let args = ["--providers.kubernetesingress"];
    for (kind, name, refuses) in [
        ("IngressRouteTCP", "mail", true),
        ("IngressRouteUDP", "game", true),
        ("TLSStore", "default", true),
        ("TLSOption", "default", true),
        ("TLSOption", "unused", false),
    ] {
        let mut all = cluster("traefik.io/ingress-controller", &args, json!({}));
        all.push(object(kind, name, json!({})));
        let verdict =
            |without: &[String]| Plan::of(&all, "old", without).unwrap().imported.verdict();
        assert_eq!(verdict(&[]).is_err(), refuses, "{kind} {name}");
        verdict(&[format!("edge/{name}")]).unwrap();
    }
}

#[test]
fn class_of_an_unknown_controller_is_left_alone() {
    let all = cluster("example.com/other", &NGINX, json!({}));
    assert!(Plan::of(&all, "old", &[]).is_err());
}

#[test]
fn full_forwarded_for_counts_only_with_forwarded_headers() {
    let line = json!("X-Forwarded-For: $proxy_add_x_forwarded_for\n");
    for (is_full, is_used, expected) in [
        ("true", "true", line),
        ("true", "false", Value::Null),
        ("false", "true", Value::Null),
    ] {
        let settings =
            json!({"compute-full-forwarded-for": is_full, "use-forwarded-headers": is_used});
        let all = cluster("k8s.io/ingress-nginx", &NGINX, settings);
        let plan = Plan::of(&all, "old", &["use-forwarded-headers".to_owned()]).unwrap();
        let annotations = &plan.imported.objects[0]["metadata"]["annotations"];
        assert_eq!(
            annotations[REQUEST_HEADERS], expected,
            "{is_full} {is_used}"
        );
    }
}
