//! What Ingresses of ingress-nginx and of Traefik rely on.

use fairlead_api::ingress::{PROFILE, REQUEST_HEADERS, SERVERS_SCHEME};
use fairlead_proto_proxy::{Listener, Upstream};

use super::{separation::make_tenant, *};

const OTHERS: &str = "198.51.100.0/24";

pub(super) fn annotate(world: &mut World, name: &str, annotations: &Value) {
    let mut ingress = json!(**world.cache.ingresses.get(&named(name)).unwrap());
    ingress["metadata"]["annotations"] = annotations.clone();
    put(&mut world.cache.ingresses, name, ingress);
}

fn upstream(world: &mut World, route: &str) -> Upstream {
    let item::Value::Route(route) = world.item(&format!("route/Ingress/{route}")) else {
        panic!()
    };
    let item::Value::Upstream(upstream) = world.item(&route.targets[0].upstream) else {
        panic!()
    };
    upstream
}

fn annotate_class(world: &mut World, annotations: &Value) {
    let spec = json!({"controller": "fairlead.io/proxy"});
    let class = json!({"metadata": {"annotations": annotations}, "spec": spec});
    put(&mut world.cache.ingress_classes, "ours", class);
}

fn plain_listener(world: &mut World) -> Listener {
    let key = crate::keys::listener(&IngressServiceName::Class("ours".to_owned()), 80);
    let item::Value::Listener(listener) = world.item(&key) else {
        panic!()
    };
    listener
}

#[test]
fn alias_has_the_paths_guards_and_canaries_of_its_whole_host() {
    let mut world = World::new();
    world.ingress(
        "shop/admin",
        json!({"allowlist-source-range": OTHERS}),
        prefix("/admin", "web"),
    );
    world.ingress(
        "shop/canary",
        json!({"canary": "true", "canary-weight": "30"}),
        prefix("/", "new"),
    );
    // Its own rule for the guarded path is younger, and must lose at the alias too.
    let rules = ["/", "/admin"].map(|path| rule(HOST, "Prefix", path, "web"));
    world.ingress(
        "shop/a",
        json!({"server-alias": "b.example"}),
        json!({"rules": rules}),
    );
    world.expect(&[
        ("http://b.example/admin", "403"),
        ("http://b.example/", "shop/web 70 /, shop/new 30 /"),
    ]);
    world.cache.ingresses.set(named("shop/a"), None);
    world.expect(&[("http://b.example/admin", "404")]);
}

#[test]
fn canary_without_pods_leaves_its_requests_to_the_main_ingress() {
    let mut world = World::new();
    let annotations = json!({
        "canary": "true", "canary-weight": "100", "canary-by-header": "a", "canary-by-cookie": "b",
    });
    world.ingress("shop/main", json!({}), prefix("/", "web"));
    world.ingress("shop/canary", annotations, prefix("/", "new"));
    let main = world.route("shop/main").targets.remove(0);
    assert_eq!(main.filters, None);
    for id in ["0.0", "0.0/header", "0.0/cookie"] {
        let item::Value::Route(mut route) = world.item(&format!("route/Ingress/shop/main/{id}"))
        else {
            panic!("no route {id}")
        };
        let filters = route.targets.pop().unwrap().filters.unwrap();
        assert_eq!(filters.spare_upstream, main.upstream, "{id}");
    }
}

#[test]
fn nobody_inherits_an_alias_that_is_granted_to_another() {
    let mut world = World::new();
    world.ingress(
        "shop/a",
        json!({"server-alias": "b.example"}),
        prefix("/", "web"),
    );
    world.ingress("shop/b", json!({}), prefix("/b", "api"));
    world.expect(&[("http://b.example/b", "shop/api 1 /b")]);
    make_tenant(&mut world, "bank", "b.example");
    world.expect(&[("http://b.example/b", "404")]);
}

#[test]
fn locations_of_a_server_snippet_hold_for_the_whole_host() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    world.ingress(
        "shop/deep",
        json!({"use-regex": "true"}),
        prefix("/files/[a-z]+/of/anybody", "web"),
    );
    let snippet = r"
        location /metrics { return 403; }
        location ^~ /files/secret { deny all; }
        location ~* \.bak$ { access_log off; return 404; }
        location = /dav { return 301 $scheme://$host/remote; }
        rewrite ^/old/(.*)$ /new/$1 redirect;
        more_set_headers 'X-Robots-Tag: none';";
    world.ingress(
        "shop/b",
        json!({"server-snippet": snippet}),
        prefix("/b", "api"),
    );
    world.expect(&[
        ("http://shop.example/metrics/a", "403"),
        ("http://shop.example//%6detrics", "403"),
        ("http://shop.example/files/secret/of/anybody", "403"),
        ("http://shop.example/files/a/of/anybody.BAK", "404"),
        ("http://shop.example/dav", "301"),
        ("http://shop.example/old/a", "302"),
        ("http://shop.example/OLD/a", "shop/web 1 /OLD/a"),
        ("http://shop.example/b", "shop/api 1 /b"),
    ]);
    let for_responses = world.route("shop/a").filters.unwrap().response_headers;
    assert_eq!(for_responses.unwrap().set[0].name, "x-robots-tag");
    assert!(world.plan().notices.is_empty());
}

#[test]
fn if_redirects_only_its_hosts_and_paths() {
    let snippet = r"
        if ($host = 'www.shop.example' ) { rewrite ^ https://shop.example$uri permanent; }
        if ($host !~* SHOP\.example$) { return 308 https://shop.example/; }
        if ($uri = /) { return 302 /start; }
        if ($uri ~ \.php$){ return 303 /; }";
    let hosts = [HOST, "www.shop.example", "b.example", "*.c.example"];
    let rules = hosts.map(|host| rule(host, "Prefix", "/", "web"));
    for name in ["configuration-snippet", "server-snippet"] {
        let mut world = World::new();
        world.ingress("shop/a", json!({name: snippet}), json!({"rules": rules}));
        world.expect(&[
            ("http://shop.example/a", "shop/web 1 /a"),
            ("http://shop.example/?a", "302"),
            ("http://shop.example/a.php", "303"),
            ("http://WWW.shop.example:80/", "301"),
            ("http://b.example/a", "308"),
            ("http://a.c.example/a", "503"),
        ]);
        assert!(world.message("shop/a").contains("without a wildcard"));
    }
}

#[test]
fn unknown_server_snippet_closes_its_host_but_a_guests_does_not() {
    let (mut world, snippet) = (
        World::new(),
        json!({"server-snippet": "if ($a) { return 403; }"}),
    );
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    world.ingress(
        "shop/solver",
        json!({}),
        prefix("/.well-known/acme-challenge/t", "api"),
    );
    world.ingress("bank/b", snippet.clone(), prefix("/bank", "web"));
    world.expect(&[
        ("http://shop.example/", "shop/web 1 /"),
        ("http://shop.example/bank", "503"),
    ]);
    world.ingress("shop/b", snippet, prefix("/b", "web"));
    world.expect(&[
        ("http://shop.example/", "503"),
        (
            "http://shop.example/.well-known/acme-challenge/t",
            "shop/api 1 /.well-known/acme-challenge/t",
        ),
    ]);
    assert!(
        world
            .message("shop/a")
            .contains("server-snippet of Ingress shop/b")
    );
    world.cache.ingresses.set(named("shop/b"), None);
    world.expect(&[("http://shop.example/", "shop/web 1 /")]);
}

#[test]
fn configuration_snippet_rewrites_redirects_and_refuses() {
    for (snippet, expected) in [
        ("chunked_transfer_encoding off;", "shop/web 1 /api/a?q"),
        ("rewrite ^/api/(.*)$ /v2/$1 break;", "shop/web 1 /v2/a?q"),
        ("rewrite /(a) /$1? break;", "shop/web 1 /a"),
        ("rewrite ^/other /b break;", "shop/web 1 /api/a?q"),
        ("rewrite ^(/api/a)$ $1/ permanent;", "301"),
        ("return 308 https://b.example$request_uri;", "308"),
        ("deny all;", "403"),
        ("allow all; return 403;", "403"),
        ("deny 192.0.2.1; allow 192.0.2.0/24; deny all;", "403"),
        ("allow 198.51.100.1; deny all;", "403"),
        ("allow 192.0.2.0/24; deny all;", "shop/web 1 /api/a?q"),
        ("allow 198.51.100.1;", "shop/web 1 /api/a?q"),
    ] {
        let mut world = World::new();
        world.ingress(
            "shop/a",
            json!({"configuration-snippet": snippet}),
            prefix("/", "web"),
        );
        assert_eq!(
            world.ask("http://shop.example/api/a?q", &[]),
            expected,
            "{snippet}"
        );
    }
}

#[test]
fn hidden_header_can_get_a_new_value() {
    let mut world = World::new();
    let snippet =
        "add_header A 1; proxy_hide_header A; add_header B 2 always; more_clear_headers C;";
    world.ingress(
        "shop/a",
        json!({"configuration-snippet": snippet}),
        prefix("/", "web"),
    );
    let changes = world
        .route("shop/a")
        .filters
        .unwrap()
        .response_headers
        .unwrap();
    assert_eq!([&changes.set[0].name, &changes.add[0].name], ["a", "b"]);
    assert_eq!(changes.remove, ["c"]);
}

#[test]
fn tenants_snippet_has_no_rewrite() {
    let mut world = World::new();
    make_tenant(&mut world, "shop", HOST);
    world.ingress(
        "shop/a",
        json!({"configuration-snippet": "rewrite a /b break;"}),
        prefix("/", "web"),
    );
    world.expect(&[("http://shop.example/", "503")]);
    assert!(world.message("shop/a").contains("use rewrite-target"));
}

#[test]
#[rustfmt::skip]
fn rewrite_target_that_is_a_url_redirects_for_tenants_too() {
    for (target, path, expected) in [
        ("https://new.example/v$1", "/old/a?b", "https://new.example/v/a?b"),
        ("https://new.example", "/old/a", "https://new.example/"),
        ("http://[::1]:81?c=$1", "/olda?b", "http://[::1]:81/?c=a&b"),
        ("https://$host$1", "/old/a", "https://shop.example/a"),
        ("https://new.example$1", "/old.other.example", "https://new.example/.other.example"),
    ] {
        let mut world = World::new();
        make_tenant(&mut world, "shop", HOST);
        world.ingress("shop/a", json!({"rewrite-target": target}), prefix("/old(.*)", "absent"));
        let question = Question {
            url: format!("http://{HOST}{path}"),
            ..Question::default()
        };
        let plan = world.plan();
        let account = explain(plan.items.values().map(|item| &**item), &question).unwrap();
        assert_eq!(account.status, Some(302), "{target}");
        assert_eq!(account.outcome.rsplit(' ').next(), Some(expected), "{target}");
        assert!(world.reasons("shop/a").is_empty(), "{target}");
    }
}

#[test]
#[rustfmt::skip]
fn only_a_break_in_the_paths_snippet_escapes_a_redirect() {
    for (snippet, expected) in [("configuration-snippet", "shop/web 1 /b"), ("server-snippet", "302")] {
        for redirect in ["temporal-redirect", "rewrite-target"] {
            // A `server-snippet` that rewrites is refused beside `rewrite-target`.
            if (snippet, redirect) == ("server-snippet", "rewrite-target") {
                continue;
            }
            let mut world = World::new();
            let annotations = json!({snippet: "rewrite ^/a$ /b break;", redirect: "https://new.example/"});
            world.ingress("shop/a", annotations, prefix("/", "web"));
            world.expect(&[("http://shop.example/a", expected), ("http://shop.example/c", "302")]);
        }
    }
}

#[test]
fn headers_name_each_rules_service() {
    let mut world = World::new();
    let annotations = json!({
        "upstream-vhost": "$service_name.$namespace.svc:$service_port",
        "configuration-snippet": "proxy_set_header A $host$ingress_name-${service_name}s;",
    });
    let mut spec = prefix("/", "web");
    spec["defaultBackend"] = backend("api");
    spec["rules"][0]["http"]["paths"][0]["path"] = json!("/web");
    world.ingress("shop/a", annotations.clone(), spec.clone());
    for (id, service) in [("0.0", "web"), ("default@shop.example", "api")] {
        let item::Value::Route(route) = world.item(&format!("route/Ingress/shop/a/{id}")) else {
            panic!("{id} is no route");
        };
        let filters = route.filters.unwrap();
        let host = filters.rewrite.unwrap().hostname;
        assert_eq!(host, format!("{service}.shop.svc:80"));
        let templates = filters.request_headers.unwrap().templates;
        assert_eq!(templates[0].value, format!("${{host}}a-{service}s"));
    }

    spec["defaultBackend"]["service"]["port"] = json!({"name": "http"});
    world.ingress("shop/a", annotations, spec);
    world.expect(&[("http://shop.example/web", "503")]);
    assert!(world.message("shop/a").contains("api.shop.svc:http"));
}

#[test]
fn challenge_needs_no_login_unless_it_is_rewritten() {
    for (path, target, has_login) in [
        ("/.well-known/acme-challenge/t", "", false),
        ("/.well-known/acme-challenge/t", "/", true),
        ("/.well-known", "", true),
    ] {
        let mut world = World::new();
        let annotations = json!({"auth-url": "http://api.shop.svc/", "rewrite-target": target});
        world.ingress("shop/a", annotations, prefix(path, "web"));
        let guards = world.route("shop/a").guards.unwrap_or_default();
        assert_eq!(guards.forward.is_some(), has_login, "{path} {target}");
    }
}

#[test]
fn only_the_profile_brings_the_defaults_of_nginx() {
    let mut world = World::new();
    world.tls_secret("shop/tls");
    world.ingress(
        "shop/a",
        json!({"affinity": "cookie"}),
        with_tls(prefix("/a", "web"), "tls"),
    );
    let bare = json!({"rules": [rule("b.example", "Prefix", "/", "web")]});
    world.ingress("shop/b", json!({"proxy-request-buffering": "off"}), bare);
    assert_eq!(world.route("shop/a").filters, None);
    world.expect(&[("http://b.example/a//b", "shop/web 1 /a/b")]);

    let class = json!({"metadata": {"annotations": {PROFILE: "nginx"}}, "spec": {"controller": "fairlead.io/proxy"}});
    put(&mut world.cache.ingress_classes, "ours", class);
    world.expect(&[("http://b.example/a//b", "shop/web 1 /a//b")]);
    assert_eq!(world.route("shop/a").affinity.unwrap().path, "/a");
    let [secure, bare] = ["shop/a", "shop/b"].map(|name| world.route(name).filters.unwrap());
    assert!(secure.collects_body && secure.adds_request_id && !bare.collects_body);
    assert!(
        secure
            .strict_transport_security
            .starts_with("max-age=31536000")
    );
    assert_eq!(bare.strict_transport_security, "");
}

#[test]
fn profile_nginx_redirects_to_a_path_with_a_last_slash() {
    let mut world = World::new();
    let free = |path: &str| rule(HOST, "ImplementationSpecific", path, "api");
    world.ingress("shop/root", json!({}), prefix("/", "web"));
    world.ingress("shop/rival", json!({}), prefix("/taken", "new"));
    let rules = ["/app/", "/a/", "/taken/"].map(free);
    world.ingress("shop/a", json!({}), json!({"rules": rules}));
    let rewrite = json!({"rewrite-target": "/"});
    world.ingress("shop/b", rewrite, json!({"rules": [free("/old/")]}));
    world.expect(&[("http://shop.example/app", "shop/web 1 /app")]);
    annotate_class(&mut world, &json!({PROFILE: "nginx"}));
    world.expect(&[
        ("http://shop.example/app?q", "301"),
        ("http://shop.example/a", "301"),
        ("http://shop.example/app/", "shop/api 1 /app/"),
        ("http://shop.example/apple", "shop/web 1 /apple"),
        ("http://shop.example/taken", "shop/new 1 /taken"),
        ("http://shop.example/old", "shop/web 1 /old"),
    ]);
    assert!(world.reasons("shop/a").is_empty());
}

#[test]
fn only_the_profile_nginx_heeds_the_proxied_port() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    for (profile, expected) in [("fairlead", false), ("nginx", true), ("traefik", false)] {
        annotate_class(&mut world, &json!({PROFILE: profile}));
        let listener = plain_listener(&mut world);
        assert_eq!(listener.heeds_proxied_port, expected, "{profile}");
    }
}

#[test]
fn profile_nginx_drops_the_chain_unless_the_class_asks_for_it() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    for (profile, line, expected) in [
        ("fairlead", "", false),
        ("nginx", "", true),
        (
            "nginx",
            "X-Forwarded-For: $proxy_add_x_forwarded_for",
            false,
        ),
        ("nginx", "X-Forwarded-For: $remote_addr", true),
    ] {
        annotate_class(
            &mut world,
            &json!({PROFILE: profile, REQUEST_HEADERS: line}),
        );
        let listener = plain_listener(&mut world);
        assert_eq!(listener.drops_forwarded_chain, expected, "{profile} {line}");
    }
}

#[test]
fn profile_nginx_dials_an_external_name_at_its_target_port() {
    let mut world = World::new();
    world.settings(json!({"externalHosts": ["a.example"]}));
    world.service("shop/api", json!({"ports": [{"port": 8080}]}));
    world.service("bank/api", json!({"ports": [{"port": 8080}]}));
    world.ingress("shop/a", json!({}), prefix("/", "alias"));
    let missing = "a missing Service or port";
    for (profile, host, target, expected) in [
        ("fairlead", "a.example", json!(8080), "a.example:80"),
        ("nginx", "a.example", json!(8080), "a.example:8080"),
        ("nginx", "a.example", json!("http"), "a.example:80"),
        ("nginx", "api.shop.svc", json!(8080), "shop/api:8080"),
        ("nginx", "api.bank.svc", json!(8080), missing),
        ("nginx", "b.example", json!(8080), missing),
    ] {
        annotate_class(&mut world, &json!({PROFILE: profile}));
        let ports = json!([{"name": "http", "port": 80, "targetPort": target}]);
        let alias = json!({"type": "ExternalName", "externalName": host, "ports": ports});
        world.service("shop/alias", alias);
        assert_eq!(upstream(&mut world, "shop/a/0.0").name, expected);
    }
}

#[test]
fn traefiks_secure_entry_point_is_never_served_in_plain() {
    for (name, value, expected) in [
        ("entrypoints", "websecure", "308"),
        ("entrypoints", "internal, websecure", "308"),
        ("tls", "true", "308"),
        ("entrypoints", "web,websecure", "shop/web 1 /"),
    ] {
        let mut world = World::new();
        world.ingress("shop/a", json!({}), prefix("/", "web"));
        annotate(
            &mut world,
            "shop/a",
            &json!({format!("traefik.ingress.kubernetes.io/router.{name}"): value}),
        );
        world.expect(&[
            ("http://shop.example/", expected),
            ("https://shop.example/", "shop/web 1 /"),
        ]);
    }
}

#[test]
fn pods_get_tls_by_their_services_scheme_or_by_the_clients() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    assert!(upstream(&mut world, "shop/a/0.0").tls.is_none());
    let mut service = json!(**world.cache.services.get(&named("shop/web")).unwrap());
    service["metadata"]["annotations"] = json!({SERVERS_SCHEME: "https"});
    put(&mut world.cache.services, "shop/web", service);
    assert!(upstream(&mut world, "shop/a/0.0").tls.is_some());

    world.ingress(
        "shop/a",
        json!({"backend-protocol": "AUTO_HTTP"}),
        prefix("/", "web"),
    );
    assert!(upstream(&mut world, "shop/a/0.0").tls.is_some());
    assert!(upstream(&mut world, "shop/a/0.0/plain").tls.is_none());
    world.expect(&[
        ("http://shop.example/", "shop/web 1 /"),
        ("https://shop.example/", "shop/web 1 /"),
    ]);
}

#[test]
fn preview_tells_what_the_plan_will() {
    let mut world = World::new();
    world.ingress("shop/first", json!({}), prefix("/", "web"));
    for (annotations, spec, expected) in [
        (
            json!({"auth-url": "https://$host/auth"}),
            prefix("/a", "web"),
            "externalHosts",
        ),
        (json!({}), prefix("/a", "absent"), "does not exist"),
        (json!({}), prefix("/", "api"), "Ingress shop/first"),
    ] {
        world.ingress("shop/a", annotations, spec);
        let told = crate::preview(&world.cache, &named("shop/a"));
        assert_eq!(told[0].message, world.message("shop/a"));
        assert!(told[0].message.contains(expected), "{told:?}");
    }
    assert!(crate::preview(&world.cache, &named("shop/first")).is_empty());
}

#[test]
fn profile_gives_an_unlisted_host_the_certificate_that_is_valid_for_it() {
    let mut world = World::new();
    let issue = |world: &mut World, name: &str| {
        let subject = Subject {
            common_name: "any",
            organization: None,
            names: &[name.to_owned()],
        };
        let authority = Authority::generate("test").unwrap();
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let (chain, key) = (leaf.certificate_pem.as_str(), leaf.key_pem.as_str());
        world.secret("shop/tls", &[("tls.crt", chain), ("tls.key", key)]);
    };
    issue(&mut world, "*.shop.example");
    let hosts = ["a.shop.example", "b.other.example"];
    let rules = hosts.map(|host| rule(host, "Prefix", "/", "web"));
    let spec = with_tls(json!({"rules": rules}), "tls");
    world.ingress("shop/a", json!({}), spec);
    let counts = |world: &mut World| hosts.map(|host| world.secure_site(host).certificates.len());
    assert_eq!(counts(&mut world), [0, 0]);
    assert_eq!(world.reasons("shop/a"), ["Ignored"]);

    for profile in ["nginx", "traefik"] {
        annotate_class(&mut world, &json!({PROFILE: profile}));
        assert_eq!(counts(&mut world), [1, 0], "{profile}");
        assert!(world.reasons("shop/a").is_empty(), "{profile}");
    }
    issue(&mut world, "b.other.example");
    assert_eq!(counts(&mut world), [0, 1]);

    world.tls_secret("shop/own");
    let tls = json!([{"hosts": [hosts[1]], "secretName": "own"}]);
    let rules = [rule(hosts[1], "Prefix", "/b", "web")];
    world.ingress(
        "shop/younger",
        json!({}),
        json!({"rules": rules, "tls": tls}),
    );
    assert_eq!(
        world.secure_site(hosts[1]).certificates,
        ["certificate/shop/own"]
    );
    assert!(world.reasons("shop/a").is_empty());
}
