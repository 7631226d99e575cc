use serde_json::json;

use super::*;
use crate::{Question, QuestionError, explain};

fn certificate(key: &str, name: &str) -> Item {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let spec = proto::Certificate {
        chain_pem: made.cert.pem(),
        key_pem: made.signing_key.serialize_pem(),
        origin: format!("Secret shop/{key}"),
    };
    item(key, Value::Certificate(spec))
}

fn shop() -> Vec<Item> {
    let target = |upstream: &str| proto::Target {
        upstream: upstream.into(),
        weight: 1,
        filters: None,
    };
    let upstream = proto::Upstream {
        name: "shop/web:80".into(),
        endpoints: vec![proto::Endpoint {
            address: vec![10, 0, 0, 5].into(),
            port: 8080,
            name: "web-1".into(),
            node: "node-1".into(),
            slow_start_percent: 0,
        }],
        ..Default::default()
    };
    vec![
        listener(|l| (l.tls, l.public_port, l.addresses) = (true, 443, strings(&["192.0.2.1"]))),
        site("", |site| site.certificates = strings(&["other", "wild"])),
        site("db.example", |s| s.set_mode(proto::SiteMode::Passthrough)),
        certificate("other", "other.test"),
        certificate("wild", "*.example"),
        item("web", Value::Upstream(upstream)),
        route("cart", prefix("/cart"), |route| {
            route.origin = Some(proto::Origin {
                kind: "Ingress".into(),
                namespace: "shop".into(),
                name: "web".into(),
                rule: String::new(),
            });
            route.guards.get_or_insert_default().allowed_networks = strings(&["10.0.0.0/8"]);
            let rewrite = route
                .filters
                .get_or_insert_default()
                .rewrite
                .get_or_insert_default();
            rewrite.path.get_or_insert_default().change =
                Some(proto::path_change::Change::Prefix("/v2".into()));
            route.targets = vec![target("web"), target("missing")];
        }),
        route("broken", prefix("/broken"), |r| {
            r.targets = vec![target("missing")]
        }),
        route("moved", prefix("/moved"), |route| {
            let redirect = route
                .filters
                .get_or_insert_default()
                .redirect
                .get_or_insert_default();
            redirect.hostname = "new".into();
        }),
        route("db", prefix("/"), |route| {
            route.attachments[0].site = "site/db.example".into();
            route.targets = vec![target("web")];
        }),
    ]
}

fn question(url: &str) -> Question {
    Question {
        url: url.into(),
        ..Question::default()
    }
}

#[test]
fn account_follows_a_request_to_its_endpoints() {
    let account = explain(&shop(), &question("https://Shop.example/x/../cart/1?q")).unwrap();
    let certificate = "Secret shop/wild, for *.example, valid until 4096-01-01";
    let expected = json!({
        "listener": {"key": "listener", "text": "TLS at port 443, VIP 192.0.2.1"},
        "site": {"key": "site/", "text": "any host"},
        "certificate": {"key": "wild", "text": certificate},
        "path": "/cart/1",
        "rule": {"key": "cart", "text": "Ingress shop/web, prefix /cart"},
        "guards": ["admits only 10.0.0.0/8"],
        "filters": ["rewrites the prefix to \"/v2\""],
        "delivery": [],
        "targets": [
            {
                "upstream": {"key": "web", "text": "shop/web:80"},
                "weight": 1, "filters": [], "path": "/v2/1?q", "status": null,
                "endpoints": ["web-1 at 10.0.0.5:8080 on node-1"],
            },
            {
                "upstream": {"key": "missing", "text": "an unknown backend"},
                "weight": 1, "filters": [], "path": "/v2/1?q", "status": 500, "endpoints": [],
            },
        ],
        "status": null,
        "outcome": "the request goes to an endpoint",
        "hints": [
            "a backend's Service or port does not exist, or may not be used; see `kubectl -n shop describe ingress web`",
        ],
    });
    assert_eq!(serde_json::to_value(account).unwrap(), expected);
}

#[test]
fn target_without_endpoints_is_served_by_its_spare_upstream() {
    for (spare, expected) in [("web", None), ("idle", Some(503)), ("", Some(503))] {
        let mut items = shop();
        items.push(item("idle", Value::Upstream(proto::Upstream::default())));
        items.push(route("new", prefix("/new"), |route| {
            route.targets = vec![proto::Target {
                upstream: "idle".into(),
                weight: 1,
                filters: Some(proto::Filters {
                    spare_upstream: spare.into(),
                    ..Default::default()
                }),
            }];
        }));
        let account = explain(&items, &question("https://shop.example/new")).unwrap();
        assert_eq!(account.status, expected, "{spare}");
    }
}

#[test]
fn hint_names_the_ingress_route_that_is_stored() {
    let mut items = shop();
    items.push(route("new", prefix("/new"), |route| {
        route.status = 503;
        route.origin = Some(proto::Origin {
            kind: "Ingress".into(),
            namespace: "shop".into(),
            name: "edge:0".into(),
            rule: String::new(),
        });
    }));
    let account = explain(&items, &question("https://shop.example/new")).unwrap();
    let command = "`kubectl -n shop describe ingressroute edge`";
    assert!(account.outcome.contains(command), "{}", account.outcome);
}

#[test]
fn certificate_past_its_end_is_called_expired() {
    for (now, expected) in [
        (0, "valid until 4096-01-01"),
        (i64::MAX, "expired on 4096-01-01"),
    ] {
        let asked = Question {
            now_unix_seconds: Some(now),
            ..question("https://shop.example/cart")
        };
        let text = explain(&shop(), &asked).unwrap().certificate.unwrap().text;
        assert!(text.ends_with(expected), "{text}");
    }
}

#[test]
fn account_says_where_a_request_ends() {
    let items = shop();
    for (url, expected) in [
        ("http://a/", "no listener takes http at port 80"),
        ("https://192.0.2.2/", "no listener takes https at port 443"),
        (
            "https://192.0.2.1/",
            "404 Not Found: no route matches this host and path",
        ),
        (
            "https://a/..%2F",
            "400 Bad Request: the path can be read in two ways",
        ),
        (
            "https://a/cart",
            "403 Forbidden: 192.0.2.7 is not in an admitted network",
        ),
        (
            "https://a/moved",
            "302 Found: the client is sent to https://new/moved",
        ),
        (
            "https://a/broken",
            "500 Internal Server Error: no target has an endpoint for it",
        ),
        ("https://db.example", "the connection goes to an endpoint"),
    ] {
        let client = Some(CLIENT.address);
        let account = explain(
            &items,
            &Question {
                client,
                ..question(url)
            },
        );
        assert_eq!(account.unwrap().outcome, expected, "{url}");
    }
    let elsewhere = Question {
        address: Some([192, 0, 2, 2].into()),
        ..question("https://a/")
    };
    assert_eq!(
        explain(&items, &elsewhere).unwrap().outcome,
        "no listener takes https at port 443 of 192.0.2.2"
    );
    let [socket, page] = ["wss", "https"].map(|scheme| format!("{scheme}://shop.example/cart"));
    assert_eq!(
        explain(&items, &question(&socket)),
        explain(&items, &question(&page))
    );
    let error = explain(&items, &question("shop/cart"));
    assert_eq!(error, Err(QuestionError::Url("shop/cart".into())));
}
