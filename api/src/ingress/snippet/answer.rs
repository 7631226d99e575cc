//! `auth_request_set`: variables that stand for headers of the authentication server's answer.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    BYTES_MAX, HeaderEdit,
    directive::{Directive, parse, quoted},
};
use crate::ingress::variables::{Use, name_in, respell};

const SET_COOKIE: &str = "set_cookie";

/// Each variable's header, in lower case and with underscores.
#[derive(Default)]
pub(super) struct Answer(BTreeMap<String, String>);

impl Answer {
    /// Takes the definitions out of `directives`. nginx lets them follow their uses.
    pub(super) fn take_from(directives: &mut Vec<Directive>) -> Result<Self, String> {
        let mut answer = Self::default();
        for directive in directives.extract_if(.., |one| one.words[0] == "auth_request_set") {
            let (variable, header) = definition(&directive).ok_or_else(|| {
                let name = quoted(&directive.words[0]);
                format!(
                    "the directive {name}: can only set a variable to $upstream_http_NAME; \
                     the server's cookies reach the client without it"
                )
            })?;
            answer.0.insert(variable, header);
        }
        Ok(answer)
    }

    /// Whether the directive only passes the server's cookies to the client, as the proxy does anyway.
    pub(super) fn passes_cookies(&self, directive: &Directive) -> bool {
        let header = |value: &str| self.0.get(value.strip_prefix('$')?).map(String::as_str);
        matches!(&directive.words[..], [verb, name, value, ..] if verb == "add_header"
            && name.eq_ignore_ascii_case("set-cookie")
            && header(value) == Some(SET_COOKIE))
    }

    /// Lets a header for the pod read the request's headers instead of the variables. Returns the names of those, which
    /// the proxy must first copy from the answer.
    pub(super) fn substitute(&self, directive: &mut Directive) -> Result<Vec<String>, String> {
        let [verb, _, value] = &mut directive.words[..] else {
            return Ok(Vec::new());
        };
        if !matches!(verb.as_str(), "proxy_set_header" | "grpc_set_header") {
            return Ok(Vec::new());
        }
        let mut parts = value.split('$');
        let (mut text, mut copied) = (parts.next().unwrap_or_default().to_owned(), Vec::new());
        for part in parts {
            let variable = name_in(part);
            text.push('$');
            let Some(header) = self.0.get(variable) else {
                text.push_str(part);
                continue;
            };
            text.push_str(&part.replacen(variable, &format!("http_{header}"), 1));
            let name = header.replace('_', "-");
            HeaderEdit::check(&name, "")?;
            copied.push(name);
        }
        *value = text;
        Ok(copied)
    }
}

/// Removes from `url` the variables that only the `auth-snippet` defines. They stay empty in ingress-nginx.
pub(in crate::ingress) fn without_unset(url: &str, of_question: &str, of_paths: &str) -> String {
    let (unset, set) = (defined(of_question), defined(of_paths));
    let mut parts = url.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = name_in(part);
        if unset.contains(name)
            && !set.contains(name)
            && respell(&format!("${name}"), Use::Key).is_err()
        {
            let braces = if part.starts_with('{') { 2 } else { 0 };
            text.push_str(&part[name.len() + braces..]);
        } else {
            text.extend(["$", part]);
        }
    }
    text
}

/// The variables of a snippet's `auth_request_set`.
fn defined(snippet: &str) -> BTreeSet<String> {
    if snippet.len() > BYTES_MAX {
        return BTreeSet::new();
    }
    let directives = parse(snippet).unwrap_or_default();
    let definitions = directives
        .iter()
        .filter(|one| one.words[0] == "auth_request_set");
    definitions
        .filter_map(definition)
        .map(|(variable, _)| variable)
        .collect()
}

/// The variable and the header of an `auth_request_set`.
pub(super) fn definition(directive: &Directive) -> Option<(String, String)> {
    let ([_, variable, value], None) = (&directive.words[..], &directive.block) else {
        return None;
    };
    let variable = variable.strip_prefix('$')?;
    let header = value.strip_prefix("$upstream_http_")?.to_ascii_lowercase();
    let is_name = |text: &str| !text.is_empty() && name_in(text) == text;
    (is_name(variable) && is_name(&header) && header != "host")
        .then(|| (variable.to_owned(), header))
}
