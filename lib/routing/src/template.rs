//! Text with nginx's variables.

use http::HeaderName;

use crate::{Client, Matched, Refusal, Request, path, rule::PathRule};

/// By how much a text may exceed the request's path and query. Templates can repeat a variable, and the proxy's
/// estimate of a request's memory does not know of those copies.
const GROWTH_BYTES_MAX: usize = 32 << 10;

/// Refuses a URL that is too long. That includes each text that [`expand`] has left incomplete.
pub(crate) fn bounded(url: String, request: &Request<'_>) -> Result<String, Refusal> {
    if is_too_long(&url, request) {
        return Err(Refusal::LongUrl);
    }
    Ok(url)
}

fn is_too_long(text: &str, request: &Request<'_>) -> bool {
    text.len() > GROWTH_BYTES_MAX + request.path.len() + request.query.map_or(0, str::len)
}

/// Replaces the variables below, `$http_NAME`, `$cookie_NAME` and `$arg_NAME` by those parts of the request,
/// and `$1` to `$9` by the groups of the pattern
/// that matched. Any other `$` stays. What is put in is not searched again. It stops once the text is too long to be
/// [`bounded`].
pub(crate) fn expand(
    template: &str,
    matched: Matched<'_>,
    client: &Client,
    request: &Request<'_>,
) -> String {
    let mut groups = None;
    let mut parts = template.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if is_too_long(&text, request) {
            break;
        }
        let (name, rest) = split_name(part);
        match (name, name.as_bytes()) {
            ("scheme", _) => text.push_str(client.scheme()),
            ("host", _) => text.push_str(request.host),
            ("http_host", _) => text.push_str(request.authority),
            ("request_uri", _) => text.push_str(&request.target()),
            ("escaped_request_uri", _) => text.push_str(&path::escape(&request.target())),
            ("request_method", _) => text.push_str(request.method.as_str()),
            ("uri", _) => text.push_str(request.path),
            ("is_args", _) => text.extend(request.query.map(|_| '?')),
            ("args", _) => text.extend(request.query),
            ("remote_addr", _) => text.push_str(&client.address.to_string()),
            ("server_port", _) => text.push_str(&client.port.to_string()),
            _ if let Some(header) = name.strip_prefix("http_") => {
                let header = HeaderName::try_from(header.replace('_', "-"));
                let value = header.ok().and_then(|header| request.header(&header));
                text.extend(value.as_deref().map(String::from_utf8_lossy));
            }
            _ if let Some(cookie) = name.strip_prefix("cookie_") => {
                text.extend(request.cookie(cookie).map(String::from_utf8_lossy));
            }
            // It stays encoded, as in nginx.
            _ if let Some(parameter) = name.strip_prefix("arg_") => {
                let mut pairs = request.query.unwrap_or_default().split('&');
                text.extend(pairs.find_map(|pair| pair.strip_prefix(parameter)?.strip_prefix('=')));
            }
            (_, [digit @ b'1'..=b'9']) => {
                if let Some(PathRule::Pattern(pattern)) = matched.0 {
                    let groups = groups.get_or_insert_with(|| pattern.captures(request.path));
                    let span = groups.get_group(usize::from(digit - b'0'));
                    // A normalised path is ASCII.
                    text.push_str(span.map_or("", |span| &request.path[span.range()]));
                }
            }
            _ => {
                text.extend(["$", part]);
                continue;
            }
        }
        text.push_str(rest);
    }
    text
}

/// Splits what follows a `$` into a variable's name and the rest.
fn split_name(part: &str) -> (&str, &str) {
    if let Some(braced) = part.strip_prefix('{').and_then(|p| p.split_once('}')) {
        return braced;
    }
    if part.starts_with(|c: char| c.is_ascii_digit()) {
        return part.split_at(1);
    }
    let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    part.split_at(end.unwrap_or(part.len()))
}
