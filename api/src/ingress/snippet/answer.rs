//! `auth_request_set`: variables that stand for headers of the authentication server's answer.

use std::collections::BTreeMap;

use super::{
    HeaderEdit,
    directive::{Directive, quoted},
};
use crate::ingress::variables::name_in;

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

fn definition(directive: &Directive) -> Option<(String, String)> {
    let ([_, variable, value], None) = (&directive.words[..], &directive.block) else {
        return None;
    };
    let variable = variable.strip_prefix('$')?;
    let header = value.strip_prefix("$upstream_http_")?.to_ascii_lowercase();
    let is_name = |text: &str| !text.is_empty() && name_in(text) == text;
    (is_name(variable) && is_name(&header) && header != "host")
        .then(|| (variable.to_owned(), header))
}
