//! The query parameters that creates, updates and patches share.

use fairlead_access::{User, node::SESSION_MANAGER};
use fairlead_api::{
    ownership::Manager,
    status::{FieldError, Status},
};
use http::{Method, header::USER_AGENT};

use crate::{admission, body, forecaster::DryRuns, request::Request};

/// The media type of server-side apply. Its bodies may be JSON too.
pub(crate) const APPLY_PATCH: &str = "application/apply-patch+yaml";

/// `CreateOptions`, `UpdateOptions` or `PatchOptions`.
#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    /// The user whose permissions limit what the object may grant; `None` for a deletion.
    pub(crate) grantor: Option<&'a User>,
    pub(crate) dry_run: bool,
    /// Collects the writes of a dry run for its forecast.
    pub(crate) dry_runs: Option<&'a DryRuns>,
    pub(crate) manager: Manager<'a>,
    /// Whether an apply takes conflicting fields from their owners.
    pub(crate) force: bool,
    /// `None` if the request has passed webhooks and policies in another form, as a Binding has.
    pub(crate) admission: Option<fairlead_admission::Request<'a>>,
}

impl<'a> Options<'a> {
    /// `subresource` is empty for a write to the object itself.
    pub(crate) fn of(request: &'a Request, subresource: &'a str) -> Result<Self, Status> {
        let (name, force) = (
            request.query.get("fieldManager"),
            request.query.flag("force")?,
        );
        let mut errors = Vec::from_iter(name.and_then(check_name));
        if is_apply(request) {
            if name.is_none() {
                errors.push(FieldError::required(
                    "fieldManager",
                    "is required for apply patch",
                ));
            }
        } else if request.method == Method::PATCH && force.is_some() {
            errors.push(FieldError::forbidden(
                "force",
                "may not be specified for non-apply patch",
            ));
        }
        if !errors.is_empty() {
            let kind = match request.method {
                Method::POST => "CreateOptions",
                Method::PUT => "UpdateOptions",
                _ => "PatchOptions",
            };
            return Err(Status::invalid_kind("meta.k8s.io", kind, "", errors));
        }
        let name = match request.user.node_name() {
            // Each further name would add an entry to the `managedFields` of another's object.
            Some(_) => SESSION_MANAGER,
            None => name.or_else(|| program_name(request)).unwrap_or("unknown"),
        };
        let dry_run = request.is_dry_run()?;
        Ok(Self {
            grantor: Some(&request.user),
            dry_run,
            dry_runs: Some(&request.dry_runs),
            manager: Manager { name, subresource },
            force: force == Some(true),
            admission: Some(admission::request(request, subresource, dry_run)),
        })
    }
}

pub(crate) fn is_apply(request: &Request) -> bool {
    request.method == Method::PATCH && body::media_type(request) == APPLY_PATCH
}

fn check_name(name: &str) -> Option<FieldError> {
    if name.len() > Manager::NAME_LENGTH_MAX {
        return Some(FieldError::too_long(
            "fieldManager",
            Manager::NAME_LENGTH_MAX,
        ));
    }
    let (position, character) = name.char_indices().find(|(_, c)| c.is_control())?;
    let rule = format!(
        "invalid character U+{:04X} (at position {position})",
        u32::from(character)
    );
    Some(FieldError::invalid("fieldManager", name, &rule))
}

/// `kubectl` for the user agent `kubectl/v1.37.0 (linux/amd64)`.
fn program_name(request: &Request) -> Option<&str> {
    let name = request.header(USER_AGENT)?.split(['/', '\t']).next()?;
    (!name.is_empty()).then(|| &name[..name.floor_char_boundary(Manager::NAME_LENGTH_MAX)])
}
