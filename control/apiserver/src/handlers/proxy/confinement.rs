//! Keeps a tenant's pod from using the credentials of those who call it through the proxy.

use http::{HeaderValue, StatusCode, header};

use super::links::Links;
use crate::response::{self, Response};

/// Call this after the links have been rewritten. `is_below` tells whether the request's path goes on after the prefix.
pub(super) fn confine(mut response: Response, links: &Links, is_below: bool) -> Response {
    // client-go follows a redirect with its token, even to another host.
    let mut locations = response.headers().get_all(header::LOCATION).iter();
    if response.status().is_redirection()
        && !locations.all(|url| url.to_str().is_ok_and(|url| stays(url, links, is_below)))
    {
        let message = "a tenant's pod may redirect only to its own paths: reach it by `kubectl port-forward` instead";
        return response::text(StatusCode::BAD_GATEWAY, message);
    }
    // Behind `kubectl proxy`, every request of a page has its visitor's rights.
    let policy = HeaderValue::from_static("sandbox allow-downloads");
    let headers = response.headers_mut();
    headers.append(header::CONTENT_SECURITY_POLICY, policy);
    response
}

/// Whether every client resolves `url` to a path below the proxy.
fn stays(url: &str, links: &Links, is_below: bool) -> bool {
    let path = url.split(['?', '#']).next().unwrap_or_default();
    let dotted = path.to_ascii_lowercase().replace("%2e", ".");
    if dotted.contains("..") || path.contains(['\\', ' ', '\t']) {
        return false;
    }
    let Links { host, prefix, .. } = links;
    let is_relative = !path.starts_with('/') && !path.contains(':');
    (is_relative && is_below)
        || path.starts_with(&format!("{prefix}/"))
        || path.starts_with(&format!("https://{host}{prefix}/"))
}
