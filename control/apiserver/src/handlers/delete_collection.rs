use fairlead_api::{metadata, resource::Resource, status::Status};
use fairlead_registry::{Subject, key_prefix};
use http::StatusCode;
use serde_json::{Value, json};

use super::delete::DeleteOptions;
use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
    selection::Selection,
    write::Outcome,
};

/// Deletes every object of a collection that the selectors match, and answers with them.
pub(crate) async fn delete_collection(
    api: &Api,
    request: &Request,
    resource: &Resource,
    namespace: Option<&str>,
) -> Result<Response, Status> {
    let selection = Selection::parse(resource, &request.query)?;
    let options = DeleteOptions::of(request)?.without_preconditions();
    let prefix = key_prefix(resource, namespace);
    let snapshot = api.latest().await?;
    let mut items = Vec::new();
    let selected = api
        .view(resource)
        .select(&snapshot, (&prefix, None), &selection, usize::MAX);
    for entry in selected.await? {
        let object = response::decode(&entry.value)?;
        let subject = Subject {
            resource,
            namespace: metadata::text(&object, "namespace"),
            name: entry.key.name(),
        };
        match options.apply(api, &subject, request).await {
            Ok(outcome) => items.push(shown(outcome)?),
            // Another request has already deleted it.
            Err(status) if status.code == 404 => {}
            Err(status) => return Err(status),
        }
    }
    let list = json!({
        "kind": resource.list_kind(),
        "apiVersion": resource.api_version(),
        "metadata": { "resourceVersion": api.store.snapshot().revision().to_string() },
        "items": items,
    });
    Ok(response::json_value(StatusCode::OK, &list))
}

fn shown(outcome: Outcome) -> Result<Value, Status> {
    match outcome {
        Outcome::Stored(entry) => response::decode(&entry.value),
        Outcome::Unstored(object) | Outcome::Removed(object) => Ok(object),
    }
}
