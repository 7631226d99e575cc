//! The header fields that concern only one connection (RFC 9110 §7.6.1).

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{CONNECTION, CONTENT_LENGTH, EXPECT, TE, TRANSFER_ENCODING, UPGRADE},
};

/// Removes them, except `TE: trailers`, which gRPC servers ask for. Returns the protocol of a proper upgrade.
pub(crate) fn strip(headers: &mut HeaderMap) -> Option<HeaderValue> {
    let mut found = headers.keys().filter(|name| is_hop_by_hop(name));
    // Nearly all messages have none, or only a plain `Connection`.
    let first = found.next()?;
    if found.next().is_none() && first == CONNECTION {
        let mut values = headers.get_all(CONNECTION).iter();
        if values.all(|value| value == "keep-alive" || value == "close") {
            headers.remove(CONNECTION);
            return None;
        }
    }

    let takes_trailers = tokens(headers, TE).any(|token| token.eq_ignore_ascii_case(b"trailers"));
    let named = tokens(headers, CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok());
    let mut names: Vec<HeaderName> = named.collect();
    // After an upgrade to HTTP/2, further requests would pass the routes unseen.
    let is_upgrade = names.contains(&UPGRADE)
        && !tokens(headers, UPGRADE).any(|name| matches!(name, [b'h' | b'H', b'2', ..]));
    let upgrade = headers.get(UPGRADE).filter(|_| is_upgrade).cloned();
    if headers.contains_key(TRANSFER_ENCODING) {
        names.push(CONTENT_LENGTH);
    }
    names.extend(headers.keys().filter(|name| is_hop_by_hop(name)).cloned());
    for name in names {
        headers.remove(name);
    }
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    upgrade
}

/// Makes a message ask for an upgrade, or agree to one.
pub(crate) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocol);
}

/// `Expect` counts too: the proxy itself answers it, when it begins to read the body.
fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        *name,
        CONNECTION | EXPECT | TE | TRANSFER_ENCODING | UPGRADE
    ) || matches!(name.as_str(), "keep-alive" | "proxy-connection")
}

fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    (headers.get_all(name).into_iter())
        .flat_map(|value| value.as_bytes().split(|&byte| byte == b','))
        .map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(text: &'static str) -> HeaderMap {
        let fields = text.split('|').filter_map(|field| field.split_once(": "));
        let field = |(name, value): (&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        fields.map(field).collect()
    }

    #[test]
    fn only_end_to_end_fields_stay() {
        for (given, kept, upgrade) in [
            ("a: 1", "a: 1", None),
            ("connection: close|a: 1", "a: 1", None),
            ("connection: close|connection: A, b|a: 1|c: 2", "c: 2", None),
            ("keep-alive: 5|expect: 100-continue|te: gzip", "", None),
            ("connection: te|te: gzip, trailers", "te: trailers", None),
            ("transfer-encoding: chunked|content-length: 1", "", None),
            ("upgrade: websocket", "", None),
            ("connection: Upgrade|upgrade: websocket, H2c", "", None),
            ("connection: a, Upgrade|upgrade: ws", "", Some("ws")),
        ] {
            let mut stripped = headers(given);
            let found = strip(&mut stripped);
            assert_eq!(stripped, headers(kept), "{given}");
            assert_eq!(found, upgrade.map(HeaderValue::from_static), "{given}");
        }
    }
}
