//! `/fairlead/v1/authorities`: shows and advances a rotation of the cluster's authorities.

use fairlead_api::{error_chain, status::Status};
use fairlead_credentials::{
    Error,
    rotation::{self, Advance},
};
use http::{Method, StatusCode};
use serde_json::json;

use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
};

/// A GET answers with the [`Progress`](rotation::Progress). So does a POST of an [`Advance`], after the attempt.
pub const AUTHORITIES_PATH: &str = "/fairlead/v1/authorities";

pub(crate) async fn respond(api: &Api, request: &Request) -> Result<Response, Status> {
    let first = api.trust.as_ref().ok_or_else(Status::unknown_path)?;
    let advance: Option<Advance> = match request.method {
        Method::GET | Method::HEAD => None,
        Method::POST => serde_json::from_slice(&request.body)
            .map_err(|error| Status::bad_request(format!("the body names no step: {error}")))?,
        _ => return Err(Status::method_not_allowed()),
    };
    match rotation::progress(&api.store, first, advance.as_ref()).await {
        Ok(progress) => Ok(response::json_value(StatusCode::OK, &json!(progress))),
        Err(Error::Store(error)) => Err(Status::unavailable(error.to_string())),
        Err(error) => Err(Status::internal(error_chain(&error))),
    }
}
