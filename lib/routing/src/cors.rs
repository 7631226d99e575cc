//! Cross-origin requests (the Fetch standard, §3.2).

use fairlead_proto_proxy as proto;
use http::{HeaderMap, HeaderValue, Method, header};

use crate::{
    Request,
    peer::remove_where,
    request::joined,
    unusable::{self, Unusable},
};

/// Which other origins may read a route's responses. It replaces whatever the pod says about that.
pub struct Cors {
    origins: Vec<Origin>,
    methods: List,
    headers: List,
    exposed_headers: List,
    credentials: bool,
    max_age_seconds: u32,
    single_label_wildcards: bool,
}

/// Of a name in the DNS. It bounds what each wildcard reads of a request.
const NAME_BYTES_MAX: usize = 253;

enum Origin {
    Any,
    Exact(String),
    /// The text before the `*`, and after it.
    Wildcard(String, String),
}

enum List {
    Empty,
    Any,
    These(HeaderValue),
}

impl Cors {
    pub(crate) fn new(spec: &proto::Cors) -> Result<Self, Unusable> {
        Ok(Self {
            origins: spec.origins.iter().map(|text| Origin::new(text)).collect(),
            methods: List::new(&spec.methods)?,
            headers: List::new(&spec.headers)?,
            exposed_headers: List::new(&spec.exposed_headers)?,
            credentials: spec.credentials,
            max_age_seconds: spec.max_age_seconds,
            single_label_wildcards: spec.single_label_wildcards,
        })
    }

    /// The headers of the response, if `request` is a preflight. They allow nothing to an unknown origin.
    pub fn preflight(&self, request: &Request<'_>) -> Option<HeaderMap> {
        if request.method != Method::OPTIONS {
            return None;
        }
        let origin = request.headers.get(header::ORIGIN)?;
        let method = request.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?;
        let mut response = HeaderMap::new();
        let vary = "Origin, Access-Control-Request-Method, Access-Control-Request-Headers";
        response.insert(header::VARY, HeaderValue::from_static(vary));
        if !self.allow(origin, &mut response) {
            return Some(response);
        }
        // A browser takes `*` literally if the request has credentials, so the response repeats the question.
        let asked = joined(
            request.headers,
            &header::ACCESS_CONTROL_REQUEST_HEADERS,
            b", ",
        );
        let asked = asked.and_then(|names| HeaderValue::from_bytes(&names).ok());
        if let Some(methods) = self.methods.or(|| Some(method.clone())) {
            response.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        }
        if let Some(names) = self.headers.or(|| asked) {
            response.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
        }
        if let Some(names) = self.exposed_headers.or(|| None) {
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
        }
        if self.max_age_seconds > 0 {
            response.insert(header::ACCESS_CONTROL_MAX_AGE, self.max_age_seconds.into());
        }
        Some(response)
    }

    /// Marks the response to any other request. `origin` is that request's `Origin` header.
    pub fn mark(&self, origin: Option<&HeaderValue>, response: &mut HeaderMap) {
        remove_where(response, |name| name.starts_with("access-control-"));
        let exposed = self.exposed_headers.or(|| {
            if !self.credentials {
                return Some(HeaderValue::from_static("*"));
            }
            let names: Vec<&str> = response.keys().map(|name| name.as_str()).collect();
            names.join(", ").try_into().ok()
        });
        // Also without an origin: a cache must not give this response to a request that has one.
        response.append(header::VARY, HeaderValue::from_static("Origin"));
        if origin.is_some_and(|origin| self.allow(origin, response))
            && let Some(names) = exposed
        {
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
        }
    }

    fn allow(&self, origin: &HeaderValue, response: &mut HeaderMap) -> bool {
        let is_allowed = origin.to_str().is_ok_and(|text| {
            let text = canonical(text);
            self.origins
                .iter()
                .any(|allowed| allowed.covers(&text, self.single_label_wildcards))
        });
        if is_allowed {
            response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        }
        if is_allowed && self.credentials {
            let yes = HeaderValue::from_static("true");
            response.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, yes);
        }
        is_allowed
    }
}

impl Origin {
    fn new(text: &str) -> Self {
        let text = canonical(text);
        match text.split_once('*') {
            Some(("", "")) => Self::Any,
            Some((before, after)) => Self::Wildcard(before.to_owned(), after.to_owned()),
            None => Self::Exact(text),
        }
    }

    fn covers(&self, origin: &str, is_single_label: bool) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(text) => text == origin,
            Self::Wildcard(before, after) => {
                let is_name = |byte: u8| {
                    byte.is_ascii_alphanumeric()
                        || b"-_".contains(&byte)
                        || (byte == b'.' && !is_single_label)
                };
                (origin.strip_prefix(before.as_str()))
                    .and_then(|rest| rest.strip_suffix(after.as_str()))
                    .filter(|labels| (1..=NAME_BYTES_MAX).contains(&labels.len()))
                    .is_some_and(|labels| labels.bytes().all(is_name))
            }
        }
    }
}

impl List {
    fn new(names: &[String]) -> Result<Self, Unusable> {
        Ok(match names {
            [] => Self::Empty,
            _ if names.iter().any(|name| name == "*") => Self::Any,
            _ => Self::These(unusable::header_value(&names.join(", "))?),
        })
    }

    /// The list, or `any` in place of `*`.
    fn or(&self, any: impl FnOnce() -> Option<HeaderValue>) -> Option<HeaderValue> {
        match self {
            Self::Empty => None,
            Self::Any => any(),
            Self::These(names) => Some(names.clone()),
        }
    }
}

/// In lower case, and without the scheme's usual port.
fn canonical(origin: &str) -> String {
    let origin = origin.to_ascii_lowercase();
    let is_https = origin.starts_with("https:");
    match origin.strip_suffix(if is_https { ":443" } else { ":80" }) {
        Some(shorter) => shorter.to_owned(),
        None => origin,
    }
}
