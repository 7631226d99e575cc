//! The exchanges with the provider that sign a browser in.

use std::sync::{Arc, PoisonError};

use fairlead_api::status::Status;
use fairlead_console::{
    oidc::{Client, Departure, Return},
    session::refusal,
};
use fairlead_outbound::Outbound;
use http::{Request, header};
use serde::Deserialize;
use serde_json::Value;
use tokio::{sync::Semaphore, time::timeout};

use super::{FETCH_WAIT, Oidc, host_as_written};
use crate::{response, whole_body};

/// Anybody can cause an exchange, and each takes a lookup and one of the file descriptors that the store needs too.
static EXCHANGES: Semaphore = Semaphore::const_new(64);

/// Two fields of the discovery document. A provider that only issues tokens for programs lacks them.
#[derive(Clone, Deserialize)]
pub(super) struct Endpoints {
    authorization_endpoint: String,
    token_endpoint: String,
}

impl Oidc {
    /// Begins the sign-in of a browser that reaches the console at `origin`.
    pub(crate) async fn depart(
        self: &Arc<Self>,
        outbound: &Outbound,
        origin: &str,
    ) -> Result<Departure, Status> {
        let endpoint = self.endpoints(outbound).await?.authorization_endpoint;
        // The page goes there, so it must be no `javascript:` URL.
        self.target(&endpoint).map_err(failed)?;
        Ok(self.client(origin).depart(&endpoint, &self.provider.scopes))
    }

    /// Exchanges a code for an ID token, which is not verified yet.
    pub(crate) async fn exchange(
        self: &Arc<Self>,
        outbound: &Outbound,
        origin: &str,
        returned: &Return,
    ) -> Result<String, Status> {
        let endpoint = self.endpoints(outbound).await?.token_endpoint;
        let (target, client) = (self.target(&endpoint).map_err(failed)?, self.client(origin));
        let form = client.exchange(returned, self.provider.client_secret.is_some());
        let mut request = Request::post("/")
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_LENGTH, form.len())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(secret) = &self.provider.client_secret {
            request = request.header(header::AUTHORIZATION, client.authorization(secret));
        }
        let mut request = request.body(response::full(form.into())).map_err(failed)?;
        request.headers_mut().extend(host_as_written(&endpoint));
        let outbound = outbound.clone();
        let asking = async move {
            let response = timeout(FETCH_WAIT, outbound.send(&target, request)).await;
            let response = response.map_err(failed)?.map_err(failed)?;
            let code = response.status();
            let response = whole_body::read(response.into_body(), Some(FETCH_WAIT)).await;
            Ok::<_, Status>((code, response.map_err(failed)?))
        };
        let (code, response) = in_turn(&EXCHANGES, asking).await??;
        let response: Value = serde_json::from_slice(&response).unwrap_or_default();
        // RFC 6749 §5.2.
        match (response["id_token"].as_str(), response["error"].as_str()) {
            (Some(token), None) => Ok(token.to_owned()),
            (_, Some(error)) => {
                let detail = response["error_description"]
                    .as_str()
                    .unwrap_or("begin again");
                Err(refusal(format!(
                    "the provider responded with {error}: {detail}"
                )))
            }
            (None, None) => Err(failed(format!(
                "{endpoint} responded with {code} without an ID token"
            ))),
        }
    }

    async fn endpoints(self: &Arc<Self>, outbound: &Outbound) -> Result<Endpoints, Status> {
        let known = || {
            let endpoints = self.endpoints.lock();
            endpoints.unwrap_or_else(PoisonError::into_inner).clone()
        };
        if known().is_none() {
            let attempt = Arc::clone(&self.attempt).lock_owned().await;
            self.refresh(outbound, attempt).await;
        }
        known().ok_or_else(|| {
            failed("its discovery document is out of reach, or lacks authorization_endpoint or token_endpoint")
        })
    }

    fn client<'a>(&'a self, origin: &'a str) -> Client<'a> {
        let id = &self.provider.client_id;
        Client { id, origin }
    }
}

/// Runs `work` in a task of its own, so that a client cannot free its turn early by cancelling the request.
async fn in_turn<T: Send + 'static>(
    turns: &'static Semaphore,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Status> {
    let Ok(Ok(turn)) = timeout(FETCH_WAIT, turns.acquire()).await else {
        return Err(response::too_many_requests());
    };
    let running = tokio::spawn(async move {
        let done = work.await;
        drop(turn);
        done
    });
    running.await.map_err(failed)
}

fn failed(why: impl std::fmt::Display) -> Status {
    Status::unavailable(format!(
        "cannot sign in with the OpenID Connect provider: {why}"
    ))
}

#[cfg(test)]
mod tests {
    use std::{future::ready, pin::pin};

    use futures::FutureExt;
    use tokio::sync::{Semaphore, oneshot};

    use super::in_turn;

    #[tokio::test]
    async fn cancelled_sign_in_keeps_its_turn_until_the_provider_answers() {
        static TURNS: Semaphore = Semaphore::const_new(1);
        let (release, answered) = oneshot::channel::<()>();
        assert!(in_turn(&TURNS, answered).now_or_never().is_none());
        assert_eq!(TURNS.available_permits(), 0);

        let mut next = pin!(in_turn(&TURNS, ready(7)));
        assert!(next.as_mut().now_or_never().is_none());
        release.send(()).unwrap();
        assert_eq!(next.await.ok(), Some(7));
    }
}
