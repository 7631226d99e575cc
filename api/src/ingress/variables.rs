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

/// Those whose values are the same for all requests of a rule. [`RuleNames`] replaces them, and no proxy sees them.
const OF_RULES: [&str; 4] = ["namespace", "ingress_name", "service_name", "service_port"];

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
    /// It may have the request's headers, and the [`RuleNames`].
    Header,
    /// It is only hashed, and may have the request's headers, cookies and parameters.
    Key,
}

/// The values of `$namespace`, `$ingress_name`, `$service_name` and `$service_port`.
#[derive(Clone, Copy)]
pub struct RuleNames<'a>(pub [&'a str; 4]);

impl RuleNames<'_> {
    /// The most bytes that [`fill`](Self::fill) adds to `text`.
    pub fn growth_bytes(text: &str) -> usize {
        const NAME_BYTES_MAX: usize = 253;
        let names = text.split('$').skip(1).map(name_in);
        NAME_BYTES_MAX * names.filter(|name| OF_RULES.contains(name)).count()
    }

    /// Replaces these variables in `text`, and leaves the others.
    pub fn fill(self, text: &str) -> String {
        let mut parts = text.split('$');
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let name = name_in(part);
            let Some(at) = OF_RULES.iter().position(|own| *own == name) else {
                filled.extend(["$", part]);
                continue;
            };
            let braces = if part.starts_with('{') { 2 } else { 0 };
            append(&mut filled, self.0[at]);
            append(&mut filled, &part[name.len() + braces..]);
        }
        filled
    }

    /// Whether `text` is a host with an optional port, once it is filled.
    pub fn make_authority(self, text: &str) -> bool {
        super::authority(&self.fill(text)).is_some()
    }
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
            Use::Header => own.starts_with("http_") || OF_RULES.contains(&own),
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

/// Adds braces if `more` would lengthen the name of a variable at the end of `text`.
pub(super) fn append(text: &mut String, more: &str) {
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if more.starts_with(is_of_name)
        && let Some(before) = text.trim_end_matches(is_of_name).strip_suffix('$')
    {
        let at = before.len() + 1;
        text.insert(at, '{');
        text.push('}');
    }
    text.push_str(more);
}
