//! The console's routes for signing in and out. `docs/reference/cluster/console-api.md` lists the routes.

mod sign_in;

use std::{net::IpAddr, pin::pin, sync::Arc};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use fairlead_access::User;
use fairlead_api::status::Status;
use fairlead_console::{
    SIGN_IN_PAGE,
    browser::{Site, forbidden},
    pages,
    session::{self, Credential, Grant, Owner},
};
use fairlead_credentials::Holder;
use http::{Method, StatusCode, header, request::Parts};
use hyper::body::Incoming;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    access,
    api::Api,
    fairness,
    open_session::secret,
    paths::{LINK_PATH, SESSION_PATH},
    query::Query,
    request::Target,
    response::{self, Response},
};

/// A request that no role needs to allow.
#[derive(Clone, Copy)]
pub(crate) enum Route<'a> {
    Page(&'a str),
    Settings,
    BeginOidc,
    SignIn,
    Session,
    SignOut,
    Link,
}

/// Marks the responses that may have the console's origin.
#[derive(Clone)]
pub(crate) struct OwnPage;

impl<'a> Route<'a> {
    pub(crate) fn parse(method: &Method, path: &'a str) -> Option<Self> {
        match (method.as_str(), path) {
            ("GET", "/console/api/settings") => Some(Self::Settings),
            ("POST", "/console/api/oidc") => Some(Self::BeginOidc),
            ("POST", SESSION_PATH) => Some(Self::SignIn),
            ("GET", SESSION_PATH) => Some(Self::Session),
            ("DELETE", SESSION_PATH) => Some(Self::SignOut),
            ("POST", LINK_PATH) => Some(Self::Link),
            ("GET" | "HEAD", _) => pages::name_of(path).map(Self::Page),
            _ => None,
        }
    }
}

pub(crate) async fn respond(
    api: &Api,
    peer: Option<Arc<User>>,
    source: IpAddr,
    route: Route<'_>,
    head: &Parts,
    body: Incoming,
) -> Result<Response, Status> {
    match route {
        Route::Page(name) => {
            let mut page = pages::respond(name, &head.headers).map(response::full);
            page.extensions_mut().insert(OwnPage);
            Ok(page)
        }
        Route::Settings => {
            Ok(ok(&json!({
                "oidc": api.authenticator.oidc.is_some(),
                "version": env!("CARGO_PKG_VERSION"),
                // `cargo xtask release` sets it if it publishes the manual. Other builds have none.
                "manual": option_env!("FAIRLEAD_MANUAL_URL"),
            })))
        }
        Route::BeginOidc => sign_in::begin_oidc(api, head).await,
        Route::SignIn => sign_in::sign_in(api, source, head, body).await,
        Route::Session => {
            let user = sender(api, peer, head, SESSION_PATH).await?;
            let expires = match secret(head).transpose()? {
                Some(secret) => {
                    Some(session::find(&api.latest().await?, secret, Timestamp::now())?.1)
                }
                None => None,
            };
            Ok(ok(&json!({"user": *user, "expires": expires})))
        }
        Route::SignOut => {
            let user = sender(api, peer, head, SESSION_PATH).await?;
            let site = Site::of_own_page(head)?;
            let work = async {
                if let Some(secret) = secret(head).transpose()? {
                    session::close(&api.store, secret).await?;
                }
                let mut response = response::success(StatusCode::OK, None);
                let removal = site.cookie("", 0);
                response.headers_mut().insert(header::SET_COOKIE, removal);
                Ok(response)
            };
            Ok(seated(api, &user, head, work).await)
        }
        Route::Link => {
            let user = sender(api, peer, head, LINK_PATH).await?;
            let grant = grant_of_link(&user, head)?;
            let work = async {
                let made = session::make_link(&api.store, owner(&user), &grant, Timestamp::now());
                let (code, expires) = made.await?;
                let path = format!("{SIGN_IN_PAGE}#link={code}");
                Ok(ok(&json!({"path": path, "expires": expires})))
            };
            Ok(seated(api, &user, head, work).await)
        }
    }
}

/// Runs a write of sessions or links under priority and fairness. It takes the seats of a list of all those records.
async fn seated(
    api: &Api,
    user: &User,
    head: &Parts,
    work: impl Future<Output = Result<Response, Status>>,
) -> Response {
    let target = Target::Path(head.uri.path());
    let flow = fairness::classify(api, user, &head.method, target, false);
    let records = session::count(&api.store.snapshot(), fairness::OBJECTS_MAX);
    let answered = fairness::over_objects(api, &flow, user, records, pin!(work)).await;
    fairness::mark(&flow, answered.and_then(|outcome| outcome))
}

fn owner(user: &User) -> Owner<'_> {
    Owner {
        user: &user.name,
        namespace: User::parse_service_account(&user.name).map(|(namespace, _)| namespace),
    }
}

async fn sender(
    api: &Api,
    peer: Option<Arc<User>>,
    head: &Parts,
    path: &str,
) -> Result<Arc<User>, Status> {
    let query = Query::default();
    let sender = access::check_request(api, peer, head, Target::Path(path), &query).await?;
    Ok(sender.user)
}

/// A link must not outlast the credential that asked for it, nor hide who acts.
fn grant_of_link(user: &User, head: &Parts) -> Result<Grant, Status> {
    if head.headers.contains_key(header::ORIGIN) {
        return Err(forbidden("a page cannot make a link: run `netctl console`"));
    }
    if head.headers.contains_key("impersonate-user") {
        return Err(forbidden(
            "a link cannot impersonate: use a kubeconfig or a token of that user",
        ));
    }
    match (
        head.extensions.get::<Arc<Holder>>(),
        access::bearer_token(&head.headers),
    ) {
        // The deletion of a Node ends its certificate, and would not end the session.
        (Some(holder), _) if holder.node().is_some() || holder.identity.user != user.name => {
            Err(forbidden(
                "the certificate of a node or a member cannot sign in: use a person's kubeconfig",
            ))
        }
        (Some(holder), _) => Ok(Grant {
            credential: credential_of(user),
            credential_end: Timestamp::try_from(holder.certificate.validity.end).ok(),
        }),
        (None, Some(token)) => Ok(grant_of_token(token)),
        (None, None) => Err(Status::unauthorized()),
    }
}

fn credential_of(user: &User) -> Credential {
    Credential::User {
        name: user.name.clone(),
        groups: user.groups.clone(),
    }
}

fn grant_of_token(token: &str) -> Grant {
    let end = claims(token)["exp"].as_i64();
    Grant {
        credential: Credential::Token(token.to_owned()),
        credential_end: end.and_then(|end| Timestamp::from_second(end).ok()),
    }
}

/// The claims of a JWT, unverified. Null if it is malformed.
fn claims(token: &str) -> Value {
    let payload = token.split('.').nth(1).unwrap_or_default();
    serde_json::from_slice(&BASE64.decode(payload).unwrap_or_default()).unwrap_or_default()
}

fn ok(body: &Value) -> Response {
    response::json_value(StatusCode::OK, body)
}
