//! The effect of single annotations on the proxies' items.

use super::*;

/// An annotation, its value, and a text that the plan's items show only with it.
type Effect<'a> = (&'a str, &'a str, &'a str);

const HASH: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";

/// Adds each annotation by itself to an Ingress that has those of `base`.
#[track_caller]
fn check(base: Value, effects: &[Effect<'_>]) {
    let mut world = World::new();
    world.tls_secret("shop/tls");
    world.secret(
        "shop/users",
        &[("auth", &format!("ann:{HASH}")), ("bob", HASH)],
    );
    let headers = Serialized(r#"{"data": {"X-Team": "shop\n"}}"#.into());
    let key = named("shop/headers").key(&kinds::CONFIG_MAP);
    world.cache.others.set(&key, Some(Arc::new(headers)));
    let mut items = |annotations: Value| {
        world.ingress("shop/a", annotations, with_tls(prefix("/", "web"), "tls"));
        let plan = world.plan();
        assert!(plan.notices.is_empty(), "{:?}", plan.notices);
        format!("{:?}", plan.items).replace('"', "'")
    };
    let without = items(base.clone());
    for &(name, value, effect) in effects {
        let with = items(patch::merge(&base, &json!({name: value})).unwrap());
        assert!(with.contains(effect), "{name}: no {effect} in {with}");
        assert!(!without.contains(effect), "{effect} needs no {name}");
    }
}

#[test]
#[rustfmt::skip]
fn headers_and_redirects_are_set() {
    check(json!({}), &[
        ("upstream-vhost", "inner.example", "Rewrite { hostname: 'inner.example'"),
        ("x-forwarded-prefix", "/shop", "request_headers: Some(HeaderChanges { set: [Header { name: 'X-Forwarded-Prefix', value: '/shop' }]"),
        ("custom-headers", "headers", "response_headers: Some(HeaderChanges { set: [Header { name: 'X-Team', value: 'shop' }]"),
        ("temporal-redirect", "https://new.example/", "url: 'https://new.example/'"),
        ("temporal-redirect", "https://new.example/", "status: 302,"),
    ]);
    check(json!({"temporal-redirect": "https://new.example/"}), &[("temporal-redirect-code", "307", "status: 307,")]);
    check(json!({"permanent-redirect": "https://new.example/"}), &[("permanent-redirect-code", "308", "status: 308,")]);
}

#[test]
#[rustfmt::skip]
fn connections_to_backends_are_tuned() {
    check(json!({"backend-protocol": "HTTPS"}), &[
        ("proxy-connect-timeout", "7", "connect_ms: 7000"),
        ("proxy-next-upstream-tries", "5", "attempts: 4,"),
        ("proxy-next-upstream-tries", "0", "attempts: 9,"),
        ("proxy-next-upstream-timeout", "5", "within_ms: 5000"),
        ("proxy-ssl-name", "inner.example", "server_name: 'inner.example'"),
        ("proxy-ssl-secret", "shop/tls", "client_certificate: 'certificate/shop/tls'"),
    ]);
    check(json!({"backend-protocol": "HTTPS", "proxy-ssl-secret": "tls"}), &[
        ("proxy-ssl-verify", "on", "authorities_pem: '-----BEGIN"),
    ]);
}

#[test]
#[rustfmt::skip]
fn session_cookie_is_shaped() {
    check(json!({"affinity": "cookie"}), &[
        ("session-cookie-name", "pod", "cookie: 'pod'"),
        ("session-cookie-path", "/cart", "path: '/cart'"),
        ("session-cookie-domain", ".shop.example", "domain: '.shop.example'"),
        ("session-cookie-max-age", "60", "max_age_seconds: 60,"),
        ("session-cookie-expires", "90", "max_age_seconds: 90,"),
        ("session-cookie-samesite", "Lax", "same_site: 'Lax'"),
    ]);
}

#[test]
#[rustfmt::skip]
fn clients_are_limited() {
    check(json!({}), &[
        ("limit-rps", "7", "per_second: 7,"),
        ("limit-rpm", "7", "per_minute: 7,"),
        ("limit-connections", "7", "concurrent: 7,"),
    ]);
    check(json!({"limit-rps": "1"}), &[
        ("limit-burst-multiplier", "3", "burst_multiplier: 3,"),
        ("limit-allowlist", "10.0.0.0/8", "exempt_networks: ['10.0.0.0/8']"),
        ("limit-whitelist", "10.0.0.0/8", "exempt_networks: ['10.0.0.0/8']"),
    ]);
}

#[test]
#[rustfmt::skip]
fn clients_are_authenticated() {
    check(json!({"auth-type": "basic", "auth-secret": "users"}), &[
        ("auth-realm", "Staff only", "realm: 'Staff only'"),
        ("auth-secret-type", "auth-map", &format!("'bob:{HASH}'")),
    ]);
    check(json!({"auth-url": "http://api.shop.svc/check"}), &[
        ("auth-method", "post", "method: 'POST'"),
        ("auth-signin", "https://login.example/?rd=x", "sign_in: 'https://login.example/?rd=x'"),
        ("auth-response-headers", "x-user, x-mail", "response_headers: ['x-user', 'x-mail']"),
    ]);
    check(json!({"auth-tls-secret": "tls"}), &[
        ("auth-tls-verify-client", "optional", "optional: true, accepts_invalid: false"),
        ("auth-tls-verify-client", "optional_no_ca", "optional: true, accepts_invalid: true"),
        ("auth-tls-pass-certificate-to-upstream", "true", "passes_certificate: true"),
    ]);
}

#[test]
#[rustfmt::skip]
fn other_origins_are_allowed() {
    check(json!({"enable-cors": "true", "cors-allow-origin": "https://app.example"}), &[
        ("cors-allow-methods", "GET, PUT", "methods: ['GET', 'PUT']"),
        ("cors-allow-headers", "x-a, x-b", " headers: ['x-a', 'x-b']"),
        ("cors-expose-headers", "x-a", "exposed_headers: ['x-a']"),
        ("cors-allow-credentials", "false", " credentials: false"),
        ("cors-max-age", "600", "max_age_seconds: 600"),
    ]);
}

#[test]
fn canary_goes_by_value_pattern_or_total() {
    let (chosen, shared) = ("shop/new 1 /", "shop/web 90 /, shop/new 10 /");
    #[rustfmt::skip]
    let cases = [
        ("canary-by-header-value", "beta", "beta", chosen),
        ("canary-by-header-value", "beta", "always", shared),
        ("canary-by-header-pattern", "be+ta", "a-beeta-b", chosen),
        ("canary-by-header-pattern", "^beta", "a-beta", shared),
        ("canary-weight-total", "1000", "other", "shop/web 990 /, shop/new 10 /"),
    ];
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    for (name, value, header, expected) in cases {
        let canary = json!({"canary": "true", "canary-by-header": "x-try", "canary-weight": "10", name: value});
        world.ingress("shop/b", canary, prefix("/", "new"));
        let response = world.ask("http://shop.example/", &[("x-try", header)]);
        assert_eq!(response, expected, "{name}: {header}");
    }
}
