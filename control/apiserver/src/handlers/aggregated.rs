//! Proxies requests to aggregated API servers.

use fairlead_access::User;
use fairlead_aggregator::Remote;
use fairlead_api::status::Status;
use http::{StatusCode, header};
use hyper::body::Incoming;

use crate::{
    api::Api,
    forwarding,
    query::Query,
    response::{self, Response},
};

/// Sends a request to its aggregated server in the name of `user`. `path` is the decoded path.
pub(crate) async fn forward(
    api: &Api,
    remote: &Remote,
    user: &User,
    path: &str,
    request: http::Request<Incoming>,
) -> Result<Response, Status> {
    // The server would read these as verbs, although they were authorised as resources or as a list.
    let query = Query::parse(request.uri().query());
    let first = path.split('/').filter(|segment| !segment.is_empty()).nth(3);
    if matches!(first, Some("watch" | "proxy")) || matches!(query.get("watch"), Some("f" | "F")) {
        return Err(Status::bad_request(
            "a watch is asked for by watch=true or watch=false, and a proxy by its subresource",
        ));
    }
    // The server might resolve them, and serve another resource than the one that was authorised.
    if path.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(Status::bad_request(
            "a path may not have the segments . and ..",
        ));
    }
    let verdict = remote.verdict.as_ref();
    if !verdict.is_some_and(|verdict| verdict.is_available) {
        let why = verdict.map_or("it has not been checked yet", |verdict| &verdict.message);
        let name = &remote.name;
        return Err(Status::unavailable(format!(
            "APIService {name} is not available: {why}"
        )));
    }
    let target = request.uri().path_and_query();
    let target = remote.target(target.map_or("/", |target| target.as_str()));
    let response = forwarding::send(api, &target, request, forwarding::identity(user)?).await?;
    let location = response.headers().get(header::LOCATION);
    // A client would follow a redirect with its credentials. OpenAPI redirects from an old hash.
    let leaves =
        location.is_some_and(|to| !to.as_bytes().starts_with(format!("{path}?").as_bytes()));
    if response.status().is_redirection() && leaves {
        let message = "the backend attempted to redirect this request, which is not permitted";
        return Ok(response::text(StatusCode::BAD_GATEWAY, message));
    }
    Ok(response)
}
