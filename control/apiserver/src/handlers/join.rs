//! Join tokens: the Secret that holds one, and the console's command that joins a node.

use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_access::JOIN_TOKEN_TYPE;
use fairlead_api::{error_chain, kinds::SECRET, status::Status};
use fairlead_credentials::Trust;
use fairlead_pki::{JoinToken, Role};
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::{
    api::Api,
    request::Request,
    response::{self, Response},
    write,
};

/// A POST makes a token, and answers with the command.
pub(crate) const PATH: &str = "/console/api/join";
const LIFETIME: SignedDuration = SignedDuration::from_hours(1);

/// The namespace of tokens.
pub const TOKEN_NAMESPACE: &str = "kube-system";

/// How many machines a token lets join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenUses {
    /// The first that presents it.
    One,
    /// Any number.
    Many,
}

/// The name of a token's Secret.
pub fn secret_name(token_id: &str) -> String {
    format!("join-token-{token_id}")
}

/// The Secret of a token that may be used until `expires` (RFC 3339). With a `node`, it is good for that name alone,
/// even if the Node exists.
pub fn token_secret(
    token: &JoinToken,
    role: Role,
    node: Option<&str>,
    uses: TokenUses,
    expires: &str,
) -> Value {
    let mut secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": secret_name(&token.id), "namespace": TOKEN_NAMESPACE},
        "type": JOIN_TOKEN_TYPE,
        "data": {
            "secret-hash": STANDARD.encode(token.secret_hash()),
            "role": STANDARD.encode(role.as_str()),
            "expires": STANDARD.encode(expires),
        },
    });
    if uses == TokenUses::One {
        secret["data"]["single-use"] = STANDARD.encode("true").into();
    }
    if let Some(node) = node {
        secret["data"]["node"] = STANDARD.encode(node).into();
    }
    secret
}

/// The write checks that the user holds all rights, as for any join token.
pub(crate) async fn command(api: &Api, request: &Request) -> Result<Response, Status> {
    let (Some(target), Some(first)) = (&api.join, &api.trust) else {
        return Err(Status::unknown_path());
    };
    let options = write::Options::of(request, "")?;
    let rotated = Trust::stored(&api.latest().await?).map_err(internal)?;
    let signers = &rotated.as_ref().unwrap_or(first).cluster;
    let token = JoinToken::generate(signers.signer().map_err(internal)?.certificate_pem());
    let token = token.map_err(internal)?;
    let expires = (Timestamp::now() + LIFETIME).to_string();
    let secret = token_secret(&token, Role::Node, None, TokenUses::One, &expires);
    let resource = api.registry.rules().of(&SECRET);
    write::create(api, resource, Some(TOKEN_NAMESPACE), secret, options).await?;
    let ranges = Vec::from_iter(target.ranges.iter().map(ToString::to_string)).join(",");
    let server = target.server;
    let command = format!("fairlead join --server {server} --ranges {ranges} --token {token}");
    let created = json!({"command": command, "expires": expires});
    Ok(response::json_value(StatusCode::OK, &created))
}

fn internal(error: impl std::error::Error + 'static) -> Status {
    Status::internal(error_chain(&error))
}
