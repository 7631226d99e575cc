//! Basic and forward authentication.

use std::{rc::Rc, time::Duration};

use fairlead_proto_proxy::{Mishap, Timeouts};
use fairlead_routing::{
    self as routing, ForwardAuthentication, Found, Guards, Location, Login, Refusal, Users,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use hyper::body::Body as _;
use tokio::{task::spawn_local, time::timeout};

use super::{drain, own_response::OwnResponse};
use crate::{
    client::Client,
    forward::{self, Forward},
    request_body::RequestBody,
};

/// For the body of a response that only its head is needed of.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(1);

/// A request that has to prove who sent it.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub(super) connection: &'a Rc<Client>,
    pub(super) found: Found<'a>,
    pub(super) client: &'a routing::Client,
    pub(super) location: &'a Location<'a>,
    pub(super) method: &'a Method,
}

impl Asked<'_> {
    /// Changes the request's `headers` for the pod. Adds the cookies that the client must get to `cookies`.
    pub(super) async fn authenticate(
        self,
        guards: &Guards,
        headers: &mut HeaderMap,
        cookies: &mut Vec<HeaderValue>,
    ) -> Result<(), OwnResponse> {
        if let Some(users) = &guards.users {
            self.log_in(users, headers).await?;
            if !guards.passes_credentials {
                headers.remove(header::AUTHORIZATION);
            }
        }
        match &guards.forward {
            Some(server) => {
                self.ask(server, guards.relays_refusals, headers, cookies)
                    .await
            }
            None => Ok(()),
        }
    }

    async fn log_in(self, users: &Users, headers: &HeaderMap) -> Result<(), OwnResponse> {
        let is_right = match users.login(headers) {
            Login::Known => true,
            Login::Refused => false,
            Login::Unchecked(check) => {
                let passwords = &self.connection.worker.common.allowances.passwords;
                let checked = passwords.check(&self.found.route.origin, check).await;
                checked.ok_or_else(|| {
                    let reason = "too many passwords are waiting to be checked";
                    OwnResponse::error(StatusCode::SERVICE_UNAVAILABLE, reason)
                })?
            }
        };
        if is_right {
            return Ok(());
        }
        let refusal = OwnResponse::error(StatusCode::UNAUTHORIZED, "log in with name and password");
        Err(refusal.with(header::WWW_AUTHENTICATE, users.challenge.clone()))
    }

    async fn ask(
        self,
        server: &ForwardAuthentication,
        relays_refusals: bool,
        headers: &mut HeaderMap,
        cookies: &mut Vec<HeaderValue>,
    ) -> Result<(), OwnResponse> {
        let request = self.location.request(self.method, headers);
        let question = server.question(self.found, self.client, &request);
        let (question, ()) = question.ok_or(Refusal::BadPath)?.into_parts();
        let forward = Forward {
            upstream: &server.upstream,
            timeouts: Timeouts {
                connect_ms: self.found.route.timeouts.connect_ms,
                ..Timeouts::default()
            },
            ..Forward::default()
        };
        let outcome = forward::send(self.connection, forward, &question, RequestBody::Empty).await;
        let failed =
            |why| OwnResponse::internal(&format!("the authentication server failed: {why}"));
        let response = outcome
            .response
            .map_err(|why| failed(why.to_string()).because(Some(Mishap::AuthSilent)))?;
        let (mut head, body) = response.into_parts();
        let sign_in = (head.status == StatusCode::UNAUTHORIZED)
            .then(|| server.sign_in(self.found.matched(), self.client, &request))
            .flatten();
        let status = head.status.as_u16();
        if sign_in.is_none() && (matches!(status, 401 | 403) || (relays_refusals && status >= 300))
        {
            // If the question was a HEAD, the length is that of a body that does not follow.
            head.headers.remove(header::CONTENT_LENGTH);
            return Err(OwnResponse::Whole(Box::new(Response::from_parts(
                head, body,
            ))));
        }
        if !body.is_end_stream() {
            spawn_local(timeout(DRAIN_TIME_MAX, drain(body)));
        }
        if sign_in.is_none() && !server.admits(head.status) {
            return Err(
                failed(format!("it responded with {}", head.status.as_u16()))
                    .because(Some(Mishap::AuthStatus)),
            );
        }
        // Servers renew and clear their sessions' cookies in these responses.
        cookies.extend(head.headers.get_all(header::SET_COOKIE).iter().cloned());
        if let Some(url) = sign_in {
            return Err(OwnResponse::redirect(StatusCode::FOUND, url));
        }
        server.copy(&head.headers, headers);
        Ok(())
    }
}
