//! The three ways to a session: a link, a token, and OpenID Connect.

use std::{net::IpAddr, sync::Arc};

use fairlead_access::{Action, User};
use fairlead_api::status::Status;
use fairlead_console::{
    Secret,
    browser::Site,
    oidc::Return,
    session::{self, Grant, refusal},
};
use http::{header, request::Parts};
use hyper::body::{Body, Incoming};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::json;

use super::{claims, credential_of, grant_of_token, ok, owner, seated};
use crate::{
    api::Api, audit::Trail, authenticator::Oidc, budget::Payer, paths::SESSION_PATH, query::Query,
    request::Target, response::Response, whole_body,
};

/// Anybody may send this body, so it is small. An ID token with hundreds of groups fits.
const BODY_BYTES_MAX: usize = 32 << 10;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Proof {
    Link(String),
    Token(String),
    Oidc(Return),
}

pub(super) async fn begin_oidc(api: &Api, head: &Parts) -> Result<Response, Status> {
    let origin = Site::of_own_page(head)?.origin();
    let departure = provider(api)?.depart(&api.outbound, &origin).await?;
    Ok(ok(&json!(departure)))
}

pub(super) async fn sign_in(
    api: &Api,
    source: IpAddr,
    head: &Parts,
    body: Incoming,
) -> Result<Response, Status> {
    let proven = prove(api, source, head, body).await;
    if let Some(trail) = Trail::of(&head.extensions) {
        let user = proven.as_ref().ok().map(|proven| &proven.user);
        let action = Action::Path("post", SESSION_PATH);
        trail.identify(user, &action, Target::Path(SESSION_PATH));
    }
    let proven = proven?;
    // The page shows whose link it has before it spends the link.
    if Query::parse(head.uri.query()).has("dryRun") {
        return Ok(ok(&json!({"user": *proven.user})));
    }
    Ok(seated(api, &proven.user, head, open(api, &proven)).await)
}

async fn open(api: &Api, proven: &Proven) -> Result<Response, Status> {
    let now = Timestamp::now();
    let (user, link) = (&*proven.user, proven.link.as_ref());
    let opened = session::open(&api.store, owner(user), &proven.grant, link, now).await?;
    let mut response = ok(&json!({"key": opened.key, "user": user, "expires": opened.expires}));
    let lifetime = opened.expires.duration_since(now);
    let cookie = proven.site.cookie(&opened.cookie, lifetime.as_secs());
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    Ok(response)
}

struct Proven {
    site: Site,
    user: Arc<User>,
    grant: Grant,
    /// The link that is still to be spent.
    link: Option<Secret>,
}

async fn prove(api: &Api, source: IpAddr, head: &Parts, body: Incoming) -> Result<Proven, Status> {
    // Another site could otherwise sign its visitors in as a user of its choice.
    let site = Site::of_own_page(head)?;
    let length = body.size_hint().upper();
    if length.is_none_or(|length| length > BODY_BYTES_MAX as u64) {
        return Err(Status::too_large(BODY_BYTES_MAX));
    }
    let reading =
        whole_body::read_charged(&api.bodies, || Some(Payer::Address(source)), body, None);
    let (body, _charge) = reading.await?;
    // The parser's message could quote a secret into the audit log.
    let proof: Proof = serde_json::from_slice(&body).map_err(|_| {
        Status::bad_request("the body must have exactly one of the fields link, token and oidc")
    })?;
    let snapshot = api.latest().await?;
    let (grant, link) = match proof {
        Proof::Link(code) => {
            let link = Secret::of_link(&code);
            let grant = session::find_link(&snapshot, &link, Timestamp::now())?;
            (grant, Some(link))
        }
        Proof::Token(token) => (grant_of_token(token.trim()), None),
        Proof::Oidc(returned) => (redeem(api, &site, &returned).await?, None),
    };
    let user = api.authenticator.user_of_grant(&grant, &snapshot).await?;
    Ok(Proven {
        site,
        user,
        grant,
        link,
    })
}

/// The session outlasts the ID token, which many providers end after minutes.
async fn redeem(api: &Api, site: &Site, returned: &Return) -> Result<Grant, Status> {
    let (oidc, origin) = (provider(api)?, site.origin());
    let token = oidc.exchange(&api.outbound, &origin, returned).await?;
    let user = oidc.user(&api.outbound, &token).await;
    let user = user.ok_or_else(|| refusal("the provider's ID token names another issuer"))?;
    let user = user.map_err(|why| refusal(why.to_string()))?;
    if claims(&token)["nonce"] != returned.nonce() {
        return Err(refusal(
            "the ID token belongs to another sign-in: begin again",
        ));
    }
    Ok(Grant {
        credential: credential_of(&user),
        credential_end: None,
    })
}

fn provider(api: &Api) -> Result<&Arc<Oidc>, Status> {
    api.authenticator.oidc.as_ref().ok_or_else(|| {
        Status::bad_request("this member has no --oidc-issuer-url: sign in with a link or a token")
    })
}
