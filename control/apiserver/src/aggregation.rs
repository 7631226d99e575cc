//! Proxies requests to aggregated API servers, and lists their groups in discovery.

use std::sync::{Arc, Mutex, PoisonError};

use fairlead_access::User;
use fairlead_aggregator::{Aggregator, Directory, Remote};
use fairlead_api::{catalog::Catalog, discovery, status::Status};
use http::{StatusCode, header};
use hyper::body::Incoming;
use serde_json::Value;

use crate::{
    accept,
    api::Api,
    discovery::{AGGREGATED, ASK_AGAIN, JSON},
    document::Document,
    forwarding,
    handlers::usage,
    request::Request,
    response::{self, Response},
};

/// The aggregated APIs.
pub(crate) struct Aggregation {
    aggregator: Arc<Aggregator>,
    documents: Mutex<Option<Arc<Documents>>>,
}

/// The documents that list both this server's groups and the aggregated ones.
struct Documents {
    catalog: Arc<Catalog>,
    directory: Directory,
    list: Value,
    groups: Document,
    aggregated: Document,
}

impl Aggregation {
    pub(crate) fn new(aggregator: Arc<Aggregator>) -> Self {
        Self {
            aggregator,
            documents: Mutex::default(),
        }
    }

    /// The server that a path belongs to; `None` for this one.
    pub(crate) fn remote(&self, path: &str) -> Option<Arc<Remote>> {
        let path = path.strip_prefix("/openapi/v3").unwrap_or(path);
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        segments.next().filter(|root| *root == "apis")?;
        self.aggregator.remote(segments.next()?, segments.next()?)
    }

    /// Whether this server answers for `metrics.k8s.io`. It does unless an APIService takes the group over.
    pub(crate) fn leaves_usage(&self) -> bool {
        !self.aggregator.has_group(usage::GROUP)
    }

    /// `None` if the document at this path does not list groups.
    fn documents(&self, path: &[&str], catalog: Arc<Catalog>) -> Option<Arc<Documents>> {
        if !matches!(path, ["apis"] | ["apis", _] | ["openapi", "v3"]) {
            return None;
        }
        let mut directory = self.aggregator.directory();
        if self.leaves_usage() {
            for version in usage::VERSIONS {
                directory.add_computed(usage::GROUP, version, usage::resources());
            }
        }
        let mut cached = self
            .documents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|known| {
            !Arc::ptr_eq(&known.catalog, &catalog) || known.directory != directory
        });
        let documents = cached.get_or_insert_with(|| {
            let mut list = discovery::apis(&catalog);
            let mut aggregated = discovery::aggregated(&catalog, false);
            directory.add_to_groups(&mut list);
            directory.add_to_aggregated(&mut aggregated);
            Arc::new(Documents {
                groups: Document::json(JSON, &list),
                aggregated: Document::json(AGGREGATED, &aggregated),
                list,
                catalog,
                directory,
            })
        });
        Some(Arc::clone(documents))
    }
}

/// The discovery document at a path, given by its segments.
pub(crate) fn discover(api: &Api, request: &Request, path: &[&str]) -> Result<Response, Status> {
    let Some(documents) = api.aggregation.documents(path, api.registry.catalog()) else {
        return api.discovery.answer(request, path);
    };
    let accept = request.header(header::ACCEPT);
    if path == ["apis"] && accept::aggregated_discovery(accept)? {
        return Ok(documents.aggregated.answer(request, ASK_AGAIN));
    }
    accept::media(accept, &[JSON])?;
    let document = match path {
        ["apis"] => return Ok(documents.groups.answer(request, ASK_AGAIN)),
        ["apis", name] => {
            let mut groups = documents.list["groups"].as_array().into_iter().flatten();
            let group = groups.find(|group| group["name"] == *name);
            let mut group = group.cloned().ok_or_else(Status::unknown_path)?;
            group["kind"] = "APIGroup".into();
            group["apiVersion"] = "v1".into();
            group
        }
        _ => {
            let mut index = api.discovery.openapi_index();
            documents.directory.add_to_openapi(&mut index);
            index
        }
    };
    Ok(Document::json(JSON, &document).answer(request, ASK_AGAIN))
}

/// Sends a request to its aggregated server in the name of `user`. `path` is the decoded path.
pub(crate) async fn forward(
    api: &Api,
    remote: &Remote,
    user: &User,
    path: &str,
    request: http::Request<Incoming>,
) -> Result<Response, Status> {
    // The server would read these as verbs, although they were authorised as resources or as a list.
    let query = crate::query::Query::parse(request.uri().query());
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
    let answer = forwarding::send(api, &target, request, forwarding::identity(user)?).await?;
    let location = answer.headers().get(header::LOCATION);
    // A client would follow a redirect with its credentials. OpenAPI redirects from an old hash.
    let leaves =
        location.is_some_and(|to| !to.as_bytes().starts_with(format!("{path}?").as_bytes()));
    if answer.status().is_redirection() && leaves {
        let message = "the backend attempted to redirect this request, which is not permitted";
        return Ok(response::text(StatusCode::BAD_GATEWAY, message));
    }
    Ok(answer)
}
