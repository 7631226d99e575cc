//! Knows which paths belong to aggregated API servers, and lists their groups in discovery.

use std::sync::{Arc, Mutex, PoisonError};

use fairlead_aggregator::{Aggregator, Directory, Remote};
use fairlead_api::{catalog::Catalog, discovery, status::Status};
use fairlead_metrics::{
    Page,
    Type::{Counter, Gauge},
};
use http::header;
use serde_json::Value;

use crate::{
    accept,
    discovery::{AGGREGATED, ASK_AGAIN, Discovery, JSON},
    document::Document,
    request::Request,
    response::Response,
    usage_group,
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
        !self.aggregator.has_group(usage_group::GROUP)
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let all = self.aggregator.health();
        let help = "1 if an aggregated server has not passed its latest check.";
        let mut family = page.family("aggregator_unavailable_apiservice", Gauge, help);
        for one in &all {
            family.sample(&[("name", one.name.as_str())], !one.is_available);
        }
        let help = "The times that it has become unavailable.";
        let mut family = page.family("aggregator_unavailable_apiservice_total", Counter, help);
        for one in &all {
            for (reason, count) in &one.outages {
                family.sample(
                    &[("name", one.name.as_str()), ("reason", reason.as_str())],
                    count,
                );
            }
        }
    }

    /// The discovery document at a path, given by its segments. `own` has this server's groups.
    pub(crate) fn discover(
        &self,
        own: &Discovery,
        catalog: Arc<Catalog>,
        request: &Request,
        path: &[&str],
    ) -> Result<Response, Status> {
        let Some(documents) = self.documents(path, catalog) else {
            return own.respond(request, path);
        };
        let accept = request.header(header::ACCEPT);
        if path == ["apis"] && accept::aggregated_discovery(accept)? {
            return Ok(documents.aggregated.respond(request, ASK_AGAIN));
        }
        accept::media(accept, &[JSON])?;
        let document = match path {
            ["apis"] => return Ok(documents.groups.respond(request, ASK_AGAIN)),
            ["apis", name] => {
                let mut groups = documents.list["groups"].as_array().into_iter().flatten();
                let group = groups.find(|group| group["name"] == *name);
                let mut group = group.cloned().ok_or_else(Status::unknown_path)?;
                group["kind"] = "APIGroup".into();
                group["apiVersion"] = "v1".into();
                group
            }
            _ => {
                let mut index = own.openapi_index();
                documents.directory.add_to_openapi(&mut index);
                index
            }
        };
        Ok(Document::json(JSON, &document).respond(request, ASK_AGAIN))
    }

    /// `None` if the document at this path does not list groups.
    fn documents(&self, path: &[&str], catalog: Arc<Catalog>) -> Option<Arc<Documents>> {
        if !matches!(path, ["apis"] | ["apis", _] | ["openapi", "v3"]) {
            return None;
        }
        let mut directory = self.aggregator.directory();
        if self.leaves_usage() {
            for version in usage_group::VERSIONS {
                directory.add_computed(usage_group::GROUP, version, usage_group::resources());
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
