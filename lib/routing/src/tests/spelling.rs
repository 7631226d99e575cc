use proptest::{prelude::*, test_runner::RngSeed};

use super::*;
use crate::{path::normalise, request::host_of};

#[test]
fn paths_get_one_spelling() {
    for (sent, expected) in [
        ("/", "/"),
        ("/a/b.c/", "/a/b.c/"),
        ("//a///b//", "/a/b/"),
        ("/a/./b/../c", "/a/c"),
        ("/a/b/..", "/a/"),
        ("/a/.", "/a/"),
        ("/../../a", "/a"),
        ("/a//../b", "/b"),
        ("/.a/..b/...", "/.a/..b/..."),
        ("/a/%2e%2E/%61%7e", "/a~"),
        ("/a%2fb%5cc%3f", "/a%2Fb%5Cc%3F"),
        ("/%252e%252e/a", "/%252e%252e/a"),
        ("/é%c3%a9%20", "/%C3%A9%C3%A9%20"),
        ("/a;v=1/b:c", "/a;v=1/b:c"),
    ] {
        assert_eq!(normalise(sent).as_deref(), Ok(expected), "{sent}");
    }
}

#[test]
fn malformed_and_ambiguous_paths_are_refused() {
    let long = "/a".repeat(4097);
    for (sent, expected) in [
        ("*", Refusal::BadPath),
        ("/a\\b", Refusal::BadPath),
        ("/a%", Refusal::BadPath),
        ("/a%+1", Refusal::BadPath),
        ("/%%32%65", Refusal::BadPath),
        ("/a%00", Refusal::BadPath),
        ("/a/..%2Fb", Refusal::AmbiguousPath),
        ("/a%2f%2e%2e%2fb", Refusal::AmbiguousPath),
        ("/a%5C..%5Cb", Refusal::AmbiguousPath),
        ("/a/..;x/b", Refusal::AmbiguousPath),
        ("/a/..%3B/b", Refusal::AmbiguousPath),
        (&long, Refusal::LongPath),
    ] {
        assert_eq!(normalise(sent), Err(expected), "{sent}");
    }
}

#[test]
fn hosts_lose_their_case_port_and_final_dot() {
    for (sent, expected) in [
        ("Shop.Example.:8080", Some("shop.example")),
        ("192.0.2.1", Some("192.0.2.1")),
        ("[2001:DB8::1]:80", Some("[2001:db8::1]")),
        ("shop:", Some("shop")),
        ("", Some("")),
        (":80", None),
        (".shop", None),
        ("a..b", None),
        ("*.shop", None),
        ("shop:80:80", None),
        ("user@shop", None),
        ("shop/x", None),
        ("[shop]", None),
    ] {
        assert_eq!(host_of(sent).as_deref(), expected, "{sent}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(29), ..ProptestConfig::default() })]

    #[test]
    fn normalised_path_is_stable(sent in r"/(/|\.|%2e|%2F|%25|%|;|a|2|e|é){0,10}") {
        if let Ok(path) = normalise(&sent) {
            prop_assert_eq!(normalise(&path), Ok(path.clone()));
            prop_assert!(!path.contains("//") && !path.split('/').any(|s| s == "." || s == ".."));
        }
    }
}
