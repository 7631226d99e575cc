//! Tells the redirects and refusals that are mistakes from those that are meant.

use http::{HeaderMap, Method, Uri, header, request::Parts};

/// How much of a request's URL the `Location` of its response repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Return {
    /// `None` if the location is relative.
    pub(super) is_https: Option<bool>,
    pub(super) has_query: bool,
}

/// `None` unless the response sends a GET back to its host and path. With a new cookie, the next response may differ.
pub(super) fn way_back(request: &Parts, response: &HeaderMap) -> Option<Return> {
    let location = Uri::try_from(response.get(header::LOCATION)?.as_bytes()).ok()?;
    // A filter may have replaced `Host`.
    let host = request.headers.get("x-forwarded-host")?.as_bytes();
    let is_host = |own: &str| own.as_bytes().eq_ignore_ascii_case(host);
    let is_back = matches!(request.method, Method::GET | Method::HEAD)
        && !response.contains_key(header::SET_COOKIE)
        && location.path() == request.uri.path()
        && location.authority().is_none_or(|it| is_host(it.as_str()));
    is_back.then(|| Return {
        is_https: location.scheme_str().map(|it| it == "https"),
        has_query: location.query() == request.uri.query(),
    })
}

/// The host and the port of a `Location` that only the pod knows: a name in the cluster, or the same host at another port.
pub(super) fn inner_authority(request: &Parts, response: &HeaderMap) -> Option<String> {
    let location = Uri::try_from(response.get(header::LOCATION)?.as_bytes()).ok()?;
    let own = request.headers.get("x-forwarded-host")?.to_str().ok()?;
    let (host, port) = (location.host()?, location.port_u16());
    let authority = port.map_or(host.to_owned(), |port| format!("{host}:{port}"));
    let is_inner = host.ends_with(".svc")
        || host.ends_with(".cluster.local")
        || (host == own && port.is_some_and(|it| ![80, 443].contains(&it)));
    (is_inner && authority != own).then_some(authority)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn only_an_authority_behind_the_proxy_is_inner() {
        for (location, expected) in [
            ("http://shop.example:8080/a/", Some("shop.example:8080")),
            ("http://web.shop.svc/", Some("web.shop.svc")),
            ("https://shop.example:443/", None),
            ("http://localhost:8400/callback", None),
            ("/a/", None),
        ] {
            let request = Request::builder().header("x-forwarded-host", "shop.example");
            let (head, ()) = request.body(()).unwrap().into_parts();
            let response = HeaderMap::from_iter([(header::LOCATION, location.parse().unwrap())]);
            assert_eq!(inner_authority(&head, &response).as_deref(), expected);
        }
    }

    #[test]
    fn only_the_same_host_and_path_lead_back() {
        for (method, location, expected) in [
            ("GET", "https://shop.example/a", Some((Some(true), true))),
            ("GET", "/a", Some((None, true))),
            ("GET", "/a?rd=x", Some((None, false))),
            ("GET", "/a/", None),
            ("GET", "https://www.shop.example/a", None),
            ("POST", "/a", None),
        ] {
            let request = Request::builder().method(method).uri("/a");
            let request = request.header("x-forwarded-host", "shop.example");
            let (head, ()) = request.body(()).unwrap().into_parts();
            let response = HeaderMap::from_iter([(header::LOCATION, location.parse().unwrap())]);
            let found = way_back(&head, &response).map(|it| (it.is_https, it.has_query));
            assert_eq!(found, expected, "{method} {location}");
        }
    }
}
