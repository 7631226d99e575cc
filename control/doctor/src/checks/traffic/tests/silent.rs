//! The troubles that leave no error status, and the settings that have no effect.

use k8s_openapi::ByteString;

use super::{
    clients::{annotated, calling, web},
    *,
};

fn shop(annotations: &[(&str, &str)]) -> Value {
    let mut shop = ingress("door", "web", 80);
    for (key, value) in annotations {
        shop["metadata"]["annotations"][format!("{}{key}", statuses::PREFIX)] = json!(value);
    }
    shop
}

#[test]
fn rebuff_points_to_a_setting_unless_its_client_is_a_stranger() {
    let (on, app) = (("enable-cors", "true"), "https://app.example");
    let origins = ("cors-allow-origin", "https://old.example");
    #[rustfmt::skip]
    let cases = [
        ("CorsOrigin", app, &[][..], &["origin https://app.example", "enable-cors=true`"][..]),
        ("CorsOrigin", "https://a. Run `reboot`", &[], &["the origin NAME, and"]),
        ("CorsOrigin", app, &[origins], &["no effect without enable-cors"]),
        ("CorsOrigin", app, &[on, origins], &["=https://old.example,ORIGIN`"]),
        ("CorsOrigin", app, &[on, ("cors-allow-origin", "https://*.example")], &["=LIST`"]),
        ("CorsHeader", "x-key", &[on], &["cors-allow-headers lacks the header x-key"]),
        ("CorsMethod", "PUT", &[on, ("cors-allow-methods", "GET")], &["=GET,METHOD`"]),
        ("CorsCredentials", app, &[on], &["the origin * never"]),
        ("CorsStatus", "401", &[], &["never has credentials"]),
        ("CorsStatus", "308", &[on], &["redirect 308"]),
        ("NotAdmitted", "10.1.1.1", &[("allowlist-source-range", "192.0.2.0/24")], &["refuses the client 10.1.1.1"]),
        ("NoCertificate", "", &[], &["has no spec.tls", "create secret tls shop-tls"]),
        ("ClientCertificate", "invalid: UnknownIssuer", &[], &["another authority"]),
        ("Distrusted", "", &[], &[]),
        ("OfALaterVersion", "", &[], &[]),
    ];
    for (kind, detail, annotations, parts) in cases {
        let route = if kind.contains("Certificate") {
            ""
        } else {
            "Ingress/shop/shop"
        };
        for (is_public, parts) in [(false, parts), (true, &[][..])] {
            let seen = json!({"kind": kind, "route": route, "url": "shop.example", "detail": detail, "isPublic": is_public});
            expect(&[shop(annotations)], json!({"rebuffed": [seen]}), parts);
        }
    }
}

#[test]
fn redirect_counts_if_it_leads_behind_the_proxy() {
    for (location, parts) in [
        ("shop.example:8080", &["their own port"][..]),
        ("web.shop.svc", &["inside the cluster"]),
        ("shop.example:9443", &[]),
    ] {
        let seen =
            json!({"kind": "InnerRedirect", "route": "Ingress/shop/shop", "detail": location});
        expect(&[shop(&[])], json!({"rebuffed": [seen]}), parts);
    }
}

#[test]
fn scanners_near_miss_is_no_warning() {
    let seen = json!({"kind": "NoRoute", "url": "www.shop.example/", "isPublic": true});
    expect(&[shop(&[])], json!({"rebuffed": [seen]}), &[]);
}

#[test]
fn lost_packet_points_to_the_services_setting() {
    let (vip, node, near, far) = ("203.0.113.1", "192.0.2.2", "10.1.1.1", "11.1.1.1");
    #[rustfmt::skip]
    let cases = [
        ("SourceNotAllowed", near, vip, 80, &["lack the client 10.1.1.1", "SourceRanges/-"][..]),
        ("SourceNotAllowed", far, vip, 80, &[]),
        ("NoLocalBackend", near, node, 30080, &["externalTrafficPolicy is Local", "Node n2 has one"]),
        ("NoLocalBackend", far, vip, 80, &["node n1, which has none"]),
        ("NoLocalBackend", far, node, 30080, &[]),
        ("UnknownPort", near, vip, 8080, &["only the targetPort"]),
        ("UnknownPort", near, vip, 30080, &["is the nodePort"]),
        ("UnknownPort", near, vip, 22, &[]),
        ("UnknownPort", far, vip, 8080, &[]),
    ];
    let exposed = web(json!({
        "externalIPs": [vip], "externalTrafficPolicy": "Local", "loadBalancerSourceRanges": ["192.0.2.0/24"],
        "ports": [{"port": 80, "targetPort": 8080, "nodePort": 30080}],
    }));
    let slice = json!({
        "kind": "EndpointSlice", "metadata": {"name": "web-1", "labels": {SERVICE_NAME: "web"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"], "nodeName": "n2"}], "ports": [{"port": 8080}],
    });
    for (reason, client, server, port, parts) in cases {
        let packet = json!({"reason": reason, "client": client, "server": server, "port": port});
        expect(
            &[exposed.clone(), slice.clone()],
            json!({"lost": [packet]}),
            parts,
        );
    }
}

#[test]
fn ingress_is_told_of_a_setting_without_effect() {
    let mut split = shop(&[]);
    let paths = split["spec"]["rules"][0]["http"].take();
    split["spec"]["rules"] = json!([{"host": "shop.example"}, {"http": paths}]);
    let mut rewritten = shop(&[("rewrite-target", "/v1/$1")]);
    let path = &mut rewritten["spec"]["rules"][0]["http"]["paths"][0];
    (path["path"], path["pathType"]) = (json!("/app(/|$)(.*)"), json!("ImplementationSpecific"));
    let cookie = |domain| shop(&[("affinity", "cookie"), ("session-cookie-domain", domain)]);
    let limited = || annotated(web(json!({})), "proxy-body-size", "8m");
    let distant = moved(
        object("Service", "ledger", json!({"clusterIP": "None"})),
        "bank",
    );
    #[rustfmt::skip]
    let cases = [
        (vec![split], &["a dash stands before http"][..]),
        (vec![rewritten], &["$1 is only the slash", "='/v1/$2'"]),
        (vec![cookie("old.example")], &["never return the cookie"]),
        (vec![cookie("shop.example")], &[]),
        (vec![shop(&[("enable-cros", "true")])], &["enable-cors=true", "enable-cros-`"]),
        (vec![shop(&[("enable-cros", "true"), ("enable-cors", "true")])], &[]),
        (vec![shop(&[]), limited()], &["is on its Service web", "proxy-body-size=8m"]),
        (vec![shop(&[("proxy-body-size", "8m")]), limited()], &[]),
        (vec![ingress("door", "ledger", 80), distant], &["There is the Service bank/ledger"]),
    ];
    for (objects, parts) in cases {
        expect(&objects, json!({}), parts);
    }
    for (way, parts) in [
        ("ssl-redirect", &["gets no request"][..]),
        ("canary-by-cookie", &[]),
    ] {
        let mut canary = shop(&[("canary", "true"), (way, "true")]);
        canary["metadata"]["name"] = json!("trial");
        expect(&[shop(&[]), canary], json!({}), parts);
    }
}

#[test]
fn policy_is_told_why_it_lets_more_pass() {
    let named = |spec: Value| object("NetworkPolicy", "web", spec);
    let (spaces, teller) = (
        json!({"namespaceSelector": {}}),
        moved(deployment("teller"), "bank"),
    );
    let bank = of_cluster("Namespace", "bank", json!({"team": "bank"}), json!({}));
    let from = |name: &str| named(json!({"ingress": [{"from": [spaces, app(name)]}]}));
    let out = |rule: Value| named(json!({"policyTypes": ["Ingress"], "egress": [rule]}));
    let chosen = |labels: Value| named(json!({"podSelector": {"matchLabels": labels}}));
    for (policy, parts) in [
        (
            out(json!({"to": [app("web")]})),
            &["policyTypes lack Egress"][..],
        ),
        (out(json!({})), &[]),
        (
            from("teller"),
            &["every pod of namespace bank", "/spec/ingress/0/from"],
        ),
        (from("client"), &[]),
        (
            chosen(json!({"name": "web"})),
            &["name=web", "have app=web"],
        ),
        (chosen(json!({"app": "teller"})), &[]),
    ] {
        expect(&[policy, teller.clone(), bank.clone()], json!({}), parts);
    }
}

#[test]
fn denial_says_what_the_rules_admit_instead() {
    let denial = json!({
        "own": {"namespace": "shop", "name": "deployment/web"}, "peer": {"namespace": "shop", "name": "deployment/client"},
        "protocol": "TCP", "port": 8080, "policies": ["shop/web"], "allowedS": 1,
    });
    for (policy, part) in [
        (
            object("NetworkPolicy", "web", json!({})),
            "has no ingress rule",
        ),
        (
            policy(app("client"), json!(443)),
            "for that peer has only TCP port 443",
        ),
        (
            policy(app("admin"), json!(8080)),
            "only pods with app=admin in its own namespace",
        ),
    ] {
        expect(&[policy], json!({"denials": [denial]}), &[part]);
    }
}

#[test]
fn selector_is_told_where_its_labels_are() {
    let mut outer = deployment("client");
    outer["metadata"]["labels"] = json!({"app": "queue"});
    for (other, part) in [
        (outer, "those of Deployment client itself"),
        (
            moved(deployment("queue"), "bank"),
            "Namespace bank has such pods",
        ),
    ] {
        expect(
            &[service("front", "queue", json!(80)), other],
            json!({}),
            &[part],
        );
    }
}

#[test]
fn name_in_a_setting_counts_without_a_similar_service() {
    let member = json!(pod("store-0", &[json!({"spec": {"subdomain": "peers"}})]));
    let set: Value = workload(&[
        json!({"kind": "StatefulSet", "metadata": {"name": "store"}, "spec": {"serviceName": "peers", "replicas": 1}}),
    ]);
    let peers = object("Service", "peers", json!({"clusterIP": "None"}));
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "owner", "controller": true});
    let spec = json!({"containers": [{"name": "c"}, {"name": "redis"}]});
    let own = json!(pod(
        "web-1",
        &[json!({"metadata": {"ownerReferences": [owner]}, "spec": spec})]
    ));
    #[rustfmt::skip]
    let cases = [
        ("redis://redis:6379", "", "redis", &["container of the same pod", "API=redis://localhost:6379`"][..]),
        ("store-0:80", "", "store-0", &["only below its headless", "API=store-0.peers:80`"]),
        ("store-1.peers:80", "store-1", "peers", &["only 1 replicas", "--replicas 2"]),
        ("store-0.peers:80", "store-0", "peers", &[]),
        ("http://payments", "", "payments", &["no such Service exists"]),
        ("http://jaeger-agent", "", "jaeger-agent", &[]),
        ("", "", "payments", &[]),
    ];
    for (url, host, name, parts) in cases {
        let asked = json!({"namespace": "shop", "pod": "web-1", "host": host, "service": name, "serviceNamespace": "shop"});
        let objects = [
            calling("web", url),
            own.clone(),
            member.clone(),
            set.clone(),
            peers.clone(),
        ];
        expect(&objects, json!({"names": [asked]}), parts);
    }
}

#[test]
fn secret_names_a_server_and_is_not_quoted() {
    let url = ByteString(b"postgres://app:hunter2@old.example:5432/shop".to_vec());
    let secret = json!({"kind": "Secret", "data": {"URL": url}});
    let mut client = deployment("web");
    client["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"secretRef": {"name": "db"}}]);
    let name = json!({"namespace": "shop", "pod": "web-1", "other": "old.example"});
    let end = json!({"client": {"namespace": "shop", "name": "deployment/web"}, "server": {"name": "192.0.2.7", "address": "192.0.2.7"}, "port": 5432});
    for failures in [json!({"names": [name]}), json!({"deadEnds": [end]})] {
        let parts = ["its Secret db", "!old.example", "!5432", "!hunter2"];
        expect(&[client.clone(), secret.clone()], failures, &parts);
    }
}

#[test]
fn dead_endpoint_is_edited_where_it_was_written() {
    let end = json!({"client": {"namespace": "shop", "name": "deployment/client"}, "server": {"name": "192.0.2.7", "address": "192.0.2.7"}, "port": 5432});
    for (manager, part) in [
        ("endpointslicemirroring", "edit endpoints db "),
        ("me", "edit endpointslice db-1 "),
    ] {
        let labels = json!({SERVICE_NAME: "db", "endpointslice.kubernetes.io/managed-by": manager});
        let slice = json!({
            "kind": "EndpointSlice", "metadata": {"name": "db-1", "labels": labels}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["192.0.2.7"]}], "ports": [{"port": 5432}],
        });
        let db = object("Service", "db", json!({"ports": [{"port": 5432}]}));
        expect(&[db, slice], json!({"deadEnds": [end]}), &[part]);
    }
}

#[test]
fn alias_translates_no_port() {
    let spec = json!({"type": "ExternalName", "externalName": "db.example", "ports": [{"port": 80, "targetPort": 8080}]});
    let end = json!({"client": {"namespace": "shop", "name": "deployment/client"}, "server": {"name": "192.0.2.7", "address": "192.0.2.7"}, "port": 80});
    expect(
        &[
            calling("client", "http://db"),
            object("Service", "db", spec),
        ],
        json!({"deadEnds": [end]}),
        &["is an ExternalName", "API=http://db:8080`"],
    );
}
