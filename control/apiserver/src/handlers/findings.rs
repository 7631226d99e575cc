//! `/fairlead/v1/findings`, and the same for one namespace: the doctor's findings.

use fairlead_api::status::Status;
use http::StatusCode;
use serde_json::json;

use crate::{
    api::Api,
    response::{self, Response},
};

/// The namespace whose findings a path names. Authorisation and routing must both use this answer.
pub(crate) fn namespace_of(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("/fairlead/v1/namespaces/")?;
    let namespace = rest.strip_suffix("/findings")?;
    (!namespace.is_empty() && !namespace.contains('/')).then_some(namespace)
}

pub(crate) fn list(api: &Api, namespace: Option<&str>) -> Result<Response, Status> {
    api.require_leader()?;
    let findings = (api.findings)(namespace).ok_or_else(|| {
        Status::unavailable("the leader has not examined the cluster yet: try again")
    })?;
    Ok(response::json_value(StatusCode::OK, &json!(findings)))
}
