//! The kinds that a request sees. A client that has seen a definition established on one member must find its kind
//! on every other member.

use std::{sync::Arc, time::Duration};

use fairlead_api::{catalog::Catalog, status::Status};
use fairlead_registry::step_aside_if;
use http::Method;
use tokio::time::timeout;

use crate::{
    api::Api,
    request::{ObjectPath, Request},
    response::Response,
};

/// How long discovery waits for the leader before it answers with the kinds that this member knows.
const LEADER_WAIT: Duration = Duration::from_secs(1);

/// The catalog for a request on objects. A write to a custom kind sees its newest schema.
pub(crate) async fn for_objects(
    api: &Api,
    request: &Request,
    path: ObjectPath<'_>,
) -> Result<Arc<Catalog>, Status> {
    let catalog = api.registry.catalog();
    let found = path.resource(&catalog);
    // The group of a custom kind has a dot.
    if found.map_or(!path.group.contains('.'), |resource| {
        resource.custom().is_none()
    }) {
        return Ok(catalog);
    }
    if found.is_none() || request.method != Method::GET {
        api.latest().await?;
    }
    api.registry.catch_up(&api.store);
    Ok(api.registry.catalog())
}

/// Answers with the document at a path, given by its segments.
pub(crate) async fn document(
    api: &Api,
    request: &Request,
    path: &[&str],
) -> Result<Response, Status> {
    let mut is_current = true;
    if let ["apis" | "openapi", ..] = path {
        is_current = matches!(timeout(LEADER_WAIT, api.latest()).await, Ok(Ok(_)));
        api.registry.catch_up(&api.store);
    }
    // After a change of the kinds, the next request renders the document. With many custom kinds, OpenAPI takes seconds.
    let is_openapi = path.first() == Some(&"openapi");
    let _turn = match is_openapi {
        true => Some(api.discovery.turn_to_render().await),
        false => None,
    };
    let response = step_aside_if(is_openapi, || {
        api.aggregation
            .discover(&api.discovery, api.registry.catalog(), request, path)
    });
    response.map_err(|status| match status.code {
        404 if !is_current => {
            Status::unavailable("cannot tell whether this group exists: no leader responds")
        }
        _ => status,
    })
}
