//! The Middlewares that are honoured. An unknown field may guard something, so it is an error.

use std::collections::BTreeMap;

use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};

#[derive(Deserialize)]
#[serde(
    rename_all = "camelCase",
    rename_all_fields = "camelCase",
    deny_unknown_fields
)]
pub(super) enum Spec {
    AddPrefix {
        prefix: String,
    },
    BasicAuth(BasicAuth),
    Buffering {
        #[serde(default)]
        max_request_body_bytes: u64,
        #[serde(default, rename = "memRequestBodyBytes")]
        _request_memory: IgnoredAny,
        #[serde(default, rename = "memResponseBodyBytes")]
        _response_memory: IgnoredAny,
    },
    Chain {
        middlewares: Vec<Link>,
    },
    Compress {},
    Errors(Errors),
    ForwardAuth(ForwardAuth),
    Headers(Map<String, Value>),
    #[serde(alias = "ipWhiteList")]
    IpAllowList {
        source_range: Vec<String>,
    },
    RateLimit(RateLimit),
    RedirectRegex {
        regex: String,
        replacement: String,
        #[serde(default)]
        permanent: bool,
    },
    RedirectScheme {
        scheme: String,
        #[serde(default)]
        port: String,
        #[serde(default, rename = "permanent")]
        _permanent: bool,
    },
    ReplacePath {
        path: String,
    },
    ReplacePathRegex {
        regex: String,
        replacement: String,
    },
    StripPrefix {
        prefixes: Vec<String>,
        #[serde(default, rename = "forceSlash")]
        force_slash: bool,
    },
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct BasicAuth {
    pub(super) secret: String,
    pub(super) realm: Option<String>,
    pub(super) remove_header: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ForwardAuth {
    pub(super) address: String,
    pub(super) auth_request_headers: Vec<String>,
    pub(super) auth_response_headers: Vec<String>,
    pub(super) tls: Tls,
    /// The ProxySettings decide whose headers are believed.
    #[serde(rename = "trustForwardHeader")]
    _trusts: bool,
    /// The proxy streams that body.
    #[serde(rename = "maxResponseBodySize")]
    _body_bytes_max: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Errors {
    /// Each is a status or a range.
    pub(super) status: Vec<String>,
    pub(super) status_rewrites: BTreeMap<String, u32>,
    pub(super) service: Value,
    pub(super) query: String,
}

/// How an authentication server's certificate is checked.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Tls {
    pub(super) insecure_skip_verify: bool,
    pub(super) ca_secret: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RateLimit {
    pub(super) average: u32,
    pub(super) burst: u32,
    /// A duration, or seconds.
    pub(super) period: Value,
}

/// One Middleware of a chain.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Link {
    pub(super) name: String,
    pub(super) namespace: Option<String>,
}

impl Spec {
    /// Reads a stored object.
    pub(super) fn of(json: &[u8]) -> Result<Self, String> {
        let object: Value = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let kinds = Vec::from_iter(object["spec"].as_object().into_iter().flat_map(Map::keys));
        let [kind] = kinds[..] else {
            return Err("spec must have exactly one field".to_owned());
        };
        if kind == "plugin" {
            return Err("spec.plugin is not honoured, because the proxy runs no plugins; replace or remove it".to_owned());
        }
        Self::deserialize(&object["spec"])
            .map_err(|why| format!("spec.{kind} is not honoured: {why}"))
    }
}
