use proto::path_change::Change;

use super::*;

fn filtered(path: Path, change: impl FnOnce(&mut proto::Filters)) -> Table {
    table([route("r", path, |r| {
        change(r.filters.get_or_insert_default())
    })])
}

fn path_change(change: Change) -> Option<proto::PathChange> {
    let change = Some(change);
    Some(proto::PathChange { change })
}

#[test]
fn rewrites_change_the_path_and_keep_the_query() {
    let to = |text: &str| Change::Prefix(text.into());
    let template = |text: &str| Change::Template(text.into());
    let pattern = |text: &str| Path::Pattern(text.into());
    for (path, change, sent, expected) in [
        (prefix("/foo"), to("/xyz"), "/foo/bar?q", "/xyz/bar?q"),
        (prefix("/foo"), to("/xyz/"), "/foo/bar", "/xyz/bar"),
        (prefix("/foo/"), to("/xyz"), "/foo/bar", "/xyz/bar"),
        (prefix("/foo"), to("/xyz"), "/foo", "/xyz"),
        (prefix("/foo"), to("/xyz"), "/foo/", "/xyz/"),
        (prefix("/foo"), to(""), "/foo/bar", "/bar"),
        (prefix("/foo"), to(""), "/foo", "/"),
        (prefix("/foo"), to("/"), "/foo/", "/"),
        (prefix("/"), to("/xyz"), "/bar", "/xyz/bar"),
        (
            prefix("/foo"),
            Change::Whole("/$1".into()),
            "/foo/bar?q",
            "/$1?q",
        ),
        (
            pattern("/a(/|$)(.*)"),
            template("/$2"),
            "/a/b%20c?q",
            "/b%20c?q",
        ),
        (pattern("/a(/|$)(.*)"), template("/$2$9"), "/a", "/"),
        (
            pattern("/(.*)"),
            template("/x?p=${1}0"),
            "/$1?q",
            "/x?p=$10&q",
        ),
        (
            pattern("/api(.*)"),
            template("/public/$1"),
            "/api../secret",
            "400",
        ),
        (
            Path::TextPrefix("/api".into()),
            to("/public/"),
            "/api..",
            "400",
        ),
    ] {
        let table = filtered(path, |f| {
            f.rewrite.get_or_insert_default().path = path_change(change)
        });
        let new = ask(&table, &format!("h{sent}"), |found, request| {
            let filters = found.route.filters.as_ref().unwrap();
            filters.rewrite(found.matched(), &CLIENT, request)
        });
        assert_eq!(
            new.unwrap().map_or("400".into(), Option::unwrap),
            expected,
            "{sent}"
        );
    }
}

#[test]
fn redirects_keep_what_they_do_not_name() {
    type Case = (bool, u16, fn(&mut proto::Redirect), &'static str);
    let cases: [Case; 10] = [
        (false, 80, |_| {}, "http://shop/a/b?q"),
        (false, 8080, |_| {}, "http://shop:8080/a/b?q"),
        (
            true,
            443,
            |r| r.hostname = "new".into(),
            "https://new/a/b?q",
        ),
        (
            false,
            8080,
            |r| r.scheme = "https".into(),
            "https://shop/a/b?q",
        ),
        (true, 443, |r| r.scheme = "http".into(), "http://shop/a/b?q"),
        (false, 8080, |r| r.port = 80, "http://shop/a/b?q"),
        (true, 443, |r| r.port = 80, "https://shop:80/a/b?q"),
        (
            false,
            80,
            |r| r.path = path_change(Change::Prefix("/x".into())),
            "http://shop/x/b?q",
        ),
        (
            false,
            80,
            |r| r.url = "$scheme://www.$host$request_uri".into(),
            "http://www.shop/a/b?q",
        ),
        (
            false,
            80,
            |r| r.url = "/$hostx/$http_host/$".into(),
            "/$hostx/Shop:1/$",
        ),
    ];
    for (is_https, port, change, expected) in cases {
        let table = filtered(prefix("/a"), |f| change(f.redirect.get_or_insert_default()));
        let client = Client {
            is_https,
            port,
            ..CLIENT
        };
        let location = ask(&table, "Shop:1//a/b?q", |found, request| {
            let redirect = found.route.filters.as_ref().unwrap().redirect.as_ref();
            redirect
                .unwrap()
                .location(found.matched(), &client, request)
        });
        assert_eq!(location.unwrap(), expected);
    }
}

fn header(name: &str, value: &str) -> Vec<proto::Header> {
    let (name, value) = (name.into(), value.into());
    vec![proto::Header { name, value }]
}

#[test]
fn headers_are_set_added_and_removed() {
    let table = filtered(prefix("/"), |filters| {
        filters.rewrite.get_or_insert_default().hostname = "inner".into();
        filters.request_headers = Some(proto::HeaderChanges {
            set: header("A", "new"),
            add: header("B", "new"),
            remove: strings(&["C"]),
            ..Default::default()
        });
    });
    let mut fields = headers("a: 1\na: 2\nb: 1\nc: 1\nc: 2\nhost: outer");
    let apply = |found: Found<'_>, _: &Request<'_>| {
        let filters = found.route.filters.as_ref().unwrap();
        filters.request_headers.apply(&mut fields);
    };
    ask(&table, "h/", apply).unwrap();
    assert_eq!(lines(&fields), "a: new\nb: 1\nb: new\nhost: inner");
}

#[test]
fn filter_that_would_break_the_framing_is_a_fault() {
    for (name, value) in [
        ("Content-Length", "0"),
        ("Transfer-Encoding", "chunked"),
        ("Host", "second"),
        ("a", "1\r\nb: 2"),
        ("a b", "1"),
    ] {
        let table = filtered(prefix("/"), |filters| {
            filters.request_headers.get_or_insert_default().add = header(name, value);
        });
        assert_eq!(table.faults().count(), 1, "{name}");
    }
}

fn with_cors<T>(
    spec: proto::Cors,
    request: &str,
    then: impl FnOnce(&crate::Cors, &Request<'_>) -> T,
) -> T {
    let table = filtered(prefix("/"), |filters| filters.cors = Some(spec));
    let result = ask(&table, request, |found, request| {
        let filters = found.route.filters.as_ref().unwrap();
        then(filters.cors.as_ref().unwrap(), request)
    });
    result.unwrap()
}

#[test]
fn cors_allows_only_the_listed_origins() {
    for (allowed, origin, expected) in [
        ("https://a.example", "https://a.example", true),
        ("https://A.example:443", "https://a.example", true),
        ("https://a.example", "http://a.example", false),
        ("https://a.example", "https://a.example:8443", false),
        ("https://*.example", "https://a.b.example", true),
        ("https://*.example", "https://example", false),
        ("https://*.example", "https://badexample", false),
        ("https://*.example", "https://bad/.example", false),
        ("https://*", "https://a.example", true),
        ("*", "http://a:1", true),
    ] {
        let spec = proto::Cors {
            origins: strings(&[allowed]),
            ..Default::default()
        };
        let mut response = headers("access-control-allow-origin: *");
        let value = origin.parse().unwrap();
        with_cors(spec, "h/", |cors, _| cors.mark(Some(&value), &mut response));
        let allowance = format!("access-control-allow-origin: {origin}\n");
        let allowance = if expected { &allowance } else { "" };
        assert_eq!(
            lines(&response),
            format!("{allowance}vary: Origin"),
            "{allowed}"
        );
    }
}

#[test]
fn cors_wildcards_repeat_the_question() {
    let spec = proto::Cors {
        origins: strings(&["https://a"]),
        methods: strings(&["*"]),
        headers: strings(&["*"]),
        exposed_headers: strings(&["*"]),
        credentials: true,
        max_age_seconds: 5,
        ..Default::default()
    };
    let preflight = |text: &str| {
        let response = with_cors(spec.clone(), text, |cors, request| cors.preflight(request));
        response.map(|response| lines(&response).replace("access-control-", ""))
    };
    let asked = "access-control-request-method: PUT\naccess-control-request-headers: x, y";
    let vary = "vary: Origin, Access-Control-Request-Method, Access-Control-Request-Headers";
    let allowed = "allow-credentials: true\nallow-headers: x, y\nallow-methods: PUT\n\
                   allow-origin: https://a\nmax-age: 5";
    let from = |origin| preflight(&format!("OPTIONS h/\norigin: {origin}\n{asked}"));
    assert_eq!(from("https://a").unwrap(), format!("{allowed}\n{vary}"));
    assert_eq!(from("https://b").unwrap(), vary);
    assert_eq!(preflight("OPTIONS h/\norigin: https://a"), None);
    assert_eq!(
        preflight(&format!("GET h/\norigin: https://a\n{asked}")),
        None
    );

    let (origin, mut response) = ("https://a".parse().unwrap(), headers("etag: 1\nx: 2"));
    with_cors(spec, "h/", |cors, _| {
        cors.mark(Some(&origin), &mut response)
    });
    assert_eq!(response["access-control-expose-headers"], "etag, x");
}

#[test]
fn mirror_takes_its_share() {
    for (numerator, denominator, expected) in [(0, 100, 0), (1, 4, 25), (7, 7, 100), (0, 0, 100)] {
        let table = filtered(prefix("/"), |filters| {
            filters.mirrors = vec![proto::Mirror {
                upstream: "u".into(),
                numerator,
                denominator,
            }];
        });
        let taken = ask(&table, "h/", |found, _| {
            let mirror = &found.route.filters.as_ref().unwrap().mirrors[0];
            (0..100).filter(|&draw| mirror.takes(draw)).count()
        });
        assert_eq!(taken, Ok(expected));
    }
}
