//! The variables of nginx that the proxy knows. `lib/routing/src/template.rs` gives them their values.

/// Those whose values are safe in a URL.
const OF_URLS: [&str; 11] = [
    "scheme",
    "host",
    "http_host",
    "server_port",
    "request_uri",
    "escaped_request_uri",
    "uri",
    "is_args",
    "args",
    "request_method",
    "remote_addr",
];

/// Other names for the same values.
const SYNONYMS: [(&str, &str); 7] = [
    ("best_http_host", "http_host"),
    ("pass_access_scheme", "scheme"),
    ("pass_port", "server_port"),
    ("query_string", "args"),
    ("req_id", "http_x_request_id"),
    ("request_id", "http_x_request_id"),
    ("proxy_add_x_forwarded_for", "http_x_forwarded_for"),
];

/// What a text becomes, which decides the further variables that it may have.
#[derive(Clone, Copy)]
pub(super) enum Use {
    Url,
    /// It may have the groups of a regular expression.
    Replacement,
    /// It may have the request's headers.
    Header,
    /// It is only hashed, and may have the request's headers, cookies and parameters.
    Key,
}

/// Gives each variable the name that the proxy knows.
///
/// # Errors
/// Names a variable that the text cannot have.
pub(super) fn respell(text: &str, used: Use) -> Result<String, String> {
    let mut parts = text.split('$');
    let mut spelled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = name_in(part);
        let synonym = SYNONYMS.iter().find(|(other, _)| *other == name);
        let own = synonym.map_or(name, |(_, own)| own);
        let is_further = match used {
            Use::Url => false,
            Use::Replacement => matches!(own.as_bytes(), [b'1'..=b'9']),
            Use::Key => ["http_", "cookie_", "arg_"]
                .iter()
                .any(|kind| own.starts_with(kind)),
            Use::Header => own.starts_with("http_"),
        };
        if !is_further && !OF_URLS.contains(&own) {
            let known = OF_URLS.join(", $");
            return Err(format!(
                "cannot have the variable ${name:.40}; the proxy knows ${known}"
            ));
        }
        spelled.extend(["$", &part.replacen(name, own, 1)]);
    }
    Ok(spelled)
}

/// The name in the text that follows a `$`.
pub(super) fn name_in(part: &str) -> &str {
    if let Some((name, _)) = part.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return name;
    }
    if part.starts_with(|c: char| c.is_ascii_digit()) {
        return &part[..1];
    }
    let mut names = part.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    names.next().unwrap_or_default()
}
