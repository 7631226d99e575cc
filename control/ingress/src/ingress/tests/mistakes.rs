//! Settings that are served as written, with a warning.

use super::*;

fn is_doubted(world: &mut World) -> bool {
    world.reasons("shop/a") == ["Doubtful"]
}

#[test]
fn target_without_a_group_gets_a_remedy_that_works() {
    let mut world = World::new();
    for (kind, path, target, expected) in [
        ("Prefix", "/", "/", false),
        ("Exact", "/app", "/", false),
        ("Prefix", "/app", "https://other.example/", false),
        ("Prefix", "/app", "/", true),
    ] {
        let spec = json!({"rules": [rule(HOST, kind, path, "web")]});
        world.ingress("shop/a", json!({"rewrite-target": target}), spec);
        assert_eq!(is_doubted(&mut world), expected, "{kind} {path} {target}");
    }
    let (path, target) = ("/app(/|$)(.*)", "/$2");
    let remedy = format!("path {path} and rewrite-target {target}");
    assert!(world.message("shop/a").ends_with(&remedy));
    let spec = json!({"rules": [rule(HOST, "ImplementationSpecific", path, "web")]});
    world.ingress("shop/a", json!({"rewrite-target": target}), spec);
    world.expect(&[("http://shop.example/app/a.css", "shop/web 1 /a.css")]);
    assert!(world.reasons("shop/a").is_empty());
}

#[test]
fn port_for_tls_needs_a_stated_protocol() {
    let mut world = World::new();
    world.service(
        "shop/web",
        json!({"ports": [{"name": "https", "port": 80}]}),
    );
    for (annotations, expected) in [
        (json!({}), true),
        (json!({"backend-protocol": "HTTP"}), false),
        (json!({"backend-protocol": "HTTPS"}), false),
    ] {
        world.ingress("shop/a", annotations.clone(), prefix("/", "web"));
        assert_eq!(is_doubted(&mut world), expected, "{annotations}");
    }
}

#[test]
fn doubled_slash_of_a_login_is_named() {
    let mut world = World::new();
    world.ingress("shop/login", json!({}), prefix("/login", "api"));
    for (url, expected) in [
        ("https://$host//login/check", true),
        ("https://$host/login/check?back=https://a.example/", false),
    ] {
        world.ingress("shop/a", json!({"auth-url": url}), prefix("/", "web"));
        assert_eq!(is_doubted(&mut world), expected, "{url}");
    }
}
