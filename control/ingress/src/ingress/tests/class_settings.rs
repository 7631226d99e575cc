//! What a class sets for its Ingresses, and the annotations that mostly come from there.

use fairlead_api::ingress::{DEFAULTS, PROFILE, REQUEST_HEADERS, RESPONSE_HEADERS};

use super::*;
use crate::ingress::snippets::header;

fn set(world: &mut World, annotations: Value) {
    let class = json!({"metadata": {"annotations": annotations}, "spec": {"controller": "fairlead.io/proxy"}});
    put(&mut world.cache.ingress_classes, "ours", class);
}

#[test]
fn own_annotation_replaces_a_default_but_denied_networks_add_up() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/a", "web"));
    let own = json!({"whitelist-source-range": "192.0.2.0/24", "denylist-source-range": "::1", "proxy-body-size": "0"});
    world.ingress("shop/b", own, prefix("/b", "web"));
    let canary = json!({"canary": "true", "canary-weight": "30"});
    world.ingress("shop/c", canary, prefix("/b", "new"));
    let snippet = json!({"configuration-snippet": "allow 192.0.2.1; deny all;"});
    world.ingress("shop/d", snippet, prefix("/d", "web"));
    world.expect(&[("http://shop.example/a", "shop/web 1 /a")]);

    set(
        &mut world,
        json!({DEFAULTS: "allowlist-source-range: 10.0.0.0/8\nproxy-body-size: 1k"}),
    );
    world.expect(&[
        ("http://shop.example/a", "403"),
        ("http://shop.example/b", "shop/web 70 /b, shop/new 30 /b"),
        ("http://shop.example/d", "503"),
    ]);
    let limits = ["shop/a", "shop/b"].map(|name| world.route(name).guards.unwrap().body_bytes_max);
    assert_eq!(limits, [1024, 0]);

    set(
        &mut world,
        json!({DEFAULTS: "denylist-source-range: 192.0.2.1"}),
    );
    world.expect(&[("http://shop.example/b", "403")]);
    set(
        &mut world,
        json!({DEFAULTS: "denylist-source-range: 192.0.2"}),
    );
    world.expect(&[("http://shop.example/a", "503")]);
    assert!(world.message("shop/a").contains("IngressClass ours"));
}

#[test]
fn class_sets_the_headers_that_an_ingress_leaves_alone() {
    let mut world = World::new();
    world.tls_secret("shop/tls");
    let mut spec = prefix("/", "web");
    spec["tls"] = json!([{"secretName": "tls"}]);
    let snippet =
        json!({"configuration-snippet": "more_set_headers 'X-Frame-Options: SAMEORIGIN';"});
    world.ingress("shop/a", snippet, spec);
    let for_clients =
        "Server: shop\nX-Frame-Options: DENY\nX-Powered-By:\nStrict-Transport-Security: max-age=60";
    set(
        &mut world,
        json!({PROFILE: "nginx", REQUEST_HEADERS: "X-Client: $remote_addr", RESPONSE_HEADERS: for_clients}),
    );
    let filters = world.route("shop/a").filters.unwrap();
    assert_eq!(filters.strict_transport_security, "max-age=60");
    let for_pod = filters.request_headers.unwrap().templates;
    assert_eq!(for_pod.last(), Some(&header("x-client", "$remote_addr")));
    let changes = filters.response_headers.unwrap();
    assert_eq!(
        changes.set,
        [
            header("x-frame-options", "SAMEORIGIN"),
            header("server", "shop")
        ]
    );
    assert_eq!(changes.remove, ["x-powered-by"]);
}

#[test]
fn error_pages_come_from_the_own_namespace_or_from_the_class() {
    let mut world = World::new();
    set(
        &mut world,
        json!({DEFAULTS: "custom-http-errors: 503,404\ndefault-backend: bank/web"}),
    );
    for (annotations, service, has_spare) in [
        (json!({}), Some("bank/web"), false),
        (json!({"default-backend": "api"}), Some("shop/api"), true),
        (
            json!({"default-backend": "bank/api"}),
            Some("bank/web"),
            false,
        ),
        (json!({"default-backend": "gone"}), None, false),
    ] {
        world.ingress("shop/a", annotations, prefix("/", "web"));
        let filters = world.route("shop/a").filters.unwrap();
        let pages = filters.error_pages.unwrap();
        let found = world
            .plan()
            .upstreams
            .get(&pages.upstream)
            .map(|port| port.service.to_string());
        assert_eq!(
            (found.as_deref(), !filters.spare_upstream.is_empty()),
            (service, has_spare)
        );
        assert_eq!(pages.statuses, [404, 503]);
        assert!(pages.headers.contains(&header("x-service-name", "web")));
    }
    assert_eq!(world.reasons("shop/a"), ["BadBackend"]);
}
