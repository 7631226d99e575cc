//! Tells a node's registry whether another node may be served.

use fairlead_access::node::images_of;
use fairlead_api::{
    peer_review::{Question, Verdict},
    status::Status,
};
use fairlead_credentials::nodes;
use fairlead_oci::Reference;
use fairlead_pki::Summary;
use http::StatusCode;
use serde_json::json;

use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
};

pub(crate) async fn respond(api: &Api, request: &Request) -> Result<Response, Status> {
    let question: Question = serde_json::from_slice(&request.body)
        .map_err(|error| Status::bad_request(format!("the body is no question: {error}")))?;
    let no_node = || Status::bad_request("certificate: it is not a node's");
    let certificate = Summary::of_der(&question.certificate).ok_or_else(no_node)?;
    let node = certificate.subject.strip_prefix("system:node:");
    let node = node.ok_or_else(no_node)?;
    let snapshot = api.latest().await?;
    let checked = nodes::check(&snapshot, node, &certificate);
    let is_asked_for = |image: &String| {
        let image = image.parse::<Reference>();
        image.is_ok_and(|image| image.location() == question.location)
    };
    let verdict = Verdict {
        is_needed: checked.is_ok() && images_of(node, &snapshot).iter().any(is_asked_for),
        refusal: checked.err().map(|error| error.to_string()),
    };
    Ok(response::json_value(StatusCode::OK, &json!(verdict)))
}
