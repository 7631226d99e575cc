//! Whatever we honour has a case, or a reason why it has none.

use std::collections::BTreeSet;

use crate::{cases, read};

/// The annotations of ingress-nginx without a case, and why.
const UNCOMPARED: [(&str, &str); 6] = [
    (
        "affinity session-cookie-name session-cookie-path session-cookie-max-age session-cookie-expires \
         session-cookie-samesite session-cookie-domain",
        "its balancer in Lua makes and reads the cookie",
    ),
    (
        "canary canary-by-header canary-by-header-value canary-by-header-pattern canary-by-cookie canary-weight \
         canary-weight-total",
        "its balancer in Lua chooses the backend",
    ),
    ("upstream-hash-by", "its balancer in Lua chooses the pod"),
    (
        "ssl-passthrough",
        "its controller forwards those connections, not nginx",
    ),
    (
        "proxy-connect-timeout",
        "on the loopback, a connection is accepted or refused at once",
    ),
    (
        "proxy-send-timeout",
        "it begins only when the kernel's buffers are full, whose sizes vary",
    ),
];

/// The lines of a source file between the one with `start` and the closing brace.
fn block(path: &str, start: &str) -> Vec<String> {
    let text = read(path);
    let lines = text.lines().skip_while(|line| *line != start).skip(1);
    lines
        .take_while(|line| *line != "}")
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_annotation_has_a_case_or_a_reason() {
    let table = block("api/src/ingress/table.rs", "honoured! {");
    let honoured = BTreeSet::from_iter(table.iter().filter_map(|line| line.split('"').nth(1)));
    let cases = cases("nginx");
    let ingresses = cases.iter().flat_map(|case| &case.ingresses);
    let names = ingresses.flat_map(|ingress| ingress.annotations.keys());
    let mut covered = BTreeSet::from_iter(names.map(String::as_str));
    for (names, reason) in UNCOMPARED {
        for name in names.split(' ') {
            assert!(covered.insert(name), "{name} has a case, although {reason}");
        }
    }
    let odd = Vec::from_iter(honoured.symmetric_difference(&covered));
    assert!(odd.is_empty(), "without a case, or not honoured: {odd:?}");
}

#[test]
fn every_middleware_has_a_case() {
    let source = "control/ingress/src/ingress/middlewares/spec.rs";
    let variants = block(source, "pub(super) enum Spec {");
    let honoured = BTreeSet::from_iter(variants.iter().filter_map(|line| {
        let name = line.strip_prefix("    ")?.split([' ', '(']).next()?;
        name.starts_with(char::is_uppercase)
            .then(|| name.to_lowercase())
    }));
    let cases = cases("traefik");
    let ingresses = cases.iter().flat_map(|case| &case.ingresses);
    let specs = ingresses.flat_map(|ingress| &ingress.middlewares);
    let kinds = specs.flat_map(|spec| spec.as_object().unwrap().keys());
    // The two names are one variant.
    let kinds = kinds.map(|kind| kind.replace("WhiteList", "AllowList").to_lowercase());
    assert_eq!(BTreeSet::from_iter(kinds), honoured);
}

#[test]
fn every_case_has_its_own_host_and_readable_requests() {
    for peer in ["nginx", "traefik"] {
        let mut hosts = BTreeSet::new();
        for case in cases(peer) {
            assert!(hosts.insert(case.host()), "{} is there twice", case.name);
            assert!(!case.requests().is_empty(), "{} has no request", case.name);
        }
    }
}
