//! Whether a browser accepts the response to a cross-origin request (the Fetch standard, §4.8 and §4.9).

use fairlead_proto_proxy::Rebuff;
use http::{HeaderMap, HeaderName, Method, StatusCode, header, request::Parts};

/// Why it does not, with the detail. `None` also for a request of any other kind.
pub(super) fn refusal(
    request: &Parts,
    status: StatusCode,
    response: &HeaderMap,
) -> Option<(Rebuff, String)> {
    let asked = &request.headers;
    let origin = text(asked, header::ORIGIN)?;
    let host = asked.get("x-forwarded-host")?.to_str().ok()?;
    let method = text(asked, header::ACCESS_CONTROL_REQUEST_METHOD);
    let method = method.filter(|_| request.method == Method::OPTIONS);
    // Forms and WebSockets send their origin too, and need no permission.
    let is_script = match asked.get("sec-fetch-mode") {
        Some(mode) => mode == "cors",
        None => request.method == Method::GET,
    };
    // A balancer may have changed the host.
    let is_own = origin.split_once("://")?.1 == host
        || asked
            .get("sec-fetch-site")
            .is_some_and(|it| it == "same-origin");
    if is_own || !(method.is_some() || is_script) {
        return None;
    }
    if !status.is_success() {
        // A server's error is a fault of its own.
        let is_refused = method.is_some() && !status.is_server_error();
        return is_refused.then(|| (Rebuff::CorsStatus, status.as_str().to_owned()));
    }
    let allowed = text(response, header::ACCESS_CONTROL_ALLOW_ORIGIN);
    if allowed != Some(origin) && allowed != Some("*") {
        return Some((Rebuff::CorsOrigin, origin.to_owned()));
    }
    let Some(method) = method else {
        let takes_cookies = allowed == Some(origin)
            && text(response, header::ACCESS_CONTROL_ALLOW_CREDENTIALS) == Some("true");
        return (asked.contains_key(header::COOKIE) && !takes_cookies)
            .then(|| (Rebuff::CorsCredentials, origin.to_owned()));
    };
    let allows = |list: HeaderName, wanted: &str| {
        items(response, list).any(|it| it == "*" || it.eq_ignore_ascii_case(wanted))
    };
    if !["GET", "HEAD", "POST"].contains(&method)
        && !allows(header::ACCESS_CONTROL_ALLOW_METHODS, method)
    {
        return Some((Rebuff::CorsMethod, method.to_owned()));
    }
    let name = items(asked, header::ACCESS_CONTROL_REQUEST_HEADERS)
        .find(|it| !allows(header::ACCESS_CONTROL_ALLOW_HEADERS, it))?;
    Some((Rebuff::CorsHeader, name.to_owned()))
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// The first of a list, whose length a client may choose.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    const ITEMS_MAX: usize = 64;
    let lines = headers.get_all(name).into_iter();
    let all = lines
        .filter_map(|it| it.to_str().ok())
        .flat_map(|it| it.split(','));
    all.take(ITEMS_MAX)
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    /// Pairs of the form `name=value`. A `+` stands for `access-control-`.
    fn headers(pairs: &str) -> HeaderMap {
        let pairs = pairs.replace('+', "access-control-");
        let all = pairs.split_whitespace().filter_map(|it| it.split_once('='));
        all.map(|(name, value)| {
            (
                HeaderName::try_from(name).unwrap(),
                value.try_into().unwrap(),
            )
        })
        .collect()
    }

    #[test]
    fn response_is_judged_as_a_browser_would() {
        use Rebuff::*;
        let put = "+request-method=PUT +request-headers=x-key";
        #[rustfmt::skip]
        let cases = [
            ("GET", "", 200, "", Some(CorsOrigin)),
            ("GET", "", 200, "+allow-origin=*", None),
            ("GET", "", 101, "", None),
            ("POST", "sec-fetch-mode=cors sec-fetch-site=same-origin", 200, "", None),
            ("POST", "", 200, "", None),
            ("GET", "cookie=a", 200, "+allow-origin=*", Some(CorsCredentials)),
            ("GET", "cookie=a", 200, "+allow-origin=https://app +allow-credentials=true", None),
            ("OPTIONS", put, 401, "", Some(CorsStatus)),
            ("OPTIONS", put, 503, "", None),
            ("OPTIONS", put, 204, "+allow-origin=* +allow-methods=GET", Some(CorsMethod)),
            ("OPTIONS", put, 204, "+allow-origin=* +allow-methods=PUT", Some(CorsHeader)),
            ("OPTIONS", put, 204, "+allow-origin=* +allow-methods=* +allow-headers=a,X-Key", None),
        ];
        for (method, asked, status, response, expected) in cases {
            let (mut head, ()) = Request::builder()
                .method(method)
                .body(())
                .unwrap()
                .into_parts();
            let status = StatusCode::from_u16(status).unwrap();
            for (host, expected) in [("api", expected), ("app", None)] {
                head.headers = headers(&format!(
                    "origin=https://app x-forwarded-host={host} {asked}"
                ));
                let found = refusal(&head, status, &headers(response));
                assert_eq!(
                    found.map(|it| it.0),
                    expected,
                    "{method} {asked} {response}"
                );
            }
        }
    }
}
