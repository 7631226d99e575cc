//! Serves discovery: the API's versions, groups, resources and schemas.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use fairlead_api::{catalog::Catalog, discovery, openapi, status::Status};
use fairlead_registry::Registry;
use http::{
    StatusCode,
    header::{ACCEPT, HOST},
};
use serde_json::{Value, json};

use crate::{
    accept,
    document::Document,
    request::Request,
    response::{self, Response},
};

pub(crate) const JSON: &str = "application/json";
/// The content type of an aggregated document. Clients that do not get it fall back to the older discovery.
pub(crate) const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
/// The forms of OpenAPI v2: gnostic's protobuf under both names clients use for it.
const OPENAPI_V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const OPENAPI_V2_PROTOBUF_OLD: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

/// The client must revalidate its copy, and gets 304 if it is current.
pub(crate) const ASK_AGAIN: &str = "no-cache, private";
/// The URL contains the hash of the content.
const FOR_EVER: &str = "public, immutable, max-age=31536000";

/// Serves the documents, and renders them again on the first request after the kinds have changed.
pub(crate) struct Discovery {
    version: String,
    registry: Registry,
    documents: Mutex<Arc<Documents>>,
    /// Held while OpenAPI is rendered, so that all clients together use one core.
    rendering: tokio::sync::Mutex<()>,
}

impl Discovery {
    pub(crate) fn new(version: String, registry: Registry) -> Self {
        let documents = Mutex::new(Arc::new(Documents::new(&version, registry.catalog())));
        Self {
            version,
            registry,
            documents,
            rendering: tokio::sync::Mutex::default(),
        }
    }

    /// What `/version` answers.
    pub(crate) fn version_info(&self) -> Value {
        version_info(&self.version)
    }

    /// Waits until no other request renders OpenAPI. The caller must hold the guard while it asks for such a document.
    pub(crate) async fn turn_to_render(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.rendering.lock().await
    }

    /// The document at a path, given by its segments.
    pub(crate) fn respond(&self, request: &Request, path: &[&str]) -> Result<Response, Status> {
        self.current().respond(request, path)
    }

    /// The content of `/openapi/v3`.
    pub(crate) fn openapi_index(&self) -> Value {
        let documents = self.current();
        openapi::index(&documents.catalog, &documents.v3().hash)
    }

    fn current(&self) -> Arc<Documents> {
        let mut documents = self
            .documents
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let catalog = self.registry.catalog();
        if !Arc::ptr_eq(&documents.catalog, &catalog) {
            *documents = Arc::new(Documents::new(&self.version, catalog));
        }
        Arc::clone(&documents)
    }
}

/// The rendered documents of one catalog.
struct Documents {
    catalog: Arc<Catalog>,
    version: Document,
    core: Document,
    groups_aggregated: Document,
    groups: Document,
    /// By `apps`.
    group: BTreeMap<String, Document>,
    /// By path: `apis/apps/v1`.
    resources: BTreeMap<String, Document>,
    server_version: String,
    // The schemas of custom kinds can weigh megabytes, so each form is rendered when a client asks for it.
    openapi_v3: OnceLock<OpenApiV3>,
    openapi_v2: OnceLock<Document>,
    openapi_v2_protobuf: OnceLock<Document>,
}

struct OpenApiV3 {
    index: Document,
    /// By path below `/openapi/v3/`.
    documents: BTreeMap<String, Document>,
    /// The hash that the index puts into their URLs, so that a changed document gets a new URL.
    hash: String,
}

impl OpenApiV3 {
    fn new(catalog: &Catalog) -> Self {
        let render = |(group, version)| {
            let document = openapi::document(catalog, group, version)?;
            Some((
                openapi::group_version_path(group, version),
                Document::json(JSON, &document),
            ))
        };
        let documents: BTreeMap<_, _> = catalog
            .group_versions()
            .into_iter()
            .filter_map(render)
            .collect();
        let hash = Document::digest(documents.values());
        Self {
            index: Document::json(JSON, &openapi::index(catalog, &hash)),
            documents,
            hash,
        }
    }
}

impl Documents {
    fn new(version: &str, catalog: Arc<Catalog>) -> Self {
        let json = |value: &Value| Document::json(JSON, value);
        let mut resources = BTreeMap::new();
        for (group, version) in catalog.group_versions() {
            let served = "the catalog lists only versions that it serves";
            let path = openapi::group_version_path(group, version);
            let list = discovery::resources(&catalog, group, version).expect(served);
            resources.insert(path, json(&list));
        }
        Self {
            version: json(&version_info(version)),
            core: Document::json(AGGREGATED, &discovery::aggregated(&catalog, true)),
            groups_aggregated: Document::json(AGGREGATED, &discovery::aggregated(&catalog, false)),
            groups: json(&discovery::apis(&catalog)),
            group: catalog
                .named_groups()
                .into_iter()
                .filter_map(|name| {
                    Some((name.to_owned(), json(&discovery::group(&catalog, name)?)))
                })
                .collect(),
            resources,
            server_version: version.to_owned(),
            openapi_v3: OnceLock::new(),
            openapi_v2: OnceLock::new(),
            openapi_v2_protobuf: OnceLock::new(),
            catalog,
        }
    }

    /// The document at a path, given by its segments.
    fn respond(&self, request: &Request, path: &[&str]) -> Result<Response, Status> {
        let accept = request.header(ACCEPT);
        let unknown = Status::unknown_path;
        let plain = |document: &Document| {
            accept::media(accept, &[JSON])?;
            Ok(document.respond(request, ASK_AGAIN))
        };
        match path {
            ["version"] => plain(&self.version),
            ["api"] if accept::aggregated_discovery(accept)? => {
                Ok(self.core.respond(request, ASK_AGAIN))
            }
            ["api"] => {
                let address = request.header(HOST).unwrap_or_default();
                let versions = discovery::core(address);
                Ok(response::json_value(StatusCode::OK, &versions))
            }
            ["apis"] if accept::aggregated_discovery(accept)? => {
                Ok(self.groups_aggregated.respond(request, ASK_AGAIN))
            }
            ["apis"] => plain(&self.groups),
            ["apis", group] => plain(self.group.get(*group).ok_or_else(unknown)?),
            ["api", _] | ["apis", _, _] => {
                plain(self.resources.get(&path.join("/")).ok_or_else(unknown)?)
            }
            ["openapi", "v3"] => plain(&self.v3().index),
            ["openapi", "v3", below @ ..] => {
                let document = self
                    .v3()
                    .documents
                    .get(&below.join("/"))
                    .ok_or_else(unknown)?;
                accept::media(accept, &[JSON])?;
                let current = request.query.get("hash") == Some(self.v3().hash.as_str());
                let cache = if current { FOR_EVER } else { ASK_AGAIN };
                Ok(document.respond(request, cache))
            }
            ["openapi", "v2"] => self.openapi_v2(request),
            _ => Err(unknown()),
        }
    }

    fn v3(&self) -> &OpenApiV3 {
        self.openapi_v3
            .get_or_init(|| OpenApiV3::new(&self.catalog))
    }

    fn openapi_v2(&self, request: &Request) -> Result<Response, Status> {
        let forms = [JSON, OPENAPI_V2_PROTOBUF, OPENAPI_V2_PROTOBUF_OLD];
        let document = match accept::media(request.header(ACCEPT), &forms)? {
            JSON => self.openapi_v2.get_or_init(|| {
                Document::json(JSON, &openapi_v2(&self.server_version, &self.catalog))
            }),
            // Always answer with the new name. The old one contains `@`, which is illegal in a media type, and
            // clients with a strict parser refuse it.
            _ => self.openapi_v2_protobuf.get_or_init(|| {
                let document = openapi::document_v2_protobuf(&self.catalog);
                Document::new(OPENAPI_V2_PROTOBUF, document.into())
            }),
        };
        Ok(document.respond(request, ASK_AGAIN))
    }
}

/// `/version`, from `1.37.0+fairlead-0.1.0`.
fn version_info(version: &str) -> Value {
    let mut numbers = version.split(['.', '+', '-']);
    let (major, minor) = (numbers.next(), numbers.next());
    json!({
        "major": major.unwrap_or_default(),
        "minor": minor.unwrap_or_default(),
        "gitVersion": format!("v{version}"),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, platform()),
    })
}

/// The CPU architecture by its name in Go, which clients expect.
fn platform() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The OpenAPI v2 document as JSON. It has the schemas, and no paths.
fn openapi_v2(version: &str, catalog: &Catalog) -> Value {
    json!({
        "swagger": "2.0",
        "info": { "title": "Fairlead", "version": format!("v{version}") },
        "paths": {},
        "definitions": openapi::definitions_v2(catalog),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_taken_apart() {
        let info = version_info("1.37.0+fairlead-0.1.0");
        assert_eq!(info["major"], "1");
        assert_eq!(info["minor"], "37");
        assert_eq!(info["gitVersion"], "v1.37.0+fairlead-0.1.0");
    }
}
