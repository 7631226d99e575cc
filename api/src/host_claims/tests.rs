use serde_json::json;

use super::*;
use crate::host_rights::tests::rights;

fn register(claims: &[(&str, &str, i64, bool)]) -> Register {
    let mut register = Register::default();
    for &(namespace, host, since, shared) in claims {
        let claims = Claims::from([(host.to_owned(), Claim { since, shared })]);
        register.enter(namespace, host, &claims);
    }
    register
}

#[test]
fn an_ingress_asks_for_its_rules_hosts_its_aliases_and_its_twins() {
    let named = json!({"rules": [{"host": "a.example"}, {"host": "*.b.example"}]});
    for (key, value, spec, expected) in [
        ("app-root", "/", &json!({"defaultBackend": {}}), ""),
        (
            "server-alias",
            "C.example",
            &named,
            "*.b.example a.example c.example",
        ),
        (
            "from-to-www-redirect",
            "true",
            &named,
            "*.b.example a.example www.a.example",
        ),
    ] {
        let annotations = json!({format!("nginx.ingress.kubernetes.io/{key}"): value});
        let ingress = json!({"metadata": {"annotations": annotations}, "spec": spec});
        let hosts = hosts(&serde_json::from_value(ingress).unwrap());
        assert!(!hosts.is_empty());
        assert_eq!(Vec::from_iter(hosts.into_keys()).join(" "), expected);
    }
}

#[test]
fn a_new_claim_is_refused_if_it_overlaps_with_another_namespaces() {
    let register = register(&[
        ("bank", "bank.example", 10, false),
        ("bank", "*.bank.example", 10, false),
        ("bank", "", 10, false),
    ]);
    let (strict, upgraded) = (rights("strict", &[]), rights("tenants", &[]));
    for (host, overlaps) in [
        ("bank.example", true),
        ("a.bank.example", true),
        ("*.example", true),
        ("", true),
        ("a.b.bank.example", false),
        ("shop.example", false),
    ] {
        let later = |shared| overlaps.then_some(Claim { since: 11, shared });
        let (_, obstacle) = register.admit(&strict, ("shop", host), 10, |_| false);
        assert_eq!(obstacle.is_some(), overlaps, "{host}");
        let by_both = register.admit(&strict, ("shop", host), 10, |_| true);
        assert_eq!(by_both, (later(true), None), "{host}");
        let as_before = register.admit(&upgraded, ("shop", host), 10, |_| false);
        assert_eq!(as_before, (later(false), None), "{host}");
        let own = register.admit(&strict, ("bank", host), 10, |_| false);
        assert_eq!(own, (None, None), "{host}");
    }
}

#[test]
fn only_the_first_claim_and_the_shared_ones_hold() {
    let register = register(&[
        ("bank", "a.example", 10, false),
        ("guest", "a.example", 11, true),
        ("late", "a.example", 10, false),
    ]);
    let holding = |rights: HostRights| {
        let names = ["bank", "guest", "late"].into_iter();
        let holding = names.filter(|name| register.obstacle(&rights, name, "a.example").is_none());
        Vec::from_iter(holding).join(" ")
    };
    assert_eq!(holding(rights("strict", &[])), "bank guest");
    assert_eq!(holding(rights("tenants", &[])), "bank guest late");
    let granted = [("late", true, "a.example")];
    assert_eq!(holding(rights("tenants", &granted)), "late");
    let any = [("bank", false, "*"), ("late", false, "*")];
    assert_eq!(holding(rights("strict", &any)), "bank guest late");
    // A namespace that has the host may use it in further Ingresses.
    for namespace in ["bank", "guest"] {
        let strict = rights("strict", &[]);
        let (claim, obstacle) = register.admit(&strict, (namespace, "a.example"), 20, |_| false);
        assert_eq!((claim.unwrap().shared, obstacle), (true, None));
    }
}
