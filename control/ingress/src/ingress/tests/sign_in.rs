//! The set-ups in the guides of oauth2-proxy, Authelia and authentik.

use fairlead_api::host_grant;

use super::{separation::separate, *};

const URL: &str = "http://shop.example/";

/// The Service that `shop/web` asks, with the host and the path.
#[track_caller]
fn asked(world: &mut World) -> String {
    let server = world.route("shop/web").guards.unwrap().forward.unwrap();
    let service = world.plan().upstreams[&server.upstream].service.to_string();
    format!("{service} {}{}", server.host, server.path)
}

#[track_caller]
fn assert_stopped(world: &mut World, named: &str) {
    world.expect(&[(URL, "503")]);
    let message = world.message("shop/web");
    assert!(message.contains(named), "{message}");
}

fn consent(world: &mut World, group: &str, kind: &str) {
    let from = json!({"group": group, "kind": kind, "namespace": "shop"});
    let to = json!({"group": "", "kind": "Service", "name": "api"});
    let grant = json!({"spec": {"from": [from], "to": [to]}});
    put(&mut world.cache.reference_grants, "bank/shop", grant);
}

#[test]
fn own_host_leads_to_the_service_of_its_login_path() {
    let mut world = World::new();
    let guide = json!({
        "auth-url": "https://$host/oauth2/auth?allowed_groups=a",
        "auth-signin": "https://$host/oauth2/start?rd=$escaped_request_uri",
        "server-alias": "other.example",
    });
    world.ingress("shop/web", guide.clone(), prefix("/", "web"));
    assert_stopped(&mut world, "externalHosts");
    for service in ["api", "new"] {
        world.ingress("shop/login", json!({}), prefix("/oauth2", service));
        let expected = format!("shop/{service} shop.example/oauth2/auth?allowed_groups=a");
        assert_eq!(asked(&mut world), expected);
        assert!(world.reasons("shop/web").is_empty());
    }
    for annotations in [guide, json!({"rewrite-target": "/"})] {
        world.ingress("shop/login", annotations, prefix("/oauth2", "api"));
        assert_stopped(&mut world, "Ingress shop/login does not pass");
    }
    world.cache.ingresses.set(named("shop/login"), None);
    assert_stopped(&mut world, "externalHosts");
}

#[test]
fn application_is_never_taken_for_its_login() {
    let mut world = World::new();
    world.ingress("shop/open", json!({}), prefix("/", "web"));
    let annotations = json!({"auth-url": "https://$host/oauth2/auth"});
    world.ingress("shop/web", annotations, prefix("/admin", "web"));
    world.expect(&[("http://shop.example/admin", "503")]);
}

#[test]
fn login_host_of_another_namespace_needs_a_grant_and_consent() {
    let mut world = World::new();
    let login = json!({"rules": [rule("login.example", "Prefix", "/", "api")]});
    world.ingress("bank/login", json!({}), login);
    let annotations = json!({"auth-url": "https://login.example/api/verify"});
    world.ingress("shop/web", annotations, prefix("/", "web"));
    assert_eq!(asked(&mut world), "bank/api login.example/api/verify");
    assert!(crate::preview(&world.cache, &named("shop/web")).is_empty());

    separate(&mut world, "strict");
    assert_stopped(&mut world, "without a grant");
    let granted = json!({"metadata": {"annotations": {host_grant::ANNOTATION: "login.example"}}});
    put(&mut world.cache.namespaces, "bank", granted);
    assert_stopped(&mut world, "ReferenceGrant");
    consent(&mut world, "networking.k8s.io", "Ingress");
    assert_eq!(asked(&mut world), "bank/api login.example/api/verify");

    world.settings(json!({"externalHosts": ["login.example"]}));
    let server = world.route("shop/web").guards.unwrap().forward.unwrap();
    assert!(server.upstream.ends_with("/login.example:443"));
}

#[test]
fn alias_of_a_foreign_service_needs_a_grant_for_services() {
    let mut world = World::new();
    let alias = json!({"type": "ExternalName", "externalName": "api.bank.svc.cluster.local"});
    world.service("shop/outpost", alias);
    world.ingress("shop/web", json!({}), prefix("/", "outpost"));
    consent(&mut world, "networking.k8s.io", "Ingress");
    world.expect(&[(URL, "nobody 1 /")]);
    assert!(world.message("shop/web").contains("the kind Service"));
    consent(&mut world, "", "Service");
    world.expect(&[(URL, "bank/api 1 /")]);
    world.cache.reference_grants.set(named("bank/shop"), None);
    world.expect(&[(URL, "nobody 1 /")]);
}

#[test]
fn snippet_passes_on_only_what_the_server_answers() {
    let mut world = World::new();
    let snippet = r#"proxy_set_header Authorization "Bearer $token";
        auth_request_set $token $upstream_http_x_auth_request_access_token;
        auth_request_set $cookie $upstream_http_set_cookie;
        add_header Set-Cookie $cookie;"#;
    let with = |snippet: &str| json!({"auth-url": "http://api.shop.svc/", "configuration-snippet": snippet});
    world.ingress("shop/web", with(snippet), prefix("/", "web"));
    let route = world.route("shop/web");
    let copied = route.guards.unwrap().forward.unwrap().response_headers;
    assert_eq!(copied, ["x-auth-request-access-token"]);
    let filters = route.filters.unwrap();
    assert_eq!(filters.response_headers, None);
    let value = &filters.request_headers.unwrap().templates[0].value;
    assert_eq!(value, "Bearer $http_x_auth_request_access_token");

    let challenge = prefix("/.well-known/acme-challenge/a", "web");
    world.ingress("shop/web", with(snippet), challenge);
    let for_pod = world
        .route("shop/web")
        .filters
        .unwrap()
        .request_headers
        .unwrap();
    assert!(for_pod.templates.is_empty() && for_pod.remove.contains(&"authorization".to_owned()));

    for (annotations, named) in [
        (json!({"configuration-snippet": snippet}), "auth-url"),
        (
            with("auth_request_set $a $upstream_status; proxy_set_header A $a;"),
            "variable $a",
        ),
        (
            with("auth_request_set $a $upstream_http_b; add_header B $a;"),
            "variable $a",
        ),
    ] {
        world.ingress("shop/web", annotations, prefix("/", "web"));
        assert_stopped(&mut world, named);
    }
}

#[test]
fn snippet_for_cookies_and_fixed_texts_needs_its_login() {
    let cookies = r#"auth_request_set $verdict $upstream_status;
        auth_request_set $part $upstream_cookie__session_1;
        access_by_lua_block {
          if ngx.var.part ~= "" then
            ngx.header["Set-Cookie"] = "_session_1=" .. ngx.var.part .. ngx.var.auth_cookie:match("(; .*)")
          end
        }"#;
    let fixed = "auth_request_set $role staff; proxy_set_header X-Role $role;";
    let with = |snippet: &str| json!({"auth-url": "http://api.shop.svc/", "configuration-snippet": snippet});
    let mut world = World::new();
    for (snippet, path, expected) in [
        (cookies, "/", ""),
        (fixed, "/", "staff"),
        (fixed, "/.well-known/acme-challenge/a", ""),
    ] {
        world.ingress("shop/web", with(snippet), prefix(path, "web"));
        assert!(world.reasons("shop/web").is_empty());
        let filters = world.route("shop/web").filters.unwrap_or_default();
        let for_pod = filters.request_headers.unwrap_or_default().templates;
        assert_eq!(
            for_pod.first().map_or("", |one| one.value.as_str()),
            expected
        );

        let without_login = json!({"configuration-snippet": snippet});
        world.ingress("shop/web", without_login, prefix("/", "web"));
        assert_stopped(&mut world, "auth-url");
    }
    let renaming = cookies.replace("_session_1=", "other=");
    world.ingress("shop/web", with(&renaming), prefix("/", "web"));
    assert_stopped(&mut world, "access_by_lua_block");
}
