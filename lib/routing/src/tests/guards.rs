use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::*;
use crate::{ForwardAuthentication, Limiter, Login, RateLimit, Stop, Users};

#[test]
fn scheme_is_checked_before_the_address() {
    let table = table([route("r", prefix("/"), |route| {
        route.guards = Some(proto::Guards {
            https_port: 8443,
            allowed_networks: strings(&["10.0.0.0/8"]),
            denied_networks: strings(&["10.9.0.0/16"]),
            ..Default::default()
        });
    })]);
    for (is_https, address, expected) in [
        (
            false,
            "192.0.2.1",
            Err(Stop::NeedsHttps("https://shop:8443/a?q".into())),
        ),
        (true, "192.0.2.1", Err(Stop::Forbidden)),
        (true, "10.9.0.1", Err(Stop::Forbidden)),
        (true, "10.8.0.1", Ok(())),
    ] {
        let client = Client {
            address: address.parse().unwrap(),
            is_https,
            port: 1,
        };
        let verdict = ask(&table, "shop:80/a?q", |found, request| {
            found
                .route
                .guards
                .as_ref()
                .unwrap()
                .screen(&client, request)
        });
        assert_eq!(verdict, Ok(expected));
    }
}

fn limit(origin: &str, change: impl FnOnce(&mut proto::RateLimit)) -> RateLimit {
    let mut spec = proto::RateLimit::default();
    change(&mut spec);
    let origin = proto::Origin {
        name: origin.into(),
        ..Default::default()
    };
    RateLimit::new(&spec, &origin).unwrap()
}

/// How many of 100 requests at one moment pass.
fn passed(limiter: &Arc<Limiter>, limit: &RateLimit, client: &str, at_ms: u64) -> usize {
    let (client, now) = (client.parse().unwrap(), Duration::from_millis(at_ms));
    let admitted = (0..100).map(|_| limiter.admit(limit, client, now));
    admitted.flatten().count()
}

#[test]
fn client_gets_its_burst_and_then_its_rate() {
    let limiter = Arc::default();
    let three = |origin| {
        limit(origin, |l| {
            (l.per_second, l.exempt_networks) = (3, strings(&["10.0.0.0/8"]))
        })
    };
    for (origin, client, at_ms, expected) in [
        ("a", "192.0.2.1", 0, 15),
        ("a", "192.0.2.1", 300, 0),
        ("a", "192.0.2.1", 1000, 3),
        ("b", "192.0.2.1", 1000, 15),
        ("a", "192.0.2.2", 1000, 15),
        ("a", "10.0.0.1", 1000, 100),
        ("a", "2001:db8::1", 1000, 15),
        ("a", "2001:db8::2", 1000, 0),
        ("a", "2001:db8:0:1::1", 1000, 15),
        ("a", "192.0.2.1", 60_000, 15),
    ] {
        let count = passed(&limiter, &three(origin), client, at_ms);
        assert_eq!(count, expected, "{origin} {client} {at_ms}");
    }
}

#[test]
fn both_rates_must_admit_a_request() {
    let limit = limit("a", |l| {
        (l.per_second, l.per_minute, l.burst_multiplier) = (4, 6, 1)
    });
    let limiter = Arc::default();
    let counts = [0, 1000, 2000, 10_000].map(|at_ms| passed(&limiter, &limit, "::1", at_ms));
    assert_eq!(counts, [4, 2, 0, 1]);
    let wait = limiter.admit(&limit, "::1".parse().unwrap(), Duration::from_secs(12));
    assert_eq!(wait.err(), Some(Duration::from_secs(8)));
}

#[test]
fn running_requests_count_until_they_end() {
    let (limiter, limit) = (Arc::<Limiter>::default(), limit("a", |l| l.concurrent = 2));
    let admit = || limiter.admit(&limit, CLIENT.address, Duration::ZERO);
    let (first, _second) = (admit().unwrap(), admit().unwrap());
    assert!(admit().is_err());
    drop(first);
    assert!(admit().is_ok());
}

#[test]
fn flood_of_addresses_neither_grows_nor_frees_a_client() {
    let (limiter, limit) = (Arc::default(), limit("a", |l| l.per_minute = 1));
    assert_eq!(passed(&limiter, &limit, "192.0.2.1", 0), 5);
    for number in 0..150_000 {
        let client = IpAddr::V4(Ipv4Addr::from_bits(number));
        assert!(limiter.admit(&limit, client, Duration::ZERO).is_ok());
    }
    assert!(limiter.capacity() <= 114_688, "{}", limiter.capacity());
    assert_eq!(passed(&limiter, &limit, "192.0.2.1", 0), 0);
}

/// Also returns the faults.
fn users(lines: &[&str]) -> (Users, Vec<String>) {
    let spec = proto::BasicAuthentication {
        realm: "the \"shop\"".into(),
        users: strings(lines),
    };
    let mut faults = Vec::new();
    let users = Users::new(&spec, &mut faults).unwrap();
    (users, faults.iter().map(ToString::to_string).collect())
}

fn login(users: &Users, credentials: &str) -> &'static str {
    let field = format!("authorization: basic {}", STANDARD.encode(credentials));
    match users.login(&headers(&field)) {
        Login::Refused => "refused",
        Login::Known => "known",
        Login::Unchecked(check) => ["wrong", "right"][usize::from(check.run())],
    }
}

/// The hashes are from `openssl passwd` and libxcrypt.
#[test]
fn htpasswds_hashes_are_checked_once() {
    for (hash, password) in [
        (
            "$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy",
            "open sesame",
        ),
        ("$apr1$r31abcde$d8RsIe2Ue0JdIKEmsSwqv/", "open sesame"),
        (
            "$apr1$x$Cl6ClcbBqn8SCg6.fk8NB/",
            "a password that is longer than two digests",
        ),
        ("$1$abc$n6H250boi0sp0yw9RWhqY0", "open sesame"),
        ("{SHA}W8r/fyL/UzygmbNAjq2HbA67qac=", "open sesame"),
        (
            "$5$saltsalt$yrhPKxCqiWcCE9h0g86j6Ugz7SDFdFm.BjU.d8RaQnC",
            "open sesame",
        ),
        (
            "$6$rounds=1000$saltsalt$/IiX/CoEcxCZ9SksEXnbjfCT1LGvD4z5OpJkaFYl/T37OAwuKZ8I8BixDhruhPLkw6lS7dw/6wQWgQnGo7lLg/",
            "open sesame",
        ),
    ] {
        let (users, faults) = users(&["# staff", "", &format!("ali:{hash}:a comment\r")]);
        assert_eq!(faults, [""; 0]);
        for (name, password, expected) in [
            ("nobody", password, "wrong"),
            ("ali", password, "right"),
            ("ali", password, "known"),
            ("ali", "", "wrong"),
            ("ali", &"x".repeat(256), "refused"),
        ] {
            let verdict = login(&users, &format!("{name}:{password}"));
            assert_eq!(verdict, expected, "{hash} {name}:{password}");
        }
    }
}

#[test]
fn weak_or_endless_hashes_admit_nobody() {
    let (users, faults) = users(&[
        "plain:secret",
        "secret",
        "slow:$2y$31$secret",
        "slower:$6$rounds=999999999$salt$secret",
    ]);
    assert_eq!(faults.len(), 4);
    assert!(!faults.concat().contains("secret"), "{faults:?}");
    assert_eq!(login(&users, "plain:secret"), "refused");
    assert_eq!(users.challenge, r#"Basic realm="the \"shop\"""#);
}

#[test]
fn authentication_server_learns_the_request_and_names_the_user() {
    let mut spec = proto::ForwardAuthentication {
        host: "login".into(),
        path: "/check?for=$escaped_request_uri".into(),
        response_headers: strings(&["X-User", "X-Groups"]),
        ..Default::default()
    };
    let table = table([route("r", prefix("/"), |_| {})]);
    let sent = "POST shop/a?b&c\ncontent-length: 5\ncookie: s=1\nx_original_url: forged";
    let server = ForwardAuthentication::new(&spec).unwrap();
    let question = ask(&table, sent, |found, r| server.question(found, &CLIENT, r));
    let question = question.unwrap().unwrap();
    assert_eq!(question.uri(), "/check?for=%2Fa%3Fb%26c");
    let expected = "cookie: s=1\nhost: login\nx-auth-request-redirect: /a?b&c\n\
                    x-forwarded-method: POST\nx-forwarded-uri: /a?b&c\nx-original-method: POST\n\
                    x-original-uri: /a?b&c\nx-original-url: http://shop/a?b&c";
    assert_eq!(lines(question.headers()), expected);

    let mut fields = headers("x-user: root\nx_user: root\nx-groups: admins\nx-users: kept");
    server.copy(&headers("x-user: ali\nx-other: 1"), &mut fields);
    assert_eq!(lines(&fields), "x-user: ali\nx-users: kept");

    let endless = "/$host".repeat(10_000);
    for (page, expected) in [
        ("", None),
        (endless.as_str(), None),
        ("/in", Some("/in?rd=http%3A%2F%2Fshop%2Fa%3Fb%26c")),
        (
            "//$host/in?x&rd=$escaped_request_uri",
            Some("//shop/in?x&rd=%2Fa%3Fb%26c"),
        ),
    ] {
        spec.sign_in = page.into();
        let server = ForwardAuthentication::new(&spec).unwrap();
        let url = ask(&table, sent, |found, r| {
            server.sign_in(found.matched(), &CLIENT, r)
        });
        assert_eq!(url.unwrap().as_deref(), expected);
    }
}

#[test]
fn authentication_server_learns_the_path_of_its_step() {
    let steps = [(0, "/app(.*)", "/$1", "/app"), (1, "(.*)", "/v2$1", "")];
    let steps = steps.map(|(step, pattern, template, stripped)| proto::Substitution {
        step,
        pattern: pattern.into(),
        template: template.into(),
        stripped_prefix: stripped.into(),
        ..Default::default()
    });
    let table = table([route("r", prefix("/"), |route| {
        route.filters.get_or_insert_default().substitutions = steps.to_vec();
    })]);
    for (step, sent, expected) in [
        (0, "/app/admin?a", Some("/app/admin?a")),
        (1, "/app/admin?a", Some("/admin?a /app")),
        (1, "/other", Some("/other")),
        (2, "/app/admin", Some("/v2/admin /app")),
        (1, "/app../admin", None),
    ] {
        let spec = proto::ForwardAuthentication {
            step,
            ..Default::default()
        };
        let server = ForwardAuthentication::new(&spec).unwrap();
        let question = ask(&table, &format!("shop{sent}"), |found, r| {
            server.question(found, &CLIENT, r)
        });
        let told = question.unwrap().map(|question| {
            let names = ["x-forwarded-uri", "x-forwarded-prefix"].into_iter();
            let values = names.filter_map(|name| question.headers().get(name));
            Vec::from_iter(values.map(|value| value.to_str().unwrap())).join(" ")
        });
        assert_eq!(told.as_deref(), expected, "{step} {sent}");
    }
}

#[test]
fn authentication_server_gets_fixed_headers_instead_of_the_clients() {
    let fixed = [("x-mode", "strict"), ("x-user", ""), ("x_role", "")];
    let fixed = fixed.map(|(name, value)| proto::Header {
        name: name.into(),
        value: value.into(),
    });
    let spec = proto::ForwardAuthentication {
        method: "not valid".into(),
        request_headers: fixed.to_vec(),
        ..Default::default()
    };
    let server = ForwardAuthentication::new(&spec).unwrap();
    let table = table([route("r", prefix("/"), |_| {})]);
    let sent = "GET shop/a\nx-mode: lax\nx_mode: lax\nx-user: root\nx_role: root";
    let question = ask(&table, sent, |found, r| server.question(found, &CLIENT, r));
    let question = question.unwrap().unwrap();
    assert_eq!(question.method(), "GET");
    let told = lines(question.headers());
    assert!(told.contains("x-mode: strict"), "{told}");
    assert!(!told.contains("lax") && !told.contains("root"), "{told}");
}

#[test]
fn chosen_headers_are_found_among_thousands() {
    let mut names = strings(&["x_b", "x-a", "X-A", "x_a", "x0", "x-c"]);
    names.extend((0..30_000).rev().map(|number| format!("x-{number}")));
    let spec = proto::ForwardAuthentication {
        response_headers: names,
        ..Default::default()
    };
    let server = ForwardAuthentication::new(&spec).unwrap();
    let mut fields = headers("x-b: forged\nx_c: forged\nx0: forged\nx_7: forged\nx-30000: kept");
    let response = headers("x-a: 1\nx-a: 2\nx_a: 3\nx-b: unasked\nx_b: 4\nx-29999: 5");
    server.copy(&response, &mut fields);
    let expected = "x-29999: 5\nx-30000: kept\nx-a: 1\nx-a: 2\nx_a: 3\nx_b: 4";
    assert_eq!(lines(&fields), expected);
}

#[test]
fn external_auth_gets_the_request_with_only_the_allowed_headers() {
    let spec = proto::ForwardAuthentication {
        path: "/$host/".into(),
        method: "(own)".into(),
        external: Some(proto::ExternalAuth {
            request_headers: strings(&["Cookie", "cookie", "Content-Length"]),
        }),
        ..Default::default()
    };
    let server = ForwardAuthentication::new(&spec).unwrap();
    let table = table([route("r", prefix("/"), |_| {})]);
    let sent = "POST shop/a?b\nauthorization: t\ncontent-length: 5\ncookie: s=1\nx-other: 1";
    let question = ask(&table, sent, |found, r| server.question(found, &CLIENT, r));
    let question = question.unwrap().unwrap();
    assert_eq!(question.method(), "POST");
    assert_eq!(question.uri(), "/$host/a?b");
    let expected = "authorization: t\ncontent-length: 0\ncookie: s=1\nhost: shop";
    assert_eq!(lines(question.headers()), expected);
    assert!(server.admits(http::StatusCode::OK) && !server.admits(http::StatusCode::ACCEPTED));

    let mut fields = headers("content-type: image/png\nhost: shop\nx_user: root");
    let response =
        "content-length: 2\ncontent-type: text/plain\nhost: login\nset-cookie: s=2\nx-user: ali";
    server.copy(&headers(response), &mut fields);
    assert_eq!(
        lines(&fields),
        "content-type: image/png\nhost: shop\nx-user: ali"
    );
}

#[test]
fn repeated_field_does_not_lead_past_a_guarded_route() {
    let guarded = |key: &str, change: fn(&mut proto::Match)| {
        route(key, prefix("/"), |route| {
            change(&mut route.matches[0]);
            route.guards = Some(proto::Guards {
                allowed_networks: strings(&["10.0.0.0/8"]),
                ..Default::default()
            });
        })
    };
    let table = table([
        route("open", prefix("/"), |_| {}),
        guarded("query", |one| one.query = vec![field("k", "v")]),
        guarded("header", |one| one.headers = vec![field("k", "v")]),
        guarded("pattern", |one| {
            one.query = vec![field("p", "v.*")];
            one.query[0].is_pattern = true;
        }),
        route("other", prefix("/"), |route| {
            route.matches[0].headers = vec![field("o", "v")];
        }),
    ]);
    let long = format!("h/?p={}", "v".repeat(20_000));
    for (text, expected) in [
        ("h/?k=v&k=a", Ok(true)),
        ("h/?k=a&k=b", Ok(false)),
        ("h/?k=a&k=v\no: v\no: v", Err(Refusal::AmbiguousField)),
        (long.as_str(), Err(Refusal::AmbiguousField)),
        ("h/?k=a&k=v", Err(Refusal::AmbiguousField)),
        ("h/\nk: a\nk: b", Ok(false)),
        ("h/\nk: v\nk: v", Err(Refusal::AmbiguousField)),
    ] {
        let is_guarded = ask(&table, text, |found, _| found.route.guards.is_some());
        assert_eq!(is_guarded, expected, "{text}");
    }
}
