//! `pods/proxy`, `services/proxy` and `nodes/proxy`.

mod confinement;
pub(crate) mod html;
mod links;
mod node;

use std::net::{IpAddr, SocketAddr};

use fairlead_access::User;
use fairlead_api::{
    resource::{Proxied, Resource},
    status::Status,
    tenancy::TrustLevel,
};
use fairlead_outbound::{Cause, Destination, Endpoint, PodPort, Port, Target, Tls, Trust};
use fairlead_registry::{SnapshotState, Subject};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use hyper::body::Incoming;
use serde_json::Value;

use self::links::Links;
use crate::{
    admission,
    api::Api,
    budget::Payer,
    forwarding, pod,
    query::Query,
    request::ObjectPath,
    response::{self, Response},
};

/// The name in a proxy's path: `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
#[derive(Debug, PartialEq, Eq)]
struct Address<'a> {
    is_https: bool,
    name: &'a str,
    /// May be empty.
    port: &'a str,
}

/// Passes a request on to the object that `path` names.
pub(crate) async fn proxy(
    api: &Api,
    user: &User,
    request: Request<Incoming>,
    resource: &Resource,
    path: ObjectPath<'_>,
    proxied: Proxied,
) -> Result<Response, Status> {
    let uri = request.uri().clone();
    let (prefix, rest) = split(uri.path(), &path)
        .filter(|_| resource.is_namespaced() == path.namespace.is_some())
        .ok_or_else(Status::unknown_path)?;
    if matches!(*request.method(), Method::CONNECT | Method::TRACE) {
        return Err(Status::method_not_allowed());
    }
    let given = path.name.unwrap_or_default();
    let address = Address::parse(given).ok_or_else(|| {
        Status::bad_request(format!("invalid {} request {given:?}", resource.singular))
    })?;
    let subject = Subject {
        resource,
        namespace: path.namespace,
        name: address.name,
    };
    let is_below = !rest.is_empty();
    let rest = &*admission::proxy(api, user, subject, rest).await?;
    let port = match proxied {
        Proxied::Pod => of_pod(&pod::read(api, &subject).await?, &address)?,
        Proxied::Service => of_service(api, &subject, &address, given).await?,
        Proxied::Node => {
            let query = Query::parse(uri.query());
            return node::respond(api, &subject, request.method(), rest, &query).await;
        }
    };
    let query = uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if rest.is_empty() && is_read && !forwarding::is_upgrade(request.headers()) {
        // Without the slash, a browser would resolve relative links outside of the proxy.
        let mut response = response::text(StatusCode::MOVED_PERMANENTLY, "");
        let location = text(&format!("{prefix}/{query}"))?;
        response.headers_mut().insert(header::LOCATION, location);
        return Ok(response);
    }
    let rest = if rest.is_empty() { "/" } else { rest };
    let trust_level = TrustLevel::of(&SnapshotState(&api.store.snapshot()), &port.namespace);
    // HTTP/2 has the host in the request's target.
    let host = request
        .headers()
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let host = host.or(uri.authority().map(|authority| authority.as_str()));
    let links = Links {
        prefix: prefix.to_owned(),
        host: host.map_or_else(|| port.address.to_string(), str::to_owned),
        backend: port.address.to_string(),
    };
    let mut added = HeaderMap::new();
    added.insert(header::HOST, text(&links.host)?);
    added.insert("x-forwarded-uri", text(&format!("{prefix}{rest}"))?);
    let target = Target {
        // Nobody vouches for a pod's certificate. The agent's connection identifies the pod.
        tls: address
            .is_https
            .then(|| Tls::new(port.address.ip().to_string(), Trust::Anyone)),
        destination: Destination::Endpoint(Endpoint::Pod(port)),
        path: format!("{rest}{query}"),
    };
    let response = forwarding::send(api, &target, request, added).await?;
    let response = (links.clone())
        .rewrite(response, &api.buffers, Payer::of(user))
        .await?;
    Ok(match trust_level {
        TrustLevel::Tenant => confinement::confine(response, &links, is_below),
        TrustLevel::Separated | TrustLevel::Trusted => response,
    })
}

impl<'a> Address<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, name, port) = match text.split(':').collect::<Vec<_>>()[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => return None,
        };
        (matches!(scheme, "" | "http" | "https") && !name.is_empty()).then_some(Self {
            is_https: scheme == "https",
            name,
            port,
        })
    }
}

/// Splits a path behind `/proxy`, and leaves both parts percent-encoded as they came.
fn split<'a>(encoded: &'a str, path: &ObjectPath<'_>) -> Option<(&'a str, &'a str)> {
    let segments = if path.namespace.is_some() { 7 } else { 5 };
    let end = encoded.match_indices('/').nth(segments);
    let (prefix, rest) = encoded.split_at(end.map_or(encoded.len(), |(end, _)| end));
    (prefix.ends_with("/proxy") && !prefix.contains("//")).then_some((prefix, rest))
}

fn of_pod(pod: &Value, address: &Address<'_>) -> Result<PodPort, Status> {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let mut declared =
        containers.flat_map(|container| container["ports"].as_array().into_iter().flatten());
    let number = |port: &Value| port["containerPort"].as_u64()?.try_into().ok();
    let port = match (address.port, address.port.parse()) {
        ("", _) => declared
            .next()
            .and_then(number)
            .or(Some(if address.is_https { 443 } else { 80 })),
        (_, Ok(port)) => Some(port).filter(|port| *port != 0),
        (name, Err(_)) => declared.find(|port| port["name"] == name).and_then(number),
    };
    let port = port.ok_or_else(|| {
        Status::bad_request(format!(
            "pod {} has no port {:?}",
            address.name, address.port
        ))
    })?;
    pod::node(pod)?;
    let ip = pod["status"]["podIP"]
        .as_str()
        .and_then(|ip| ip.parse().ok());
    ip.filter(|ip| is_allowed(*ip))
        .and_then(|ip| PodPort::of(pod, SocketAddr::new(ip, port)))
        .ok_or_else(|| Status::bad_request("address not allowed"))
}

async fn of_service(
    api: &Api,
    subject: &Subject<'_>,
    address: &Address<'_>,
    given: &str,
) -> Result<PodPort, Status> {
    let namespace = subject.namespace.unwrap_or_default();
    let port = address
        .port
        .parse()
        .map_or(Port::Name(address.port), Port::Number);
    let ready = Endpoint::of_service(&api.latest().await?, namespace, subject.name, port);
    let mut ready = ready.map_err(|cause| match cause {
        Cause::NoService(_) => subject.not_found(),
        other => Status::unavailable(other.to_string()),
    })?;
    // Otherwise a user who may write a namespace's endpoints could reach any pod or host.
    let own = ready.find_map(|endpoint| match endpoint {
        Endpoint::Pod(port) if port.namespace == namespace && is_allowed(port.address.ip()) => {
            Some(port)
        }
        Endpoint::Pod(_) | Endpoint::Direct { .. } => None,
    });
    own.ok_or_else(|| Status::unavailable(Cause::NoEndpoints(given.to_owned()).to_string()))
}

/// Whether an address is global unicast. A pod's status could name its node's loopback otherwise.
fn is_allowed(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_local = match ip {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !(is_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

fn text(text: &str) -> Result<HeaderValue, Status> {
    HeaderValue::try_from(text)
        .map_err(|_| Status::bad_request(format!("{text:?} cannot be in a header")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn name_selects_the_port_of_a_pod() {
        let ports = json!([{"containerPort": 81}, {"containerPort": 82, "name": "web"}]);
        for (given, ports, ip, expected) in [
            ("p", &ports, "10.0.0.1", "10.0.0.1:81"),
            ("p:9", &ports, "fd00::1", "[fd00::1]:9"),
            ("http:p:web", &ports, "10.0.0.1", "10.0.0.1:82"),
            ("p", &Value::Null, "10.0.0.1", "10.0.0.1:80"),
            ("https:p:", &Value::Null, "10.0.0.1", "10.0.0.1:443"),
            ("p:65536", &ports, "10.0.0.1", "pod p has no port \"65536\""),
            ("p", &ports, "", "address not allowed"),
            ("p", &ports, "::ffff:127.0.0.1", "address not allowed"),
        ] {
            let pod = json!({
                "metadata": {"namespace": "n", "uid": "u"},
                "spec": {"nodeName": "a", "containers": [{}, {"ports": ports}]},
                "status": {"podIP": ip},
            });
            let found = of_pod(&pod, &Address::parse(given).unwrap());
            let found = found.map_or_else(|status| status.message, |port| port.address.to_string());
            assert_eq!(found, expected, "{given}");
        }
        for malformed in ["ftp:p:21", ":80", "a:b:c:d"] {
            assert_eq!(Address::parse(malformed), None);
        }
    }
}
