use std::borrow::Cow;

use fairlead_api::{
    Revision,
    continuation::Continuation,
    network,
    resource::{Resource, Schema},
    schema::Served,
    status::Status,
};
use fairlead_registry::key_prefix;
use fairlead_store::{Entry, RevisionError, Snapshot};
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::tenure;
use crate::{
    accept::Form,
    api::Api,
    presentation::{Presentation, served},
    request::Request,
    response::{self, Response},
    revision::{self, Freshness},
    selection::Selection,
};

/// A page of a collection, or all of it.
pub(crate) async fn list(
    api: &Api,
    request: &Request,
    resource: &Resource,
    namespace: Option<&str>,
) -> Result<Response, Status> {
    let presentation = Presentation::of(request)?;
    let selection = Selection::parse(resource, &request.query)?;
    let limit = request.query.number("limit")?.filter(|&limit| limit > 0);
    let prefix = key_prefix(resource, namespace);

    let (snapshot, after) = match request.query.get("continue") {
        None => {
            let freshness = Freshness::of_list(&request.query, limit.is_some())?;
            (revision::read(api, freshness).await?, None)
        }
        Some(token) => {
            if revision::parse(&request.query)?.is_some_and(|revision| revision != Revision(0)) {
                return Err(Status::bad_request(
                    "specifying resource version is not allowed when using continue",
                ));
            }
            let token = Continuation::decode(token, &prefix)?;
            match continued(api, &token).await? {
                Ok(snapshot) => (snapshot, Some(token.after)),
                Err(expired) => return Ok(expired),
            }
        }
    };
    tenure::check_revision(api, &request.user, namespace, snapshot.revision())?;
    let limit = limit
        .and_then(|limit| usize::try_from(limit).ok())
        .unwrap_or(usize::MAX);
    // One more than the limit tells whether there is a next page.
    let (range, count) = ((prefix.as_str(), after.as_deref()), limit.saturating_add(1));
    let entries = api
        .view(resource)
        .select(&snapshot, range, &selection, count)
        .await?;
    let page = Page::new(&snapshot, &prefix, entries, &selection, limit);
    write(api, presentation, resource, snapshot.revision(), &page)
}

/// The snapshot that a list began with. If it is no longer kept, the response says so, with a token that continues
/// the list at the current revision.
async fn continued(api: &Api, token: &Continuation) -> Result<Result<Snapshot, Response>, Status> {
    let Some(revision) = token.revision else {
        return Ok(Ok(api.latest().await?));
    };
    if api.store.snapshot().revision() < revision {
        api.latest().await?;
    }
    match api.store.snapshot_at(revision) {
        Ok(snapshot) => Ok(Ok(snapshot)),
        Err(RevisionError::Future { current }) => {
            Err(Status::too_large_resource_version(revision, current))
        }
        Err(RevisionError::Expired { .. }) => {
            let status = Status::expired(
                "The provided continue parameter is too old to display a consistent list result. \
                 You can start a new list without the continue parameter, or use the continue token \
                 in this response to retrieve the remainder of the results. Continuing with the \
                 provided token results in an inconsistent list - objects that were created, \
                 modified, or deleted between the time the first chunk was returned and now may \
                 show up in the list.",
            );
            let rest = Continuation {
                revision: None,
                after: token.after.clone(),
            };
            let mut body = status.to_json();
            body["metadata"] = json!({ "continue": rest.encode() });
            Ok(Err(response::json_value(StatusCode::GONE, &body)))
        }
    }
}

/// What one response holds of a collection.
struct Page<'a> {
    entries: Vec<Cow<'a, Entry>>,
    /// Where the next page begins, and the number of remaining objects. With a selector, that number is not counted.
    next: Option<(Continuation, Option<usize>)>,
}

impl<'a> Page<'a> {
    fn new(
        snapshot: &Snapshot,
        prefix: &str,
        mut entries: Vec<Cow<'a, Entry>>,
        selection: &Selection,
        limit: usize,
    ) -> Self {
        let more = entries.len() > limit;
        entries.truncate(limit);
        let next = entries.last().filter(|_| more).map(|last| {
            let after = last.key.as_str();
            let remaining = selection
                .is_all()
                .then(|| snapshot.count(prefix, Some(after)));
            let token = Continuation {
                revision: Some(snapshot.revision()),
                after: after.to_owned(),
            };
            (token, remaining)
        });
        Self { entries, next }
    }

    /// `ListMeta`.
    fn metadata(&self, revision: Revision) -> Value {
        let mut metadata = Map::new();
        metadata.insert("resourceVersion".to_owned(), revision.to_string().into());
        if let Some((token, remaining)) = &self.next {
            metadata.insert("continue".to_owned(), token.encode().into());
            if let Some(remaining) = remaining {
                metadata.insert("remainingItemCount".to_owned(), (*remaining).into());
            }
        }
        Value::Object(metadata)
    }
}

fn write(
    api: &Api,
    presentation: Presentation,
    resource: &Resource,
    revision: Revision,
    page: &Page<'_>,
) -> Result<Response, Status> {
    let metadata = page.metadata(revision);
    let items = page.entries.iter().map(|entry| served(resource, entry));
    let body = match presentation.form {
        Form::Object => of_objects(api, resource, &metadata, items),
        Form::Table | Form::Metadata => presentation.list(resource, items, metadata)?,
    };
    Ok(response::whole(StatusCode::OK, "application/json", body))
}

/// The JSON of a list of stored objects. As in Kubernetes, only the items of a custom kind repeat the `kind` and
/// `apiVersion` that the list implies.
pub(super) fn of_objects<'a>(
    api: &Api,
    resource: &Resource,
    metadata: &Value,
    items: impl Iterator<Item = Served<'a>> + Clone,
) -> Vec<u8> {
    let (kind, api_version) = (&resource.kind, resource.api_version());
    let is_repeated = api.kind_in_list_items || is_custom(resource);
    let repetition = format!(r#""kind":"{kind}","apiVersion":"{api_version}","#);
    let size: usize = items.clone().map(|item| item.bytes_max() + 1).sum();
    let mut body = Vec::with_capacity(size + 256);
    let head = format!(
        r#"{{"kind":"{}","apiVersion":"{api_version}","metadata":{metadata},"items":["#,
        resource.list_kind(),
    );
    body.extend_from_slice(head.as_bytes());
    for (index, item) in items.enumerate() {
        if index > 0 {
            body.push(b',');
        }
        if is_repeated {
            item.append_to(&mut body);
        } else {
            item.append_without(repetition.as_bytes(), &mut body);
        }
    }
    body.extend_from_slice(
        b"]}
",
    );
    body
}

/// Clients know Fairlead's own kinds as custom ones.
fn is_custom(resource: &Resource) -> bool {
    matches!(resource.schema, Schema::OpenApi(_)) || resource.group == network::GROUP
}
