//! Finds the port of a Service that a route names.

use std::fmt;

use fairlead_api::ingress::SERVERS_SCHEME;
use fairlead_objects::{Cache, ObjectName, annotation};
use fairlead_proto_proxy::Upstream;
use k8s_openapi::api::core::v1::Service;

use crate::ServicePort;

/// The most ports that an error suggests.
const PORTS_SHOWN: usize = 3;

/// How a route names a port.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted<'a> {
    Number(i32),
    Name(&'a str),
}

/// A port that exists.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Found {
    pub(crate) port: ServicePort,
    pub(crate) number: i32,
    /// Its `appProtocol`, or empty.
    pub(crate) app_protocol: String,
    /// The protocol that its Service names for Traefik.
    pub(crate) scheme: Option<Scheme>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scheme {
    Http,
    Https,
    H2c,
}

impl Scheme {
    pub(crate) fn of(service: &Service) -> Option<Self> {
        match annotation(service, SERVERS_SCHEME)?.trim() {
            "http" => Some(Self::Http),
            "https" => Some(Self::Https),
            "h2c" => Some(Self::H2c),
            _ => None,
        }
    }
}

impl fmt::Display for Wanted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Name(name) => write!(f, "{name:?}"),
        }
    }
}

impl Found {
    /// Whether its `appProtocol` asks for HTTP/2 without TLS.
    pub(crate) fn is_h2c(&self) -> bool {
        self.app_protocol == "kubernetes.io/h2c"
    }

    /// The upstream for plain HTTP/1.1.
    pub(crate) fn upstream(&self) -> Upstream {
        Upstream {
            name: format!("{}:{}", self.port.service, self.number),
            ..Upstream::default()
        }
    }
}

/// Finds a port with the protocol "TCP" or "UDP". The error says what is missing. An ExternalName Service is an error
/// too, because it has no endpoints.
pub(crate) fn find(
    cache: &Cache,
    service: &ObjectName,
    wanted: Wanted<'_>,
    protocol: &str,
) -> Result<Found, String> {
    let spec = cache
        .services
        .get(service)
        .and_then(|service| service.spec.as_ref())
        .ok_or_else(|| format!("Service {service} does not exist"))?;
    if spec.type_.as_deref() == Some("ExternalName") {
        return Err(format!("Service {service} is of type ExternalName"));
    }
    let ports = spec.ports.iter().flatten();
    let ports = ports.filter(|port| port.protocol.as_deref().unwrap_or("TCP") == protocol);
    let found = ports.clone().find(|port| match wanted {
        Wanted::Number(number) => port.port == number,
        Wanted::Name(name) => port.name.as_deref() == Some(name),
    });
    let Some(found) = found else {
        let missing = format!("Service {service} has no {protocol} port {wanted}");
        let shown = ports.take(PORTS_SHOWN).map(|port| port.port.to_string());
        let shown = Vec::from_iter(shown).join(" or ");
        if shown.is_empty() {
            return Err(missing);
        }
        return Err(format!("{missing}; use one of its ports, such as {shown}"));
    };
    Ok(Found {
        scheme: cache.services.get(service).and_then(|one| Scheme::of(one)),
        port: ServicePort {
            service: service.clone(),
            port_name: found.name.clone().unwrap_or_default(),
        },
        number: found.port,
        app_protocol: found.app_protocol.clone().unwrap_or_default(),
    })
}
