//! Presents requests to the admission chain.

use std::borrow::Cow;

use fairlead_access::User;
use fairlead_admission::{Notes, Operation};
use fairlead_api::status::Status;
use fairlead_registry::Subject;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Value, json};

use crate::{api::Api, request::Request};

const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The chain's view of a request. `subresource` is empty for the object itself.
pub(crate) fn request<'a>(
    request: &'a Request,
    subresource: &'a str,
    dry_run: bool,
) -> fairlead_admission::Request<'a> {
    fairlead_admission::Request {
        subresource,
        dry_run,
        field_manager: request.query.get("fieldManager"),
        field_validation: request.query.get("fieldValidation"),
        ..fairlead_admission::Request::plain(&request.user, &request.notes)
    }
}

/// Admits the body of a POST to a subresource, such as an Eviction, and returns it with its mutations.
pub(crate) async fn post(
    api: &Api,
    sent: &Request,
    subject: Subject<'_>,
    subresource: &str,
    body: Value,
) -> Result<Value, Status> {
    let request = request(sent, subresource, sent.is_dry_run()?);
    let snapshot = api.latest().await?;
    api.admission
        .body(Operation::Create, subject, request, &snapshot, body)
        .await
}

/// Admits a connection, and returns its options with their mutations.
pub(crate) async fn connect(
    api: &Api,
    sent: &Request,
    subject: Subject<'_>,
    subresource: &str,
    options: Value,
) -> Result<Value, Status> {
    let request = request(sent, subresource, false);
    let snapshot = api.latest().await?;
    api.admission
        .body(Operation::Connect, subject, request, &snapshot, options)
        .await
}

/// Admits a request to `/proxy`, and returns the percent-encoded path to ask for. The response will be the backend's,
/// so warnings are dropped.
pub(crate) async fn proxy<'a>(
    api: &Api,
    user: &User,
    subject: Subject<'_>,
    path: &'a str,
) -> Result<Cow<'a, str>, Status> {
    let notes = Notes::default();
    let request = fairlead_admission::Request {
        subresource: "proxy",
        ..fairlead_admission::Request::plain(user, &notes)
    };
    let (snapshot, decoded) = (
        api.latest().await?,
        percent_decode_str(path).decode_utf8_lossy(),
    );
    let options = json!({"path": decoded});
    let options = api
        .admission
        .body(Operation::Connect, subject, request, &snapshot, options)
        .await?;
    Ok(match options["path"].as_str().unwrap_or_default() {
        same if same == decoded => path.into(),
        mutated => {
            let relative = mutated.strip_prefix('/').unwrap_or(mutated);
            format!("/{}", utf8_percent_encode(relative, ESCAPED_IN_PATH)).into()
        }
    })
}
