use fairlead_api::{metadata, status::Status};
use fairlead_registry::{Deletion, Propagation, SnapshotState, Subject};
use http::StatusCode;
use serde_json::{Value, json};

use crate::{
    api::Api,
    body,
    presentation::Presentation,
    request::Request,
    response::{self, Response},
    write::{self, Outcome},
};

/// `DeleteOptions`, from the body and the query.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeleteOptions {
    pub(super) deletion: Deletion,
    pub(super) dry_run: bool,
}

impl DeleteOptions {
    pub(crate) fn of(request: &Request) -> Result<Self, Status> {
        let mut options = match body::options(request, "DeleteOptions")? {
            Some(body) => Self::read(&body)?,
            None => Self::default(),
        };
        options.dry_run |= request.is_dry_run()?;
        if let Some(text) = request.query.get("gracePeriodSeconds") {
            let seconds = text.parse().map_err(|_| {
                Status::bad_request(format!("gracePeriodSeconds: invalid number {text:?}"))
            })?;
            options.deletion.grace_seconds = Some(seconds);
        }
        if let Some(uid) = request.query.get("uid") {
            options.deletion.uid.get_or_insert_with(|| uid.to_owned());
        }
        if let Some(text) = request.query.get("propagationPolicy") {
            options.deletion.propagation = Some(parse_policy(text)?);
        }
        if options.deletion.propagation.is_none()
            && let Some(orphan) = request.query.flag("orphanDependents")?
        {
            options.deletion.propagation = Some(legacy_policy(orphan));
        }
        Ok(options)
    }

    /// Reads a `DeleteOptions` object.
    pub(crate) fn read(body: &Value) -> Result<Self, Status> {
        let text = |pointer| {
            body.pointer(pointer)
                .and_then(Value::as_str)
                .map(str::to_owned)
        };
        let propagation = match text("/propagationPolicy") {
            Some(policy) => Some(parse_policy(&policy)?),
            None => body
                .get("orphanDependents")
                .and_then(Value::as_bool)
                .map(legacy_policy),
        };
        let dry_run = match body.get("dryRun").and_then(Value::as_array) {
            None => false,
            Some(stages) if stages.iter().all(|stage| stage == "All") => !stages.is_empty(),
            Some(_) => {
                return Err(Status::bad_request(
                    "dryRun: Unsupported value: supported values: \"All\"",
                ));
            }
        };
        Ok(Self {
            deletion: Deletion {
                grace_seconds: body.get("gracePeriodSeconds").and_then(Value::as_i64),
                propagation,
                uid: text("/preconditions/uid"),
                resource_version: text("/preconditions/resourceVersion"),
            },
            dry_run,
        })
    }

    /// The options for each object of a collection. Preconditions apply only to a single object.
    pub(crate) fn without_preconditions(mut self) -> Self {
        self.deletion.uid = None;
        self.deletion.resource_version = None;
        self
    }

    /// Deletes an object with these options.
    pub(crate) async fn apply(
        &self,
        api: &Api,
        subject: &Subject<'_>,
        request: &Request,
    ) -> Result<Outcome, Status> {
        write::delete(api, subject, &self.deletion, self.dry_run, Some(request)).await
    }
}

fn parse_policy(text: &str) -> Result<Propagation, Status> {
    match text {
        "Background" => Ok(Propagation::Background),
        "Foreground" => Ok(Propagation::Foreground),
        "Orphan" => Ok(Propagation::Orphan),
        other => Err(Status::bad_request(format!(
            "propagationPolicy: Unsupported value: {other:?}: supported values: \
                 \"Background\", \"Foreground\", \"Orphan\""
        ))),
    }
}

/// Translates `orphanDependents`, the predecessor of `propagationPolicy`.
fn legacy_policy(orphan: bool) -> Propagation {
    if orphan {
        Propagation::Orphan
    } else {
        Propagation::Background
    }
}

/// Deletes one object, or begins to.
pub(crate) async fn delete(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
) -> Result<Response, Status> {
    let presentation = Presentation::of(request)?;
    let options = DeleteOptions::of(request)?;
    let warning = |object: &Value| {
        (subject.resource.deletion_warning)(&SnapshotState(&api.store.snapshot()), object)
    };
    match options.apply(api, &subject, request).await? {
        Outcome::Removed(object) if !subject.resource.responds_to_delete_with_object => {
            let mut details = json!({
                "name": subject.name,
                "kind": subject.resource.plural,
                "uid": metadata::text(&object, "uid"),
            });
            if !subject.resource.group.is_empty() {
                details["group"] = subject.resource.group.as_str().into();
            }
            Ok(response::success(StatusCode::OK, Some(details)))
        }
        Outcome::Stored(entry) => {
            let response = presentation.stored(StatusCode::OK, subject.resource, &entry)?;
            let object = serde_json::from_slice(&entry.value).unwrap_or_default();
            Ok(response::with_warnings(
                response,
                warning(&object).as_slice(),
            ))
        }
        Outcome::Removed(object) | Outcome::Unstored(object) => {
            let warning = warning(&object);
            let response = presentation.object(StatusCode::OK, subject.resource, object);
            Ok(response::with_warnings(response, warning.as_slice()))
        }
    }
}
