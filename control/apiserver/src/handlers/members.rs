//! `/fairlead/v1/members`: lists and changes the members of the control plane.

use fairlead_api::status::Status;
use fairlead_store::{ChangeError, Description, MemberId, NamedMember, Reply};
use http::StatusCode;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
};

/// A POST of `{"member": NAME_OR_ID}` removes that member.
pub const REMOVAL_PATH: &str = "/fairlead/v1/members/remove";
/// A POST of `{"member": NAME_OR_ID}` makes that member the leader, and one of `{}` any other voter. The response is
/// `{"leader": NAME}`.
pub const HAND_OVER_PATH: &str = "/fairlead/v1/members/hand-over";

/// The members, in the order of their names.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberList {
    /// One for each member.
    pub members: Vec<MemberRow>,
    /// When this member last had a leader, in RFC 3339, if it has none now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_lost_at: Option<String>,
}

/// One member. A silent one has no lag, size or version.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberRow {
    /// Its name, or its id if it has recorded none.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// How the other members reach it.
    pub endpoint: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// `ready`, `no-quorum`, `stopping` or `silent`.
    pub state: String,
    /// The log entries by which it is behind the most advanced member.
    pub lag: Option<u64>,
    /// Its log and snapshots on disk.
    pub size_bytes: Option<u64>,
    /// Its program's version.
    pub version: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Choice {
    member: Option<String>,
}

/// [`MEMBERS_PATH`](crate::MEMBERS_PATH).
pub(crate) async fn list(api: &Api) -> Response {
    let survey = api.store.survey().await;
    let leadership = api.store.leadership().borrow().clone();
    let heard = leadership
        .predecessor_heard
        .filter(|_| leadership.leader.is_none());
    let lost_at = heard.and_then(|heard| Timestamp::now().checked_sub(heard.elapsed()).ok());
    let list = MemberList {
        members: rows(&survey),
        leader_lost_at: lost_at.map(|time| format!("{time:.0}")),
    };
    response::json_value(StatusCode::OK, &json!(list))
}

/// [`REMOVAL_PATH`].
pub(crate) async fn remove(api: &Api, request: &Request) -> Result<Response, Status> {
    let id = chosen(api, request)?;
    let id = id.ok_or_else(|| Status::bad_request("member: give a name or an id"))?;
    api.store.remove_member(id).await.map_err(status)?;
    let member = api.store.member_name(id);
    tracing::info!(user = request.user.name, member, "a member was removed");
    Ok(response::json_value(
        StatusCode::OK,
        &json!({"removed": member}),
    ))
}

/// [`HAND_OVER_PATH`].
pub(crate) async fn hand_over(api: &Api, request: &Request) -> Result<Response, Status> {
    let leader = api.store.hand_over(chosen(api, request)?).await;
    let leader = api.store.member_name(leader.map_err(status)?);
    tracing::info!(
        user = request.user.name,
        leader,
        "the leadership was handed over"
    );
    Ok(response::json_value(
        StatusCode::OK,
        &json!({"leader": leader}),
    ))
}

fn chosen(api: &Api, request: &Request) -> Result<Option<MemberId>, Status> {
    let Choice { member } = serde_json::from_slice(&request.body)
        .map_err(|error| Status::bad_request(format!("the body names no member: {error}")))?;
    let members = api.store.named_members();
    let found = member.map(|name| NamedMember::find(&members, &name).map(|it| it.member.id));
    found.transpose().map_err(status)
}

fn status(error: ChangeError) -> Status {
    match error {
        ChangeError::Refused(reason) => Status::bad_request(reason),
        ChangeError::Unavailable(reason) => Status::unavailable(reason),
    }
}

fn rows(survey: &[(NamedMember, Reply)]) -> Vec<MemberRow> {
    let described = survey.iter().filter_map(|(_, reply)| description(reply));
    let newest = described.map(|it| it.applied).max().unwrap_or(0);
    let rows = survey.iter().map(|(NamedMember { name, member }, reply)| {
        let (leads, state) = match reply {
            Reply::Silent => (false, "silent"),
            Reply::Described(it) if it.is_cut_off => (false, "no-quorum"),
            Reply::Described(it) if it.is_stopping => (it.is_leader, "stopping"),
            Reply::Described(it) => (it.is_leader, "ready"),
        };
        let role = match (member.voter, leads) {
            (true, true) => "leader",
            (true, false) => "follower",
            (false, _) => "learner",
        };
        let described = description(reply);
        MemberRow {
            name: name.clone(),
            id: member.id.0,
            endpoint: member.endpoint.clone(),
            role: role.to_owned(),
            state: state.to_owned(),
            lag: described.map(|it| newest - it.applied),
            size_bytes: described.map(|it| it.size_bytes),
            version: described.map(|it| it.version.clone()),
        }
    });
    rows.collect()
}

fn description(reply: &Reply) -> Option<&Description> {
    match reply {
        Reply::Described(description) => Some(description),
        Reply::Silent => None,
    }
}
