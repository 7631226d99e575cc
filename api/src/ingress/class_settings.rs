//! What an IngressClass sets for all its Ingresses. Each of its annotations has lines of the form `name: value`.

use std::collections::BTreeMap;

use super::{HeaderEdit, Key, syntax::Parsed};
use crate::names;

/// The annotation of an IngressClass with defaults for its Ingresses' annotations.
pub const DEFAULTS: &str = "fairlead.io/defaults";
/// The annotation of an IngressClass with headers for the pods.
pub const REQUEST_HEADERS: &str = "fairlead.io/request-headers";
/// The annotation of an IngressClass with headers for the clients.
pub const RESPONSE_HEADERS: &str = "fairlead.io/response-headers";

/// Every route of the class repeats them.
const BYTES_MAX: usize = 16 << 10;
const LINES_MAX: usize = 32;

/// The annotations that can have a default. None of them claims a host, or names an object of the Ingress's namespace.
const INHERITED: [Key; 18] = [
    Key::Allowlist,
    Key::Whitelist,
    Key::Denylist,
    Key::SslRedirect,
    Key::ForceSslRedirect,
    Key::BodySize,
    Key::RequestBuffering,
    Key::ConnectTimeout,
    Key::ReadTimeout,
    Key::SendTimeout,
    Key::NextUpstream,
    Key::NextUpstreamTries,
    Key::NextUpstreamTimeout,
    Key::HashBy,
    Key::RedirectFrom,
    Key::RedirectTo,
    Key::CustomErrors,
    Key::SparesPodsErrors,
];

/// The settings of one class.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassSettings {
    /// For the pods.
    pub request_headers: Vec<HeaderEdit>,
    /// For the clients, without `Strict-Transport-Security`.
    pub response_headers: Vec<HeaderEdit>,
    /// It replaces that of the profile. If it is empty, the proxy sends none of its own.
    pub strict_transport_security: Option<String>,
    /// The namespace and the name of the Service with the error pages.
    pub default_backend: Option<(String, String)>,
    pub(super) defaults: BTreeMap<Key, Parsed>,
}

impl ClassSettings {
    /// Reads the annotations of a class, which `annotation` looks up.
    ///
    /// # Errors
    /// The name of an invalid annotation, and the rule that it breaks.
    pub fn read<'a>(
        annotation: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Self, (&'static str, String)> {
        let mut settings = Self::default();
        for of in [DEFAULTS, REQUEST_HEADERS, RESPONSE_HEADERS] {
            let text = annotation(of).unwrap_or_default();
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            if text.len() > BYTES_MAX || lines.clone().count() > LINES_MAX {
                return Err((of, format!("may have {LINES_MAX} lines and 16 KiB")));
            }
            for line in lines {
                let Some((name, value)) = line.split_once(':') else {
                    return Err((of, format!("{line:.40} must have the form NAME: VALUE")));
                };
                let taken = settings.take(of, name.trim(), value.trim());
                taken.map_err(|why| (of, format!("{name:.40}: {why}")))?;
            }
        }
        Ok(settings)
    }

    /// Whether the annotation of this name, without its prefix, can have a default.
    pub fn has_default_for(name: &str) -> bool {
        INHERITED.iter().any(|key| key.name() == name)
    }

    fn take(&mut self, of: &str, name: &str, value: &str) -> Result<(), String> {
        match of {
            DEFAULTS => return self.take_default(name, value),
            REQUEST_HEADERS if name.eq_ignore_ascii_case("host") => {
                return Err("a class cannot change it; use upstream-vhost".to_owned());
            }
            REQUEST_HEADERS => {
                self.request_headers
                    .extend(HeaderEdit::of_request(name, value)?);
            }
            _ if name.eq_ignore_ascii_case("strict-transport-security") => {
                HeaderEdit::check(name, value)?;
                self.strict_transport_security = Some(value.to_owned());
            }
            _ => {
                let edit = HeaderEdit::new(name, value, true)?;
                self.response_headers
                    .retain(|earlier| earlier.name != edit.name);
                self.response_headers.push(edit);
            }
        }
        Ok(())
    }

    fn take_default(&mut self, name: &str, value: &str) -> Result<(), String> {
        if name == Key::DefaultBackend.name() {
            let (namespace, name) = value.split_once('/').unwrap_or_default();
            if [namespace, name]
                .into_iter()
                .any(|part| names::dns_1123_label(part).is_some())
            {
                return Err("must name a Service as NAMESPACE/NAME".to_owned());
            }
            self.default_backend = Some((namespace.to_owned(), name.to_owned()));
            return Ok(());
        }
        let key = match INHERITED.into_iter().find(|key| key.name() == name) {
            Some(Key::Whitelist) => Key::Allowlist,
            Some(key) => key,
            None => {
                let known = INHERITED.map(Key::name).join(", ");
                return Err(format!("can have no default; use default-backend, {known}"));
            }
        };
        if value.is_empty() {
            return Err("needs a value".to_owned());
        }
        match self
            .defaults
            .insert(key, key.entry().syntax.parse(value, "")?)
        {
            Some(_) => Err("is set twice; remove one line".to_owned()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_line_is_named() {
        for (of, text, expected) in [
            (DEFAULTS, "proxy-body-size 8m", "NAME: VALUE"),
            (
                DEFAULTS,
                "proxy-body-size: big",
                "proxy-body-size: must be a size",
            ),
            (
                DEFAULTS,
                "auth-url: http://a",
                "auth-url: can have no default",
            ),
            (DEFAULTS, "allowlist-source-range:", "needs a value"),
            (
                DEFAULTS,
                "allowlist-source-range: ::1\nwhitelist-source-range: ::2",
                "twice",
            ),
            (DEFAULTS, "default-backend: pages", "NAMESPACE/NAME"),
            (DEFAULTS, "custom-http-errors: 404,200", "from 300 to 599"),
            (
                DEFAULTS,
                "upstream-hash-by: $ssl_session_id",
                "$ssl_session_id",
            ),
            (
                DEFAULTS,
                "proxy-redirect-from: ~^http:",
                "no regular expression",
            ),
            (REQUEST_HEADERS, "Host: a", "upstream-vhost"),
            (RESPONSE_HEADERS, "X-A: $msec", "$msec"),
        ] {
            let (field, why) =
                ClassSettings::read(|name| (name == of).then_some(text)).unwrap_err();
            assert!(field == of && why.contains(expected), "{text}: {why}");
        }
    }
}
