//! What one request may spend on a tenant's routes.

use fairlead_proto_proxy::path_change::Change;

use super::*;

/// Routes that all lie in one bucket, and a wider one that matches every request.
fn crowd(count: usize, path: &Path, change: impl Fn(&mut proto::Route)) -> Table {
    let routes = (0..count).map(|at| route(&format!("r{at}"), path.clone(), &change));
    table(routes.chain([route("wide", prefix("/"), |_| {})]))
}

#[test]
fn request_that_needs_too_many_patterns_is_refused_and_not_passed_to_a_wider_route() {
    let (path, long) = (Path::Pattern(".*a.{90}b".into()), "x".repeat(8_000));
    for (is_metered, expected) in [(true, "400"), (false, "wide")] {
        let table = crowd(10, &path, |route| route.is_metered = is_metered);
        assert_eq!(winner(&table, &format!("a/{long}")), expected);
        assert_eq!(winner(&table, "a/short"), "wide");
        assert_eq!(winner(&table, &format!("a/a{}b", &long[..90])), "r0");
    }
}

#[test]
fn conditions_count_by_the_bytes_that_they_search() {
    let table = crowd(100, &prefix("/a"), |route| {
        route.is_metered = true;
        route.matches[0].query.push(field("k", "v"));
    });
    assert_eq!(winner(&table, "a/a?k=v"), "r0");
    assert_eq!(winner(&table, "a/a?k=w"), "wide");
    assert_eq!(
        winner(&table, &format!("a/a?{}", "x".repeat(60_000))),
        "400"
    );
}

#[test]
fn template_cannot_multiply_a_request_without_end() {
    let table = crowd(1, &Path::Pattern("/(.*)".into()), |route| {
        let change = Some(Change::Template(format!("/{}", "$1".repeat(10_000))));
        let rewrite = proto::Rewrite {
            path: Some(proto::PathChange { change }),
            ..Default::default()
        };
        route.is_metered = true;
        route.filters.get_or_insert_default().rewrite = Some(rewrite);
    });
    for (sent, expected) in [
        ("x".to_owned(), Ok(10_001)),
        (format!("x?{}", "q".repeat(50_000)), Ok(60_002)),
        ("x".repeat(4), Err(Refusal::LongUrl)),
        ("x".repeat(8_000), Err(Refusal::LongUrl)),
    ] {
        let rewritten = ask(&table, &format!("a/{sent}"), |found, request| {
            let filters = found.route.filters.as_ref().unwrap();
            filters.rewrite(found.matched(), &CLIENT, request)
        });
        assert_eq!(rewritten.unwrap().map(|it| it.unwrap().len()), expected);
    }
}

#[test]
fn redirect_that_multiplies_a_request_is_refused() {
    let table = crowd(1, &Path::Pattern("/(.*)".into()), |route| {
        route.filters.get_or_insert_default().redirect = Some(proto::Redirect {
            url: format!("http://b/{}", "$1".repeat(10)),
            ..Default::default()
        });
    });
    for (sent, expected) in [(3_000, Ok(30_009)), (8_000, Err(Refusal::LongUrl))] {
        let url = format!("a/{}", "x".repeat(sent));
        let outcome = ask(&table, &url, |found, request| {
            let filters = found.route.filters.as_ref().unwrap();
            filters.redirection(found.matched(), &CLIENT, request)
        });
        assert_eq!(outcome.unwrap().map(|it| it.unwrap().1.len()), expected);
    }
}

#[test]
fn step_that_is_cut_off_after_a_shorter_path_is_refused() {
    for status in [0, 302] {
        let table = crowd(1, &Path::Pattern("/(.*)".into()), |route| {
            let steps = [(1, "/(.).*", 1, 0), (2, "/(.*)", 35_000, status)];
            let steps = steps.map(|(step, pattern, copies, status)| proto::Substitution {
                step,
                status,
                pattern: pattern.into(),
                template: format!("/{}", "$1".repeat(copies)),
                ..Default::default()
            });
            route.filters.get_or_insert_default().substitutions = steps.into();
        });
        let url = format!("a/{}", "x".repeat(8_000));
        let outcome = ask(&table, &url, |found, request| {
            let filters = found.route.filters.as_ref().unwrap();
            filters.redirection(found.matched(), &CLIENT, request)
        });
        assert_eq!(outcome.unwrap(), Err(Refusal::LongUrl), "{status}");
    }
}
