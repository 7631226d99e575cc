//! The headers of browsers' requests, and those that protect the console from other pages.
//!
//! A cookie alone would not do. A browser sends it with the requests of every page of this origin, and pods' pages
//! behind the API's proxies have this origin. It also sends it to the host's other ports, where pods may listen. So a
//! request must also show a key, which the page keeps in its origin's storage. No navigation can show that key, and
//! [`Visit::guard`] denies the origin to every document but the console's.

#[cfg(test)]
mod tests;

use fairlead_api::status::Status;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode,
    header::{
        CONTENT_SECURITY_POLICY, COOKIE, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL, SET_COOKIE, UPGRADE,
        USER_AGENT, X_CONTENT_TYPE_OPTIONS,
    },
    uri::Authority,
};

use crate::Secret;

/// The port follows, so that clusters behind one address keep their sessions apart. `__Host-` makes browsers refuse
/// such a cookie from another host (RFC 6265bis §4.1.3.2).
const COOKIE_PREFIX: &str = "__Host-fairlead-console-";
const KEY_HEADER: HeaderName = HeaderName::from_static("fairlead-console");
/// The key follows. A page cannot set any other header of a WebSocket.
const KEY_PROTOCOL: &str = "key.console.fairlead.io.";
/// Without `allow-same-origin`, a document gets an origin of its own.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";

/// A request that shows a session's key, or that a browser has sent.
#[derive(Clone)]
pub struct Visit {
    /// `None` if the request shows no key.
    secret: Option<Secret>,
    is_own_origin: bool,
    /// Browsers leave `Origin` out only when a page reads from its own origin.
    needs_origin: bool,
    /// The subprotocol that carried the key.
    protocol: Option<HeaderValue>,
    /// Whether a browser reaches this port itself. Behind `kubectl proxy`, pages have an origin without sessions.
    is_direct: bool,
}

impl Visit {
    /// Removes the console's cookies and key from a request, so that no handler can pass them on.
    pub fn take<B>(request: &mut Request<B>) -> Option<Self> {
        let headers = request.headers();
        let is_browser = headers.contains_key("sec-fetch-mode")
            || text(headers, &USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/"));
        let carriers = [COOKIE, KEY_HEADER, SEC_WEBSOCKET_PROTOCOL];
        if !is_browser && !carriers.iter().any(|name| headers.contains_key(name)) {
            return None;
        }
        let is_direct = is_browser && !is_forwarded(headers);
        let needs_origin = !matches!(*request.method(), Method::GET | Method::HEAD)
            || headers.contains_key(UPGRADE)
            || headers.contains_key(ORIGIN);
        let site = Site::of(request.uri().authority(), headers);
        let is_own_origin = site.as_ref().is_some_and(|site| site.has_sent(headers));

        let headers = request.headers_mut();
        let cookies = remove_items(headers, COOKIE, b';', COOKIE_PREFIX);
        let own = site.map(|site| format!("{}=", site.cookie_name()));
        let cookie = own.and_then(|own| cookies.iter().find_map(|one| one.strip_prefix(&own)));
        let protocol = remove_items(headers, SEC_WEBSOCKET_PROTOCOL, b',', KEY_PROTOCOL).pop();
        let in_header = headers.remove(KEY_HEADER);
        let key = match &protocol {
            Some(protocol) => protocol.strip_prefix(KEY_PROTOCOL),
            None => in_header.as_ref().and_then(|key| key.to_str().ok()),
        };
        let key = key.filter(|key| !key.is_empty());
        Some(Self {
            secret: key.map(|key| Secret::of_session(cookie.unwrap_or_default(), key)),
            is_own_origin,
            needs_origin,
            protocol: protocol.and_then(|name| name.try_into().ok()),
            is_direct,
        })
    }

    /// The secret of the session that the request claims, or 403 if a page of another origin has sent it.
    pub fn secret(&self) -> Option<Result<&Secret, Status>> {
        let secret = self.secret.as_ref()?;
        let is_allowed = self.is_own_origin || !self.needs_origin;
        Some(is_allowed.then_some(secret).ok_or_else(foreign_origin))
    }

    /// Completes any response but the console's own pages.
    pub fn guard<B>(&self, response: &mut Response<B>) {
        let is_upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        if is_upgraded && let Some(protocol) = &self.protocol {
            // A browser closes a WebSocket if the server selects none of its subprotocols.
            let selected = headers.entry(SEC_WEBSOCKET_PROTOCOL);
            selected.or_insert_with(|| protocol.clone());
        }
        if self.is_direct {
            // Appended: a browser enforces every policy, so a pod's own cannot weaken it.
            headers.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
        }
        if self.secret.is_some() {
            headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        }
    }
}

/// Whether a proxy, such as `kubectl proxy`, has passed a request on. A page cannot give a WebSocket this header.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key("x-forwarded-for")
}

/// Removes the console's cookies from another server's response. A pod could sign its visitors out otherwise.
pub fn remove_set_cookies(headers: &mut HeaderMap) {
    let is_foreign = |value: &&HeaderValue| !begins_with(value.as_bytes(), COOKIE_PREFIX);
    let kept = Vec::from_iter(
        headers
            .get_all(SET_COOKIE)
            .iter()
            .filter(is_foreign)
            .cloned(),
    );
    headers.remove(SET_COOKIE);
    for value in kept {
        headers.append(SET_COOKIE, value);
    }
}

/// The address under which a browser reaches this server.
pub struct Site(Authority);

impl Site {
    /// The site of a request that one of its own pages has sent.
    ///
    /// # Errors
    /// 403.
    pub fn of_own_page(head: &http::request::Parts) -> Result<Self, Status> {
        let site = Self::of(head.uri.authority(), &head.headers);
        site.filter(|site| site.has_sent(&head.headers))
            .ok_or_else(foreign_origin)
    }

    /// `https://HOST:PORT`.
    pub fn origin(&self) -> String {
        format!("https://{}", self.0)
    }

    /// The `Set-Cookie` for a session. A lifetime of 0 removes the cookie.
    pub fn cookie(&self, value: &str, lifetime_s: i64) -> HeaderValue {
        let name = self.cookie_name();
        let attributes = "Path=/; Secure; HttpOnly; SameSite=Strict";
        HeaderValue::try_from(format!(
            "{name}={value}; Max-Age={lifetime_s}; {attributes}"
        ))
        .expect("a cookie's value is base64")
    }

    /// HTTP/2 has the host in the request's target.
    fn of(in_target: Option<&Authority>, headers: &HeaderMap) -> Option<Self> {
        let in_header = || text(headers, &HOST)?.parse().ok();
        in_target.cloned().or_else(in_header).map(Self)
    }

    fn has_sent(&self, headers: &HeaderMap) -> bool {
        text(headers, &ORIGIN).is_some_and(|origin| origin.eq_ignore_ascii_case(&self.origin()))
    }

    fn cookie_name(&self) -> String {
        format!("{COOKIE_PREFIX}{}", self.0.port_u16().unwrap_or(443))
    }
}

/// Removes the items of a header's list that begin with `prefix`, and returns them. Without one, the header stays as it is.
fn remove_items(
    headers: &mut HeaderMap,
    name: HeaderName,
    separator: u8,
    prefix: &str,
) -> Vec<String> {
    let values = headers.get_all(&name).into_iter();
    let items = values.flat_map(|value| value.as_bytes().split(move |byte| *byte == separator));
    let (removed, kept): (Vec<&[u8]>, Vec<&[u8]>) = items
        .map(<[u8]>::trim_ascii)
        .partition(|item| begins_with(item, prefix));
    let removed = removed.into_iter().map(String::from_utf8_lossy);
    let removed = Vec::from_iter(removed.map(String::from));
    if !removed.is_empty() {
        match HeaderValue::try_from(kept.join(&[separator, b' '][..])) {
            Ok(rest) if !rest.is_empty() => headers.insert(name, rest),
            Ok(_) | Err(_) => headers.remove(name),
        };
    }
    removed
}

fn begins_with(item: &[u8], prefix: &str) -> bool {
    item.trim_ascii().starts_with(prefix.as_bytes())
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn foreign_origin() -> Status {
    forbidden(
        "the header Origin must be https:// and the header Host: open the console at the API's address, or through \
         a proxy that keeps Host",
    )
}

/// A 403 that no role can lift.
pub fn forbidden(message: &str) -> Status {
    Status {
        code: 403,
        reason: "Forbidden",
        message: message.to_owned(),
        details: None,
    }
}
