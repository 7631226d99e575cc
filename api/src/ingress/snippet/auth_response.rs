//! `auth_request_set`: variables that get their values with the authentication server's response.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    BYTES_MAX, HeaderEdit,
    definitions::{Definitions, own_name},
    directive::{ACCESS_LUA, Directive, parse},
};
use crate::ingress::variables::{Use, name_in, respell};

const SET_COOKIE: &str = "set_cookie";
/// Of a cookie's name.
const COOKIE_BYTES_MAX: usize = 256;
/// The Lua in oauth2-proxy's guide, without its spaces. It passes on the second part of a large cookie.
const COOKIE_LUA: &str = concat!(
    r#"ifngx.var.VARIABLE~=""then"#,
    r#"ngx.header["Set-Cookie"]="COOKIE="..ngx.var.VARIABLE..ngx.var.auth_cookie:match("(;.*)")end"#,
);

#[derive(Default)]
pub(super) struct AuthVariables {
    /// Each variable's header, in lower case and with underscores.
    headers: BTreeMap<String, String>,
    /// Each variable's cookie.
    cookies: BTreeMap<String, String>,
    constants: Definitions,
    /// Whether a variable stands for anything but a header.
    pub(super) has_others: bool,
}

impl AuthVariables {
    /// Takes the definitions out of `directives`. nginx lets them follow their uses.
    pub(super) fn take_from(
        directives: &mut Vec<Directive>,
        sets: &Definitions,
    ) -> Result<Self, String> {
        let (mut variables, mut names) = (Self::default(), BTreeSet::new());
        for directive in directives.extract_if(.., |one| one.words[0] == "auth_request_set") {
            let ([_, variable, value], None) = (&directive.words[..], &directive.block) else {
                return Err(about("must have a variable and a value"));
            };
            let name = name_in(variable.trim_start_matches('$'));
            let is_repeated = !names.insert(name.to_ascii_lowercase());
            match definition(&directive) {
                Some((variable, header)) => drop(variables.headers.insert(variable, header)),
                None => variables
                    .define(variable, value)
                    .map_err(|why| about(&why))?,
            }
            if sets.has(name) || (is_repeated && variables.has_others) {
                return Err(about("its variable is set twice; use two names"));
            }
        }
        Ok(variables)
    }

    /// For after the last [`substitute`](Self::substitute).
    pub(super) fn check_read(&self) -> Result<(), String> {
        self.constants.check_read().map_err(|why| about(&why))
    }

    /// Whether the directive only passes the server's cookies to the client, as the proxy does anyway.
    pub(super) fn passes_cookies(&self, directive: &Directive) -> bool {
        let header = |value: &str| {
            self.headers
                .get(value.strip_prefix('$')?)
                .map(String::as_str)
        };
        match &directive.words[..] {
            [verb, name, value, ..] if verb == "add_header" => {
                name.eq_ignore_ascii_case("set-cookie") && header(value) == Some(SET_COOKIE)
            }
            [verb, code] if verb == ACCESS_LUA => {
                let variable = name_in(code.trim_start_matches("ifngx.var."));
                self.cookies.get(variable).is_some_and(|cookie| {
                    *code
                        == COOKIE_LUA
                            .replace("VARIABLE", variable)
                            .replace("COOKIE", cookie)
                })
            }
            _ => false,
        }
    }

    /// Lets a header for the pod read the request's headers instead of the variables. Returns the names of those, which
    /// the proxy must first copy from the response.
    pub(super) fn substitute(&mut self, directive: &mut Directive) -> Result<Vec<String>, String> {
        let [verb, _, value] = &mut directive.words[..] else {
            return Ok(Vec::new());
        };
        if !matches!(verb.as_str(), "proxy_set_header" | "grpc_set_header") {
            return Ok(Vec::new());
        }
        let expanded = self.constants.expand(value)?;
        let mut parts = expanded.split('$');
        let (mut text, mut copied) = (parts.next().unwrap_or_default().to_owned(), Vec::new());
        for part in parts {
            let variable = name_in(part);
            text.push('$');
            let Some(header) = self.headers.get(variable) else {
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

    /// For a variable that stands for no header.
    fn define(&mut self, variable: &str, value: &str) -> Result<(), String> {
        let name = own_name(variable)?;
        self.has_others = true;
        match value.strip_prefix("$upstream_cookie_") {
            Some(cookie) if name_in(cookie) == cookie && cookie.len() <= COOKIE_BYTES_MAX => {
                self.cookies.insert(name, cookie.to_owned());
            }
            // A directive that reads it is refused for its unknown variable.
            None if value == "$upstream_status" => {}
            None if !value.contains('$') => self.constants.define(name, value.to_owned()),
            Some(_) | None => {
                let forms =
                    "$upstream_http_NAME, $upstream_cookie_NAME, $upstream_status or a fixed text";
                return Err(format!("can only set a variable to {forms}"));
            }
        }
        Ok(())
    }
}

fn about(why: &str) -> String {
    format!("the directive \"auth_request_set\": {why}")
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
