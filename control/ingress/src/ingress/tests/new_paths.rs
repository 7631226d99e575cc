//! A `server-snippet` that rewrites paths, as the one for Nextcloud does.

use super::*;

const SNIPPET: &str = "rewrite ^/.well-known/finger /index.php/finger last;
    rewrite ^/meta /public.php?service=meta;
    location = /robots.txt { allow all; access_log off; }
    location ~ ^/(?:config|data)/ { deny all; }";
const ROOT_URL: &str = "http://shop.example/";

fn rewriting(path: &str) -> World {
    let mut world = World::new();
    world.ingress(
        "shop/web",
        json!({"server-snippet": SNIPPET}),
        prefix(path, "web"),
    );
    world
}

#[test]
fn only_ingress_of_a_host_may_rewrite_its_paths() {
    let mut world = rewriting("/");
    world.ingress(
        "shop/solver",
        json!({}),
        prefix("/.well-known/acme-challenge/t", "api"),
    );
    world.expect(&[
        (
            "http://shop.example/.well-known/finger?a",
            "shop/web 1 /index.php/finger?a",
        ),
        (
            "http://shop.example/meta?a",
            "shop/web 1 /public.php?service=meta&a",
        ),
        ("http://shop.example/other", "shop/web 1 /other"),
        ("http://shop.example/robots.txt", "404"),
        ("http://shop.example/data/a", "403"),
        (
            "http://shop.example/.well-known/acme-challenge/t",
            "shop/api 1 /.well-known/acme-challenge/t",
        ),
    ]);
    assert!(world.reasons("shop/web").is_empty());
}

#[test]
fn rewrite_never_leads_past_another_ingresss_guard() {
    let mut world = rewriting("/");
    let guard = json!({"allowlist-source-range": "10.0.0.0/8"});
    world.ingress("shop/inner", guard, prefix("/public.php", "web"));
    world.expect(&[("http://shop.example/meta", "503")]);
    assert!(world.message("shop/web").contains("rewrites paths"));
    world.cache.ingresses.set(named("shop/inner"), None);
    world.expect(&[(ROOT_URL, "shop/web 1 /")]);

    world.ingress("bank/guest", json!({}), prefix("/bank", "web"));
    world.expect(&[
        (ROOT_URL, "shop/web 1 /"),
        ("http://shop.example/bank", "503"),
    ]);
}

#[test]
fn rewrite_beside_a_narrower_path_stops_the_host() {
    let mut world = rewriting("/meta");
    world.ingress("shop/rest", json!({}), prefix("/", "api"));
    world.expect(&[("http://shop.example/meta", "503"), (ROOT_URL, "503")]);
    assert!(world.message("shop/web").contains("only the path /"));
}

#[test]
fn ingress_that_rewrites_is_not_asked_directly_as_a_login() {
    let mut world = World::new();
    let login = json!({"rules": [rule("login.example", "Prefix", "/", "api")]});
    world.ingress("shop/login", json!({"server-snippet": SNIPPET}), login);
    world.ingress(
        "shop/web",
        json!({"auth-url": "https://login.example/meta"}),
        prefix("/", "web"),
    );
    world.expect(&[(ROOT_URL, "503")]);
    assert!(world.message("shop/web").contains("does not pass"));
}
