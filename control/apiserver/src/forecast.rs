//! Adds warnings about the effects of a dry run. The `Forecaster` chooses the kinds, and runs on the leader.
//!
//! A forecast begins after the request has its response, so it can neither fail the request nor hold its seats.

use std::time::Duration;

use fairlead_access::{Action, User};
use fairlead_api::status::Status;
use fairlead_objects::DryRun;
use fairlead_outbound::{REMOTE_GROUP, REMOTE_USER};
use fairlead_pki::CONTROL_SERVER_NAME;
use fairlead_store::Member;
use http::{StatusCode, header};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;

use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
};

/// Where the leader takes the questions of other members.
pub(crate) const PATH: &str = "/fairlead/v1/forecast";
/// The longest time that a forecast adds to a dry run.
const WAIT_MAX: Duration = Duration::from_secs(6);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Question {
    user: String,
    groups: Vec<String>,
    writes: Vec<DryRun>,
    wait_ms: u64,
}

/// The warnings about `writes`. `time_left` is the rest of the request's own timeout.
pub(crate) async fn warnings(
    api: &Api,
    user: &User,
    writes: Vec<DryRun>,
    time_left: Option<Duration>,
) -> Vec<String> {
    // The client's clock began before the request arrived.
    let wait = time_left.map_or(WAIT_MAX, |left| WAIT_MAX.min(left / 2));
    let question = Question {
        user: user.name.clone(),
        groups: user.groups.clone(),
        writes,
        // The forecaster ends first, so that its partial result arrives.
        wait_ms: wait.as_millis() as u64 * 5 / 6,
    };
    let asking = async {
        match api.other_leader() {
            Some(leader) => ask_leader(api, &leader, &question).await,
            None => predict(api, &question)
                .await
                .map_err(|status| status.message),
        }
    };
    let response = timeout(wait, asking).await;
    let response = response.unwrap_or_else(|_| Err("it took too long".to_owned()));
    response.unwrap_or_else(|why| {
        vec![format!(
            "the effects of this change were not checked: {why}"
        )]
    })
}

/// Answers another member.
pub(crate) async fn respond(api: &Api, request: &Request) -> Result<Response, Status> {
    // The body names any user, so no role's permission on this path is enough.
    if !request.user.is_administrator() {
        return Err(Status::forbidden_path(&request.user.name, "post", PATH));
    }
    let question: Question = serde_json::from_slice(&request.body)
        .map_err(|error| Status::bad_request(format!("the body names no writes: {error}")))?;
    let warnings = predict(api, &question).await?;
    Ok(response::json_value(StatusCode::OK, &json!(warnings)))
}

async fn predict(api: &Api, question: &Question) -> Result<Vec<String>, Status> {
    api.require_leader()?;
    let forecaster = api.forecaster.as_ref().ok_or_else(Status::unknown_path)?;
    let user = User {
        name: question.user.clone(),
        groups: question.groups.clone(),
        ..User::default()
    };
    let roles = api.authorizer.policy()?;
    let may = |action: &Action<'_>| user.is_administrator() || roles.allows(&user, action);
    let wait = WAIT_MAX.min(Duration::from_millis(question.wait_ms));
    Ok(forecaster.warnings(&question.writes, &may, wait).await)
}

async fn ask_leader(
    api: &Api,
    leader: &Member,
    question: &Question,
) -> Result<Vec<String>, String> {
    let failed = |why: &dyn std::fmt::Display| format!("cannot ask the leader: {why}");
    let front_proxy = api.outbound.front_proxy();
    let way = front_proxy.and_then(|proxy| Some((proxy, (proxy.api_address)(leader)?)));
    let (front_proxy, address) = way.ok_or_else(|| failed(&"its address is unknown"))?;
    let socket = front_proxy.dial(address).await;
    let socket = socket.map_err(|error| failed(&error))?;
    let request = http::Request::post(PATH)
        .header(header::HOST, CONTROL_SERVER_NAME)
        .header(REMOTE_USER, "system:apiserver")
        .header(REMOTE_GROUP, "system:masters")
        .body(response::full(json!(question).to_string().into()))
        .map_err(|error| failed(&error))?;
    let response = fairlead_http::send(socket, request).await;
    let response = response.map_err(|error| failed(&error))?;
    if response.status() != StatusCode::OK {
        return Err(failed(&format!("it responded with {}", response.status())));
    }
    let body = response.collect().await.map_err(|error| failed(&error))?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| failed(&error))
}
