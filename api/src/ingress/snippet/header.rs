//! The directives that change headers.

use super::directive::quoted;
use crate::ingress::{
    is_token,
    variables::{self, Use},
};

/// They belong to one connection, so the proxy writes them.
const FRAMING: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// What a pod and an authentication server get anyway.
const USUAL: [(&str, &[&str]); 8] = [
    (
        "connection",
        &[
            "",
            "upgrade",
            "keep-alive",
            "$connection_upgrade",
            "$http_connection",
        ],
    ),
    ("upgrade", &["$http_upgrade"]),
    ("content-length", &["", "$content_length"]),
    (
        "x-forwarded-for",
        &["$remote_addr", "$http_x_forwarded_for"],
    ),
    ("x-forwarded-host", &["$host", "$http_host"]),
    ("x-forwarded-port", &["$server_port"]),
    ("x-forwarded-proto", &["$scheme"]),
    ("x-real-ip", &["$remote_addr"]),
];

/// What only an authentication server gets anyway.
const OF_QUESTIONS: [(&str, &[&str]); 6] = [
    ("x-auth-request-redirect", &["$request_uri"]),
    ("x-forwarded-method", &["$request_method"]),
    ("x-forwarded-uri", &["$request_uri"]),
    ("x-original-method", &["$request_method"]),
    ("x-original-uri", &["$request_uri"]),
    (
        "x-original-url",
        &[
            "$scheme://$http_host$request_uri",
            "$scheme://$host$request_uri",
        ],
    ),
];

/// A change of one header.
#[derive(Clone, Debug, PartialEq)]
pub struct HeaderEdit {
    /// In lower case.
    pub name: String,
    /// It may have variables. If it is empty, the edit adds nothing.
    pub value: String,
    /// Whether the header's earlier values go.
    pub replaces: bool,
}

impl HeaderEdit {
    pub(in crate::ingress) fn new(name: &str, value: &str, replaces: bool) -> Result<Self, String> {
        Self::check(name, value)?;
        let (name, value) = (
            name.to_ascii_lowercase(),
            variables::respell(value.trim(), Use::Header)?,
        );
        Ok(Self {
            name,
            value,
            replaces,
        })
    }

    /// # Errors
    /// Why a route cannot give a header this value.
    pub fn check(name: &str, value: &str) -> Result<(), String> {
        if !is_token(name) || name.contains(['*', '$']) || name.starts_with('-') {
            return Err(format!(
                "{} must be a header's name, and no option or pattern",
                quoted(name)
            ));
        }
        let name = name.to_ascii_lowercase();
        if FRAMING.contains(&name.as_str()) {
            return Err(format!(
                "only the proxy sets the header {name}; remove this"
            ));
        }
        if value.contains(char::is_control) {
            return Err("must have a value of one line".to_owned());
        }
        Ok(())
    }

    /// For the pod. `None` if it gets that value anyway.
    pub(in crate::ingress) fn of_request(name: &str, value: &str) -> Result<Option<Self>, String> {
        let is_the_proxys = FRAMING.iter().any(|one| one.eq_ignore_ascii_case(name));
        if is_the_proxys && is_among(&USUAL, name, value) {
            return Ok(None);
        }
        let edit = Self::new(name, value, true)?;
        match (edit.name.as_str(), edit.value.as_str()) {
            ("host", "$host" | "$http_host") => Ok(None),
            ("host", _) => Err("cannot set Host; use the annotation upstream-vhost".to_owned()),
            _ => Ok(Some(edit)),
        }
    }
}

/// Whether an authentication server gets that value anyway.
pub(super) fn is_in_question(name: &str, value: &str) -> bool {
    is_among(&USUAL, name, value) || is_among(&OF_QUESTIONS, name, value)
}

/// Splits an argument of `more_set_headers`.
pub(super) fn split(line: &str) -> (&str, &str) {
    line.split_once(':').unwrap_or((line, ""))
}

fn is_among(table: &[(&str, &[&str])], name: &str, value: &str) -> bool {
    let value = variables::respell(value, Use::Header).unwrap_or_else(|_| value.to_owned());
    let row = table.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
    row.is_some_and(|(_, values)| values.iter().any(|own| own.eq_ignore_ascii_case(&value)))
}
