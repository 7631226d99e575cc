//! Where an Ingress sends requests.

use fairlead_proto_proxy::{Upstream, UpstreamTls, item::Value};

use crate::{
    keys,
    part::Part,
    service::{Found, Scheme},
};

#[derive(Clone, Debug)]
pub(super) enum Backend {
    Pods(Found),
    /// Outside the cluster. An IPv6 address has no brackets.
    External {
        host: String,
        port: i32,
    },
    /// It has no endpoints, so requests pass the guards and get 503.
    Missing,
}

/// How the proxy speaks to a backend. The default is HTTP/1.1, unless the Service's port asks for HTTP/2.
#[derive(Clone, Debug, Default)]
pub(super) struct Speech {
    pub(super) http2: bool,
    /// An empty server name stands for the backend's own.
    pub(super) tls: Option<UpstreamTls>,
    /// Whether the Ingress names no protocol, so that a Service's scheme counts.
    pub(super) is_open: bool,
    /// Tells this speech from all others, in upstreams' keys.
    pub(super) name: String,
}

impl Backend {
    /// Adds its upstream, and returns the key.
    pub(super) fn add_to(&self, part: &mut Part, speech: &Speech) -> String {
        let scheme = match self {
            Self::Pods(found) if speech.is_open => found.scheme,
            Self::Pods(_) | Self::External { .. } | Self::Missing => None,
        };
        let tls = |own_name: String| {
            let of_service = (scheme == Some(Scheme::Https)).then(UpstreamTls::default);
            let mut tls = speech.tls.clone().or(of_service)?;
            if tls.server_name.is_empty() {
                tls.server_name = own_name;
            }
            Some(tls)
        };
        match self {
            Self::Pods(found) => {
                let service = &found.port.service;
                let tls = tls(format!("{}.{}.svc", service.name, service.namespace));
                let is_h2c = found.is_h2c() || scheme == Some(Scheme::H2c);
                let upstream = Upstream {
                    http2: speech.http2 || (is_h2c && tls.is_none()),
                    tls,
                    ..found.upstream()
                };
                let is_plain = !upstream.http2 && upstream.tls.is_none();
                let variant = if is_plain { "" } else { speech.name.as_str() };
                let key = keys::upstream(&found.port, variant);
                part.add_upstream(key, upstream, found.port.clone())
            }
            Self::External { host, port } => {
                let external = format!("{}:{port}", bracketed(host));
                let key = format!("upstream/{}/{external}", speech.name);
                let upstream = Upstream {
                    name: external.clone(),
                    external,
                    http2: speech.http2,
                    tls: tls(host.clone()),
                    ..Upstream::default()
                };
                part.add(key, Value::Upstream(upstream))
            }
            Self::Missing => {
                let upstream = Upstream {
                    name: "a missing Service or port".to_owned(),
                    ..Upstream::default()
                };
                part.add("upstream/missing".to_owned(), Value::Upstream(upstream))
            }
        }
    }
}

/// A host as a URL spells it.
pub(super) fn bracketed(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}
