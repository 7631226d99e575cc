use super::*;
use crate::ingress::Path;

fn object(rule: &str) -> Value {
    json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": {"routes": [{"match": rule}]}})
}

/// Its host, path, method and client, and each exception after a `!`.
fn spell(term: &Term) -> String {
    let path = term.path.as_ref().map_or("", Path::text);
    let own = format!("{}{path}{}{}", term.host, term.method, term.client);
    (term.unless.iter()).fold(own, |all, one| format!("{all}!{}", spell(one)))
}

/// The verdict, and then each term.
fn read(rule: &str) -> String {
    let route = Route::of(&ingresses(GROUPS[0], &object(rule), false)[0]).unwrap();
    let terms = route.terms.iter().map(spell);
    let verdict = match (route.closes_hosts, &route.problem) {
        (true, _) => "closes",
        (false, Some(_)) => "stops",
        (false, None) => "serves",
    };
    format!("{verdict} {}", Vec::from_iter(terms).join(" "))
}

#[test]
#[rustfmt::skip]
fn match_is_read_exactly_or_stops_more_than_it_means() {
    for (rule, expected) in [
        ("Host(`A.test`) || host(`b`) && PathPrefix(\"/x\")", "serves a.test b/x"),
        ("Host(`a`, `b`) && (Path(`/x`) || Method(`get`))", "serves a/x aGET b/x bGET"),
        ("Host(`a`) && Host(`b`) || Host(`*.c`)", "serves *.c"),
        (r"Host(`a.test`) || HostRegexp(`^.+\.a\.test$`)", "serves a.test *.a.test"),
        ("HostRegexp(`{name:[a-z]+}.a.test`) || HostRegexp(`{name}.b`)", "serves *.a.test *.b"),
        (r"HostRegexp(`^.+\.a.test$`)", "stops "),
        (r"HostRegexp(`^.+\.a\.test`)", "stops "),
        (r"HostRegexp(`^b|.+\.a\.test$`)", "stops "),
        ("Host(`a`) && PathPrefix(`/x`) && !Path(`/x/y`)", "serves a/x!/x/y"),
        ("Host(`a`) && !(Path(`/x`) || Method(`GET`, `PUT`))", "serves a!/x!GET!PUT"),
        ("Host(`a`) && !(Path(`/x`) && !Method(`GET`))", "serves a!/x aGET"),
        ("Host(`a`) && !Path(`/x/{id}`)", "stops a"),
        ("Path(`/x`) && !Host(`a`)", "stops /x"),
        ("Host(`a`) && ClientIP(`10.1.0.0/8`, `::1`)", "serves a10.0.0.0/8 a::1/128"),
        ("Host(`a`) && !ClientIP(`10.0.0.1`)", "serves a!10.0.0.1/32"),
        ("Host(`a`) && !ClientIP(`office`)", "stops a"),
        ("Host(`a`) && Header(`X-Real-Ip`, `10.0.0.1`)", "stops a"),
        ("Host(`a`) && Path(`/x/{id}`)", "stops a/x/"),
        ("Host(`a`) && PathPrefix(`/x`) && PathRegexp(`y`)", "stops a/x"),
        ("Host(`myhost.test`) & Path(`/x`) || Host('b')", "closes b myhost.test"),
        ("", "closes "),
    ] {
        assert_eq!(read(rule), expected, "{rule}");
    }
}

#[test]
fn match_with_too_many_alternatives_closes_its_hosts() {
    let doubling = " && (Query(`a`) || Query(`b`))".repeat(40);
    assert_eq!(read(&format!("Host(`a`){doubling}")), "closes a");
    let negated = " || Query(`a`) && Query(`b`)".repeat(40);
    assert_eq!(
        read(&format!("Host(`a`) && !(Path(`/`){negated})")),
        "closes a"
    );
    assert_eq!(read(&("(".repeat(100_000) + "Host(`a`)")), "closes a");
}

#[test]
fn claimant_has_every_host_that_a_route_can_get() {
    let hosts =
        |rule: &str| Vec::from_iter(host_claims::hosts(&claimant(&object(rule))).into_keys());
    assert_eq!(hosts("Host(`a`) || Path(`/x`)"), ["", "a"]);
    assert_eq!(hosts("Host(`B`) &"), ["b"]);
    assert_eq!(hosts(r"HostRegexp(`^.+\.a$`)"), ["*.a"]);
}
