//! Checks whether an aggregated server answers, and reads what it serves.

use std::{collections::HashSet, time::Duration};

use fairlead_api::kinds::api_service::AGGREGATOR_USER;
use fairlead_outbound::{Cause, Destination, Endpoint, Outbound, Port, REMOTE_GROUP, REMOTE_USER};
use fairlead_store::Snapshot;
use http::{HeaderMap, HeaderValue, header};
use serde_json::Value;

use crate::{Remote, Verdict};

/// How long a server may take for one document.
const RESPONSE_WAIT: Duration = Duration::from_secs(5);

/// An aggregated server's discovery data for one version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The `resources` of its `APIResourceList`.
    pub(crate) resources: Vec<Value>,
    /// The path and query of its OpenAPI v3 document.
    pub(crate) openapi: Option<String>,
}

impl Verdict {
    pub(crate) fn passed() -> Self {
        Self {
            is_available: true,
            reason: "Passed".to_owned(),
            message: "all checks passed".to_owned(),
        }
    }

    fn failed(reason: &str, message: String) -> Self {
        Self {
            is_available: false,
            reason: reason.to_owned(),
            message,
        }
    }
}

/// The ready endpoints of the server; at least one.
pub(crate) fn endpoints(
    snapshot: &Snapshot,
    remote: &Remote,
) -> Result<HashSet<Endpoint>, Verdict> {
    let (namespace, name, port) = match &remote.server.destination {
        Destination::Endpoint(endpoint) => return Ok(HashSet::from([endpoint.clone()])),
        Destination::Service {
            namespace,
            name,
            port,
        } => (namespace, name, *port),
    };
    let service = format!("service/{name} in {namespace:?}");
    let ready = Endpoint::of_service(snapshot, namespace, name, Port::Number(port));
    let (reason, message) = match ready.map(Iterator::collect::<HashSet<_>>) {
        Ok(ready) if !ready.is_empty() => return Ok(ready),
        Ok(_) => (
            "MissingEndpoints",
            format!("endpointslices for {service} have no addresses for port {port}"),
        ),
        Err(Cause::NoPort { .. }) => (
            "ServicePortError",
            format!("{service} is not listening on port {port}"),
        ),
        Err(_) => ("ServiceNotFound", format!("{service} is not present")),
    };
    Err(Verdict::failed(reason, message))
}

/// Asks the server for its documents. OpenAPI is optional.
pub(crate) async fn ask(outbound: &Outbound, remote: &Remote) -> Result<Offer, Verdict> {
    let version_path = remote.version_path();
    let discovery = get(outbound, remote, &format!("/{version_path}")).await;
    let discovery = discovery.map_err(|why| {
        let message = format!("failing or missing response: {why}");
        Verdict::failed("FailedDiscoveryCheck", message)
    })?;
    let index = get(outbound, remote, "/openapi/v3")
        .await
        .unwrap_or_default();
    // The server chooses only the query, so it cannot point clients at another path.
    let openapi = index["paths"][&version_path]["serverRelativeURL"]
        .as_str()
        .map(|url| {
            let query = url.find('?').map_or("", |start| &url[start..]);
            format!("/openapi/v3/{version_path}{query}")
        });
    Ok(Offer {
        resources: discovery["resources"]
            .as_array()
            .cloned()
            .unwrap_or_default(),
        openapi,
    })
}

async fn get(outbound: &Outbound, remote: &Remote, path: &str) -> Result<Value, String> {
    let headers = [
        (header::ACCEPT, "application/json"),
        (REMOTE_USER, AGGREGATOR_USER),
        (REMOTE_GROUP, "system:masters"),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    let (target, headers) = (remote.target(path), HeaderMap::from_iter(headers));
    let body = outbound.fetch(&target, &headers, RESPONSE_WAIT).await;
    let body = body.map_err(|error| error.to_string())?;
    serde_json::from_slice(&body).map_err(|error| format!("{} is not JSON: {error}", target.url()))
}
