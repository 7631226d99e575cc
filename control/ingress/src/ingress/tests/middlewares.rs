//! Traefik's Middlewares.

use fairlead_api::ingress::MIDDLEWARES;
use fairlead_proto_proxy::{Header, Upstream};
use fairlead_store::Key;

use super::{
    moving_in::annotate,
    separation::{make_tenant, separate},
    *,
};

const URL: &str = "http://shop.example/";

pub(super) fn middleware(world: &mut World, name: &str, spec: &Value) {
    let name = named(name);
    let key = Key::object("traefik.io", "middlewares", name.namespace(), &name.name);
    let json = Serialized(json!({"spec": spec}).to_string().into());
    world.cache.others.set(&key, Some(Arc::new(json)));
}

/// The Ingress `shop/a` for `path`, with the Middlewares `shop/m-0` and so on.
fn behind(path: &str, specs: &[Value]) -> World {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix(path, "web"));
    let names = Vec::from_iter((0..specs.len()).map(|at| format!("shop-m-{at}@kubernetescrd")));
    annotate(
        &mut world,
        "shop/a",
        &json!({MIDDLEWARES: names.join(",\n")}),
    );
    assert!(world.message("shop/a").contains("no Middleware has"));
    for (at, spec) in specs.iter().enumerate() {
        middleware(&mut world, &format!("shop/m-{at}"), spec);
    }
    world
}

/// The authentication server of `shop/a`.
fn server(world: &mut World) -> Upstream {
    let forward = world.route("shop/a").guards.unwrap().forward.unwrap();
    match world.item(&forward.upstream) {
        item::Value::Upstream(upstream) => upstream,
        other => panic!("{other:?}"),
    }
}

pub(super) fn only(range: &str) -> Value {
    json!({"ipAllowList": {"sourceRange": [range]}})
}

#[test]
#[rustfmt::skip]
fn middleware_rewrites_redirects_or_refuses() {
    for (spec, expected) in [
        (json!({"stripPrefix": {"prefixes": ["/other", "/app"]}}), "shop/web 1 /a?q"),
        (json!({"stripPrefix": {"prefixes": ["/app/a"]}}), "shop/web 1 /?q"),
        (json!({"addPrefix": {"prefix": "/v2"}}), "shop/web 1 /v2/app/a?q"),
        (json!({"replacePath": {"path": "/b"}}), "shop/web 1 /b?q"),
        (json!({"replacePathRegex": {"regex": "p(p)/", "replacement": "${1}i/$2"}}), "shop/web 1 /api/a?q"),
        (json!({"redirectScheme": {"scheme": "https", "permanent": true}}), "308"),
        (json!({"redirectRegex": {"regex": "^http://shop(.*)q$", "replacement": "https://b$1", "permanent": true}}), "301"),
        (json!({"redirectRegex": {"regex": r"^http://(www\.)?", "replacement": "http://"}}), "shop/web 1 /app/a?q"),
        (json!({"headers": {"sslRedirect": true, "sslHost": "shop.example", "sslTemporaryRedirect": true}}), "308"),
        (only("192.0.2.0/24"), "shop/web 1 /app/a?q"),
        (json!({"ipWhiteList": {"sourceRange": ["10.0.0.1"]}}), "403"),
    ] {
        let seen = behind("/app", std::slice::from_ref(&spec)).ask("http://shop.example/app/a?q", &[]);
        assert_eq!(seen, expected, "{spec}");
    }
}

#[test]
fn regex_that_cannot_match_is_named() {
    for (kind, regex, is_named) in [
        ("redirectRegex", "^/old", true),
        ("redirectRegex", r"^\/old", true),
        ("redirectRegex", "^/old|/older$", false),
        ("redirectRegex", "^https?://[^/]+/old", false),
        ("replacePathRegex", "^https://shop.example/old", true),
        ("replacePathRegex", "^/old", false),
    ] {
        let spec = json!({kind: {"regex": regex, "replacement": "/new"}});
        let mut world = behind("/", &[spec]);
        assert_eq!(world.ask(URL, &[]), "shop/web 1 /", "{regex}");
        let reasons = world.reasons("shop/a");
        assert_eq!(reasons.contains(&"Ignored"), is_named, "{regex}");
    }
}

#[test]
#[rustfmt::skip]
fn what_is_not_honoured_stops_the_ingress_and_is_named() {
    let login = json!({"forwardAuth": {"address": "http://api.shop/check"}});
    for (specs, expected) in [
        (vec![json!({"plugin": {"geoblock": {}}})], "spec.plugin"),
        (vec![json!({"errors": {"status": ["500-599"]}})], "spec.errors.service: name a Service"),
        (vec![json!({"errors": {"status": ["599-500"]}})], "spec.errors.status must"),
        (vec![json!({"errors": {"statusRewrites": {"401": 204}}})], "cannot lead to 204"),
        (vec![json!({"errors": {"query": "/a b"}})], "spec.errors.query"),
        (vec![json!({"errors": {"service": {"name": "api", "port": 80, "namespace": "bank"}}})], "from the kind Middleware"),
        (vec![json!({"errors": {"service": {"name": "api", "port": 80, "serversTransport": "a"}}})], "serversTransport"),
        (vec![json!({"ipAllowList": {"sourceRange": ["::1"], "ipStrategy": {"depth": 2}}})], "ipStrategy"),
        (vec![json!({"ipAllowList": {"sourceRange": []}})], "sourceRange"),
        (vec![json!({"headers": {"allowedHosts": ["a"]}})], "allowedHosts"),
        (vec![json!({"basicAuth": {"secret": "absent"}})], "Secret shop/absent"),
        (vec![json!({"forwardAuth": {"address": "http://login.example"}})], "externalHosts"),
        (vec![json!({"forwardAuth": {"address": "https://api:80", "tls": {"certSecret": "a"}}})], "certSecret"),
        (vec![json!({"forwardAuth": {"address": "https://api:80", "tls": {"caSecret": "absent"}}})], "Secret shop/absent"),
        (vec![json!({"chain": {"middlewares": [{"name": "m-0"}]}})], "itself"),
        (vec![only("::1"), only("::2")], "only one list"),
        (vec![login.clone(), json!({"addPrefix": {"prefix": "/a"}}), login.clone()], "only one authentication server"),
        (vec![json!({"headers": {"customRequestHeaders": {"Host": "a"}}}), login.clone()], "put it first"),
        (vec![json!({"headers": {"customRequestHeaders": {"X-Forwarded-Uri": "/"}}}), login], "put it first"),
    ] {
        let mut world = behind("/", &specs);
        world.expect(&[(URL, "503")]);
        let message = world.message("shop/a");
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
#[rustfmt::skip]
fn middleware_sees_the_path_that_the_earlier_ones_leave() {
    let strip = |prefix: &str| json!({"stripPrefix": {"prefixes": [prefix]}});
    let add = || json!({"addPrefix": {"prefix": "/v2"}});
    let forcing = json!({"stripPrefix": {"prefixes": ["/app"], "forceSlash": true}});
    let redirect = || json!({"redirectRegex": {"regex": "^http://shop.example/$", "replacement": "https://b.example/"}});
    let longest = format!("/{}", "a".repeat(8190));
    for (specs, path, expected) in [
        ([strip("/app"), add()], "/app/a?q", "shop/web 1 /v2/a?q"),
        ([strip("/app"), add()], "/app?q", "shop/web 1 /v2?q"),
        ([forcing, add()], "/app?q", "shop/web 1 /v2/?q"),
        ([strip("/app"), add()], "/other", "shop/web 1 /v2/other"),
        ([strip("/app"), add()], "/app../a", "400"),
        ([strip("/app"), strip("/a")], "/app/a/b", "shop/web 1 /b"),
        ([add(), strip("/v2/a")], "/a/b", "shop/web 1 /b"),
        ([add(), add()], longest.as_str(), "414"),
        ([strip("/app"), redirect()], "/app", "302"),
        ([strip("/app"), redirect()], "/app/a", "shop/web 1 /a"),
        ([redirect(), strip("/app")], "/app", "shop/web 1 /"),
    ] {
        let seen = behind("/", &specs).ask(&format!("http://shop.example{path}"), &[]);
        assert_eq!(seen, expected, "{specs:?}");
    }
    let login = || json!({"forwardAuth": {"address": "http://api.shop/check"}});
    for (specs, step) in [([login(), strip("/app"), add()], 0), ([strip("/app"), login(), add()], 1)] {
        let guards = behind("/", &specs).route("shop/a").guards.unwrap();
        assert_eq!(guards.forward.unwrap().step, step);
    }
}

#[test]
fn chain_gives_its_guards_and_headers_to_the_route() {
    let mut world = behind(
        "/app",
        &[
            json!({"chain": {"middlewares": [{"name": "login"}, {"name": "users"}]}}),
            json!({"headers": {"customFrameOptionsValue": "SAMEORIGIN", "stsSeconds": 60, "stsPreload": true}}),
            json!({"headers": {"frameDeny": true, "customResponseHeaders": {"Server": ""}}}),
            json!({"rateLimit": {"average": 10, "burst": 25, "period": "1m"}}),
            json!({"stripPrefix": {"prefixes": ["/app"]}}),
        ],
    );
    middleware(
        &mut world,
        "shop/login",
        &json!({"forwardAuth": {"address": "http://api.shop/check", "trustForwardHeader": true}}),
    );
    middleware(
        &mut world,
        "shop/users",
        &json!({"basicAuth": {"secret": "users"}}),
    );
    world.secret("shop/users", &[("any", "ann:{SHA}a=\r\n")]);
    let route = world.route("shop/a");
    let (guards, filters) = (route.guards.unwrap(), route.filters.unwrap());
    assert!(guards.relays_refusals && guards.passes_credentials);
    assert_eq!(guards.forward.unwrap().path, "/check");
    assert_eq!(guards.basic.unwrap().users, ["ann:{SHA}a="]);
    let limit = guards.rate_limit.unwrap();
    assert_eq!((limit.per_minute, limit.burst_multiplier), (10, 3));
    assert_eq!(filters.strict_transport_security, "max-age=60; preload");
    let for_responses = filters.response_headers.unwrap();
    assert_eq!(
        Vec::from_iter(for_responses.set.iter().map(|one| &one.value)),
        ["SAMEORIGIN"]
    );
    assert_eq!(for_responses.remove, ["server"]);
    assert_eq!(filters.request_headers.unwrap().set[0].value, "/app");
}

#[test]
fn guard_covers_what_it_covers_in_traefik() {
    let mut world = behind("/admin", &[json!({"redirectScheme": {"scheme": "https"}})]);
    let at = |entry_point: &str, name: &str| json!({"traefik.ingress.kubernetes.io/router.entrypoints": entry_point, MIDDLEWARES: format!("shop-{name}@kubernetescrd")});
    // The older Ingress only redirects, and must not serve HTTPS in place of the guarded one.
    annotate(&mut world, "shop/a", &at("web", "m-0"));
    world.expect(&[("https://shop.example/admin", "404")]);
    middleware(&mut world, "shop/office", &only("10.0.0.0/8"));
    world.ingress("shop/b", json!({}), prefix("/admin", "web"));
    annotate(&mut world, "shop/b", &at("websecure", "office"));
    world.ingress("shop/open", json!({}), prefix("/", "web"));
    world.expect(&[
        ("http://shop.example/admin", "308"),
        ("https://shop.example/admin", "403"),
        ("https://shop.example/admin.php", "403"),
    ]);
}

#[test]
fn other_namespace_must_consent_once_it_is_apart() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    annotate(
        &mut world,
        "shop/a",
        &json!({MIDDLEWARES: "kube-system-office@kubernetescrd"}),
    );
    middleware(&mut world, "kube-system/office", &only("10.0.0.0/8"));
    world.expect(&[(URL, "403")]);
    middleware(&mut world, "kube/system-office", &only("0.0.0.0/0"));
    world.expect(&[(URL, "503")]);
    make_tenant(&mut world, "kube", "");
    world.expect(&[(URL, "403")]);

    separate(&mut world, "strict");
    assert!(world.message("shop/a").contains("ReferenceGrant"));
    let spec = json!({
        "from": [{"group": "networking.k8s.io", "kind": "Ingress", "namespace": "shop"}],
        "to": [{"group": "traefik.io", "kind": "Middleware"}],
    });
    put(
        &mut world.cache.reference_grants,
        "kube-system/shop",
        json!({"spec": spec}),
    );
    world.expect(&[(URL, "403")]);
    make_tenant(&mut world, "shop", HOST);
    world.expect(&[(URL, "503")]);
}

#[test]
fn short_address_is_a_service_unless_it_is_listed() {
    let at = |host: &str| {
        let login = json!({"forwardAuth": {"address": format!("http://{host}/check")}});
        behind("/", &[login])
    };
    for (host, listed, expected) in [
        ("api", "a.example", "shop/api:80"),
        ("api", "api", "api:80"),
        ("api.bank", "a.example", "bank/api:80"),
        ("api.bank", "*.bank", "api.bank:80"),
        ("api.shop", "api.shop", "shop/api:80"),
    ] {
        let mut world = at(host);
        world.settings(json!({"externalHosts": [listed]}));
        assert_eq!(server(&mut world).name, expected, "{host} {listed}");
    }
    assert!(at("absent").message("shop/a").contains("shop/absent"));

    let mut world = at("login.bank");
    assert!(world.message("shop/a").contains("externalHosts"));
    world.service("bank/login", json!({"ports": [{"port": 80}]}));
    assert_eq!(server(&mut world).name, "bank/login:80");
    separate(&mut world, "strict");
    assert!(world.message("shop/a").contains("ReferenceGrant"));
    make_tenant(&mut world, "bank", "");
    assert!(world.message("shop/a").contains("externalHosts"));
}

#[test]
fn server_gets_the_earlier_headers_and_its_response_replaces_them() {
    let earlier =
        json!({"X-Mode": "strict", "X-Role": "guest", "X-User": "", "X-Forwarded-Proto": "https"});
    let specs = [
        json!({"headers": {"customRequestHeaders": earlier}}),
        json!({"forwardAuth": {"address": "http://api/check", "authResponseHeaders": ["X-Role", "X-User"]}}),
        json!({"headers": {"customRequestHeaders": {"X-Mode": "late"}}}),
    ];
    let mut world = behind("/", &specs);
    world.expect(&[(URL, "shop/web 1 /")]);
    let route = world.route("shop/a");
    let texts = |all: &[Header]| {
        Vec::from_iter(all.iter().map(|one| format!("{}={}", one.name, one.value)))
    };
    let for_server = route.guards.unwrap().forward.unwrap().request_headers;
    assert_eq!(
        texts(&for_server),
        ["x-mode=strict", "x-role=guest", "x-user="]
    );
    let for_pod = route.filters.unwrap().request_headers.unwrap();
    assert_eq!(
        texts(&for_pod.set),
        ["x-forwarded-proto=https", "x-mode=late"]
    );
    assert!(for_pod.remove.is_empty());
}

#[test]
#[rustfmt::skip]
fn servers_certificate_is_checked_as_the_middleware_asks() {
    // The server name, and whether the system's authorities and the Secret's count.
    for (address, tls, expected) in [
        ("https://a.example", json!({}), Some(("a.example", true, false))),
        ("https://a.example", json!({"insecureSkipVerify": true}), Some(("a.example", false, false))),
        ("https://a.example", json!({"caSecret": "ca"}), Some(("a.example", false, true))),
        ("https://api.shop:80", json!({"caSecret": "ca"}), Some(("api.shop", false, true))),
        ("http://api.shop", json!({"insecureSkipVerify": true}), None),
    ] {
        let mut world = behind("/", &[json!({"forwardAuth": {"address": address, "tls": tls}})]);
        world.settings(json!({"externalHosts": ["a.example"]}));
        world.tls_secret("shop/ca");
        let used = server(&mut world).tls;
        let seen = used.as_ref().map(|one| (one.server_name.as_str(), one.system_authorities, !one.authorities_pem.is_empty()));
        assert_eq!(seen, expected, "{address} {tls}");
    }
}

#[test]
fn errors_sees_only_the_refusals_of_later_middlewares() {
    let errors = json!({"errors": {
        "status": ["401-403", "502"],
        "statusRewrites": {"401": 302},
        "service": {"name": "api", "port": "http"},
        "query": "oauth2/start?rd={url}",
    }});
    let login = json!({"forwardAuth": {"address": "http://api.shop/check"}});
    for (specs, replaces_refusals, spared) in [
        ([errors.clone(), only("::1"), login.clone()], true, vec![]),
        ([only("::1"), login, errors], false, vec![403]),
    ] {
        let mut world = behind("/", &specs);
        let pages = world.route("shop/a").filters.unwrap().error_pages.unwrap();
        assert_eq!(pages.statuses, [401, 402, 403, 502]);
        assert_eq!(pages.target, "/oauth2/start?rd={url}");
        assert_eq!(pages.status_changes[0].to, 302);
        assert_eq!(
            world.plan().upstreams[&pages.upstream].service,
            named("shop/api")
        );
        assert_eq!(
            (pages.replaces_refusals, pages.spared_statuses),
            (replaces_refusals, spared)
        );
    }
}
