use bytes::Bytes;
use fairlead_api::{resource::Resource, schema::Served, status::Status};
use fairlead_registry::{Subject, key_prefix};
use http::StatusCode;
use serde_json::{Value, json};

use super::{delete::DeleteOptions, list};
use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
    selection::Selection,
    versions,
    write::Outcome,
};

/// How much larger than its JSON an object is while its deletion waits for the store.
const DECODED_GROWTH: usize = 32;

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
    let selected = selected.await?;
    let sizes = || selected.iter().map(|entry| entry.value.len());
    // A real deletion frees what its response takes.
    let response_bytes = usize::from(options.dry_run) * sizes().sum::<usize>();
    let bytes = versions::own_bytes(&selected)
        + response_bytes
        + DECODED_GROWTH * sizes().max().unwrap_or(0);
    let _charge = api.open.keep_for_read(&request.user, bytes)?;
    for entry in selected {
        let subject = Subject {
            resource,
            namespace,
            name: entry.key.name(),
        };
        match options.apply(api, &subject, request).await {
            Ok(outcome) => items.push(shown(resource, outcome)),
            // Another request has already deleted it.
            Err(status) if status.code == 404 => {}
            Err(status) => return Err(status),
        }
    }
    let metadata = json!({ "resourceVersion": api.store.snapshot().revision().to_string() });
    let items = Vec::from_iter(
        items
            .iter()
            .map(|item| Served::new(resource.served_type(), item)),
    );
    let body = list::of_objects(api, resource, &metadata, items.into_iter());
    Ok(response::whole(StatusCode::OK, "application/json", body))
}

/// The object's JSON, which begins as a stored object does.
fn shown(resource: &Resource, outcome: Outcome) -> Bytes {
    match outcome {
        Outcome::Stored(entry) => entry.value,
        Outcome::Unstored(object) | Outcome::Removed(object) => {
            let mut shown = json!({"kind": resource.kind, "apiVersion": resource.api_version()});
            if let (Value::Object(shown), Value::Object(members)) = (&mut shown, object) {
                shown.extend(members);
            }
            shown.to_string().into()
        }
    }
}
