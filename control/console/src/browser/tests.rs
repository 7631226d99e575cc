use super::*;

const OWN: (&str, &str) = ("origin", "https://api.example:6443");
const KEY: (&str, &str) = ("fairlead-console", "k");

fn request(method: &str, headers: &[(&str, &str)]) -> Request<()> {
    let mut request = Request::builder()
        .method(method)
        .header("host", "api.example:6443")
        .header("cookie", "a=1; __Host-fairlead-console-7443=other")
        .header("cookie", "__Host-fairlead-console-6443=c; b=2");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).unwrap()
}

#[test]
fn session_needs_the_key_and_its_own_origin() {
    let socket = ("upgrade", "websocket");
    let in_protocol = ("sec-websocket-protocol", "v5, key.console.fairlead.io.k");
    let other_port = ("origin", "https://api.example:30443");
    for (method, headers, expected) in [
        ("GET", vec![], None),
        ("POST", vec![OWN], None),
        ("GET", vec![KEY], Some(Ok(true))),
        ("POST", vec![KEY, OWN], Some(Ok(true))),
        ("POST", vec![KEY], Some(Err(403))),
        ("GET", vec![KEY, other_port], Some(Err(403))),
        ("GET", vec![KEY, ("origin", "null")], Some(Err(403))),
        ("GET", vec![socket, in_protocol, OWN], Some(Ok(true))),
        ("GET", vec![socket, in_protocol], Some(Err(403))),
        ("GET", vec![socket, in_protocol, other_port], Some(Err(403))),
    ] {
        let visit = Visit::take(&mut request(method, &headers)).unwrap();
        let found = visit.secret().map(|secret| match secret {
            Ok(secret) => Ok(*secret == Secret::of_session("c", "k")),
            Err(status) => Err(status.code),
        });
        assert_eq!(found, expected, "{method} {headers:?}");
    }
}

#[test]
fn secrets_leave_the_request_and_other_items_stay() {
    let protocols = ("sec-websocket-protocol", "key.console.fairlead.io.k, v5");
    let mut request = request("GET", &[KEY, protocols]);
    let visit = Visit::take(&mut request).unwrap();
    let headers = request.headers();
    assert_eq!(headers["cookie"], "a=1; b=2");
    assert_eq!(headers["sec-websocket-protocol"], "v5");
    assert_eq!(headers.len(), 3);

    for (selected, expected) in [(None, "key.console.fairlead.io.k"), (Some("v5"), "v5")] {
        let mut response = Response::builder().status(101);
        if let Some(selected) = selected {
            response = response.header(SEC_WEBSOCKET_PROTOCOL, selected);
        }
        let mut response = response.body(()).unwrap();
        visit.guard(&mut response);
        assert_eq!(response.headers()[SEC_WEBSOCKET_PROTOCOL], expected);
    }
}

#[test]
fn documents_are_sandboxed_except_behind_kubectl_proxy() {
    let browser = ("sec-fetch-mode", "navigate");
    for (headers, expected) in [
        (vec![browser], true),
        (vec![("user-agent", "Mozilla/5.0")], true),
        (vec![browser, ("x-forwarded-for", "127.0.0.1")], false),
        (vec![("user-agent", "kubectl/v1.37.0")], false),
    ] {
        let (mut request, mut response) = (request("GET", &headers), Response::new(()));
        Visit::take(&mut request).unwrap().guard(&mut response);
        let is_sandboxed = response.headers().contains_key(CONTENT_SECURITY_POLICY);
        assert_eq!(is_sandboxed, expected, "{headers:?}");
    }
}
