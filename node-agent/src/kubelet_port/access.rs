//! Authenticates and authorises requests as kubelet does: by a TokenReview and a SubjectAccessReview.

use std::time::Duration;

use fairlead_pki::Identity;
use http::{HeaderMap, Method, StatusCode, header::AUTHORIZATION, request::Parts};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::{cache::Cache, route};
use crate::{
    api_client::{Addresses, ApiClient},
    config::Layout,
};

/// How long responses are cached. These are kubelet's defaults.
const TOKEN_LIFETIME: Duration = Duration::from_mins(2);
const ALLOWED_LIFETIME: Duration = Duration::from_mins(5);
const DENIED_LIFETIME: Duration = Duration::from_secs(30);
/// Anybody can cause a review, and a member counts its connection and its request as the node's own.
pub(super) const REVIEWS_MAX: usize = 8;

/// The status and the body of the response to a request that is not let in.
pub(super) struct Refusal(pub(super) StatusCode, pub(super) String);

/// Asks the API server about clients, with the node's own certificate.
pub(super) struct Access {
    node: String,
    api: ApiClient,
    reviews: Semaphore,
    /// Each accepted token's user, as a UserInfo.
    users: Cache<Value>,
    /// By the spec of the review.
    decisions: Cache<bool>,
}

impl Access {
    pub(super) fn new(node: &str, members: Addresses, layout: Layout) -> Self {
        Self {
            node: node.to_owned(),
            api: ApiClient::new(members, layout),
            reviews: Semaphore::new(REVIEWS_MAX),
            users: Cache::default(),
            decisions: Cache::default(),
        }
    }

    /// Lets a request in, or refuses it. `peer` is the user of the client's certificate, which precedes a token.
    pub(super) async fn check(&self, peer: Option<Identity>, head: &Parts) -> Result<(), Refusal> {
        let user = match (peer, bearer_token(&head.headers)) {
            (Some(Identity { user, mut groups }), _) => {
                groups.push("system:authenticated".to_owned());
                Some(json!({"username": user, "groups": groups}))
            }
            (None, Some(token)) => self.user_of(token).await?,
            (None, None) => None,
        };
        let user =
            user.ok_or_else(|| Refusal(StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()))?;
        let verb = match head.method {
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            Method::DELETE => "delete",
            _ => "get",
        };
        let subresources = route::subresources(head.uri.path());
        for subresource in subresources {
            if self.allows(&user, verb, subresource).await? {
                return Ok(());
            }
        }
        let text = format!(
            "Forbidden (user={}, verb={verb}, resource=nodes, subresource(s)=[{}])",
            user["username"].as_str().unwrap_or_default(),
            subresources.join(" "),
        );
        Err(Refusal(StatusCode::FORBIDDEN, text))
    }

    async fn user_of(&self, token: &str) -> Result<Option<Value>, Refusal> {
        if let Some(user) = self.users.get(token) {
            return Ok(Some(user));
        }
        let spec = json!({"token": token});
        let mut status = self
            .review("authentication.k8s.io/v1", "TokenReview", spec)
            .await?;
        // Wrong tokens are not cached: anybody could fill the cache with them.
        if status["authenticated"] != true {
            return Ok(None);
        }
        let user = status["user"].take();
        self.users
            .insert(token.to_owned(), user.clone(), TOKEN_LIFETIME);
        Ok(Some(user))
    }

    async fn allows(&self, user: &Value, verb: &str, subresource: &str) -> Result<bool, Refusal> {
        let mut spec = json!({"user": user["username"], "resourceAttributes": {
            "verb": verb, "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node,
        }});
        for key in ["uid", "groups", "extra"] {
            if let Some(value) = user.get(key) {
                spec[key] = value.clone();
            }
        }
        let key = spec.to_string();
        if let Some(is_allowed) = self.decisions.get(&key) {
            return Ok(is_allowed);
        }
        let status = self
            .review("authorization.k8s.io/v1", "SubjectAccessReview", spec)
            .await?;
        let is_allowed = status["allowed"] == true;
        let lifetime = if is_allowed {
            ALLOWED_LIFETIME
        } else {
            DENIED_LIFETIME
        };
        self.decisions.insert(key, is_allowed, lifetime);
        Ok(is_allowed)
    }

    /// The status of a review, from the first member that answers.
    async fn review(&self, api_version: &str, kind: &str, spec: Value) -> Result<Value, Refusal> {
        let path = format!("/apis/{api_version}/{}s", kind.to_lowercase());
        let review = json!({"apiVersion": api_version, "kind": kind, "spec": spec});
        let _turn = self.reviews.acquire().await;
        let failure = match self.api.post(&path, &review).await {
            Ok(mut response) => return Ok(response["status"].take()),
            Err(failure) => failure,
        };
        tracing::warn!("cannot check a client of kubelet's port: {failure:#}");
        let text =
            "the node cannot reach the API server to check this request: see the agent's log";
        Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, text.to_owned()))
    }
}

/// RFC 6750 §2.1.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}
