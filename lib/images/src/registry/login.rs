//! Answers the challenges of a registry, and of the servers that it redirects to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;

use http::Method;
use http::header::AUTHORIZATION;
use url::{Url, form_urlencoded};

use super::challenge::Challenge;
use super::transport::{Call, shown};
use super::{Payload, REDIRECTS_MAX, Repository};
use crate::Error;
use crate::credentials::Credential;

/// A registry can redirect to ever new servers, each with a large token.
const AUTHORIZATIONS_BYTES_MAX: usize = 256 << 10;

/// What a repository knows about its servers, by their origin.
#[derive(Default)]
pub(super) struct Logins {
    /// The response to each server's last challenge. No other server gets it.
    authorizations: BTreeMap<String, String>,
    /// The servers that the registry has redirected to for manifests. They stand in for it, and may ask for its
    /// credential. A server that only stores blobs may not.
    delegates: BTreeSet<String>,
}

impl Logins {
    /// A server whose response was dropped challenges again.
    fn keep(&mut self, server: String, authorization: String) {
        let kept = self
            .authorizations
            .iter()
            .map(|(own, its)| own.len() + its.len());
        if kept.sum::<usize>() > AUTHORIZATIONS_BYTES_MAX {
            self.authorizations.clear();
        }
        self.authorizations.insert(server, authorization);
    }
}

impl Repository {
    /// Whether a server has asked for a login.
    pub(crate) fn was_challenged(&self) -> bool {
        !self.logins().authorizations.is_empty()
    }

    /// The `Authorization` for a request to `url`.
    pub(super) fn authorization(&self, url: &Url) -> Option<String> {
        self.logins().authorizations.get(&origin(url)).cloned()
    }

    /// Notes that the registry keeps its manifests at `url`.
    pub(super) fn delegate_to(&self, url: &Url) {
        self.logins().delegates.insert(origin(url));
    }

    /// Finds a response to the challenge that `url` has sent. Returns false if there is none.
    pub(super) async fn log_in(&self, url: &Url, challenge: Challenge) -> Result<bool, Error> {
        let server = origin(url);
        let is_trusted = server == self.server() || self.logins().delegates.contains(&server);
        let credential = self.credential.as_ref().filter(|_| is_trusted);
        let authorization = match (challenge, credential) {
            (Challenge::Basic, None) => return Ok(false),
            (Challenge::Basic, Some(credential)) => credential.basic(),
            (
                Challenge::Bearer {
                    realm,
                    service,
                    scopes,
                },
                _,
            ) => {
                let realm = self.resolve(url, &realm)?;
                let call = self.token_request(realm, service, scopes, credential);
                format!("Bearer {}", self.token(call).await?)
            }
        };
        self.logins().keep(server, authorization);
        Ok(true)
    }

    /// Docker's token protocol: GET with a password, or POST with a refresh token.
    fn token_request(
        &self,
        mut realm: Url,
        service: Option<String>,
        mut scopes: Vec<String>,
        credential: Option<&Credential>,
    ) -> Call {
        // After a redirect, only the challenge knows the repository's name.
        let own = format!("repository:{}:{}", self.name, self.actions);
        if !scopes.contains(&own) {
            scopes.push(own);
        }
        let service = service.map(|service| ("service", service));
        if let Some(credential) = credential.filter(|one| !one.identity_token.is_empty()) {
            let form = form_urlencoded::Serializer::new(String::new())
                .append_pair("scope", &scopes.join(" "))
                .extend_pairs(service)
                .append_pair("grant_type", "refresh_token")
                .append_pair("client_id", "fairlead")
                .append_pair("refresh_token", &credential.identity_token)
                .finish();
            let form = Payload::Bytes(form.into());
            return Call::new(Method::POST, realm).body("application/x-www-form-urlencoded", form);
        }
        let scopes = scopes.into_iter().map(|scope| ("scope", scope));
        realm.query_pairs_mut().extend_pairs(scopes.chain(service));
        let call = Call::new(Method::GET, realm);
        match credential {
            Some(credential) => call.header(AUTHORIZATION, credential.basic()),
            None => call,
        }
    }

    /// A redirect to another server is followed without the credential.
    async fn token(&self, mut call: Call) -> Result<String, Error> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.transport.send(&call).await?;
            if response.status().is_redirection() {
                let next = self.location(&call.url, &response)?;
                if next.origin() == call.url.origin() {
                    call.url = next;
                } else {
                    call = Call::new(Method::GET, next);
                }
                continue;
            }
            if !response.status().is_success() {
                return Err(self.refusal(&call, response).await);
            }
            let parsed = self.small_json(&call.url, response).await?;
            let tokens = ["token", "access_token"].map(|key| parsed[key].as_str());
            match tokens.into_iter().flatten().find(|token| !token.is_empty()) {
                Some(token) => return Ok(token.to_owned()),
                None => break,
            }
        }
        Err(Error::Other(format!("{} sent no token", shown(&call.url))))
    }

    fn logins(&self) -> MutexGuard<'_, Logins> {
        self.logins.lock().expect("no holder panics")
    }
}

fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_many_servers_do_not_add_up() {
        let mut logins = Logins::default();
        for port in 0..100 {
            logins.keep(format!("https://a.example:{port}"), "t".repeat(100 << 10));
            assert!((1..=3).contains(&logins.authorizations.len()));
        }
    }
}
