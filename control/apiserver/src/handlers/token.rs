//! Tokens of service accounts, and the documents that let other systems verify them.

use fairlead_access::{
    node,
    token::{Claims, ISSUER, Tokens},
};
use fairlead_api::{metadata, status::Status};
use fairlead_registry::Subject;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::review::{read_unstored, respond, typed};
use crate::{
    admission,
    api::Api,
    request::Request,
    response::{self, Response},
};

/// A POST to this path replaces the key that signs tokens.
pub const ROTATION_PATH: &str = "/fairlead/v1/signing-key/rotate";

/// `serviceaccounts/token`. A dry run returns an empty token.
pub(crate) async fn create(
    api: &Api,
    request: &Request,
    account: Subject<'_>,
) -> Result<Response, Status> {
    let resource = (api.registry.rules().token_request)();
    let mut posted = read_unstored(request, resource, account.namespace)?;
    posted.value = admission::post(api, request, account, "token", posted.value).await?;
    let object = &mut posted.value;
    if metadata::text(object, "name").is_some_and(|name| name != account.name) {
        return Err(Status::bad_request(
            "metadata.name must match the service account name if specified",
        ));
    }
    let snapshot = api.latest().await?;
    if let Some(name) = request.user.node_name() {
        node::restrict_token(name, account, &object["spec"], &snapshot)?;
    }
    let audiences = &mut object["spec"]["audiences"];
    if audiences.as_array().is_none_or(Vec::is_empty) {
        *audiences = json!([ISSUER]);
    }
    let (namespace, now) = (
        account.namespace.unwrap_or_default(),
        jiff::Timestamp::now(),
    );
    let claims = Claims::new(
        &snapshot,
        namespace,
        account.name,
        typed(&object["spec"])?,
        now,
    )?;
    if metadata::text(object, "uid").is_some_and(|uid| uid != claims.user().uid) {
        let why = "the UID in the token request does not match the UID of the service account";
        return Err(account.resource.conflict(account.name, why));
    }
    metadata::set(object, "name", Some(account.name.into()));
    metadata::set(object, "uid", Some(claims.user().uid.as_str().into()));
    metadata::set(
        object,
        "creationTimestamp",
        Some(metadata::timestamp(now).into()),
    );
    let token = if request.is_dry_run()? {
        String::new()
    } else {
        api.authenticator.tokens.sign(&claims).await?
    };
    let expires = metadata::timestamp(claims.expires());
    Ok(respond(
        resource,
        posted,
        json!({"token": token, "expirationTimestamp": expires}),
    ))
}

/// [`ROTATION_PATH`]. The body is `{"revoke": BOOLEAN}`.
pub(crate) async fn rotate_key(api: &Api, request: &Request) -> Result<Response, Status> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Rotation {
        revoke: bool,
    }
    let Rotation { revoke } = serde_json::from_slice(&request.body)
        .map_err(|error| Status::bad_request(format!("the body is no rotation: {error}")))?;
    let id = api.authenticator.tokens.rotate(revoke).await?;
    tracing::info!(
        user = request.user.name,
        id,
        revoke,
        "the signing key was rotated"
    );
    Ok(response::json_value(StatusCode::OK, &json!({"kid": id})))
}

/// `/.well-known/openid-configuration`.
pub(crate) fn openid_configuration() -> Response {
    response::json_value(StatusCode::OK, &Tokens::openid_configuration())
}

/// `/openid/v1/jwks`.
pub(crate) async fn key_set(api: &Api) -> Result<Response, Status> {
    let keys = api.authenticator.tokens.key_set().await?.to_string();
    Ok(response::whole(
        StatusCode::OK,
        "application/jwk-set+json",
        keys,
    ))
}
