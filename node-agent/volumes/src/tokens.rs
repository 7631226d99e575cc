//! The service-account tokens of a pod's projected volumes.
//!
//! A task per pod fetches and renews them, so a worker never waits for the control plane once it has a token. The
//! worker records them beside the pod's Secrets. The next agent continues from that record.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::BackOff;
use fairlead_api::storage::volumes;
use fairlead_files::{Survives, write_atomically};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// The record, in the directory of the pod's Secrets.
pub(crate) const RECORD_FILE: &str = "tokens.json";
/// A token is renewed after this share of its lifetime, as by a kubelet.
const RENEWAL_PERCENT: i64 = 80;
/// It is renewed at this age at the latest.
const AGE_S_MAX: i64 = 24 * 3600;
/// The wait after a failure.
const RETRY: BackOff = BackOff::new(Duration::from_millis(250), WAIT_MAX);
/// The longest wait of any kind: clocks are set, and machines sleep.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a new pod waits for its first tokens before it reports `FailedMount`.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(2);

/// One token that a pod mounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRequest {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's uid.
    pub uid: String,
    /// Empty for the API server.
    pub audience: String,
    /// The token's lifetime.
    pub expiration_seconds: i64,
}

/// Gives pods the tokens of their service accounts.
#[async_trait]
pub trait TokenIssuer: Send + Sync {
    /// Returns a new token, or a sentence for the pod's events. It must return in bounded time.
    async fn issue(&self, request: &TokenRequest) -> Result<String, String>;
}

/// The newest tokens of a pod. One that could not be renewed stays, even after its end.
#[derive(Clone, Default)]
pub struct Tokens {
    held: Vec<Token>,
    /// Why the latest request failed.
    failure: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Token {
    request: TokenRequest,
    text: String,
    /// By this node's clock, so it does not matter how the control plane's differs.
    received_at: Timestamp,
}

/// Keeps the [`Tokens`] of one pod fresh, from [`begin`](Self::begin) until it is dropped or ended.
pub struct Renewal {
    wanted: Vec<TokenRequest>,
    tokens: watch::Sender<Tokens>,
    task: Option<AbortHandle>,
}

impl TokenRequest {
    fn new(pod: &Pod, source: &ServiceAccountTokenProjection) -> Self {
        let metadata = &pod.metadata;
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            audience: source.audience.clone().unwrap_or_default(),
            // The API server fills it in, and refuses a request without it.
            expiration_seconds: source.expiration_seconds.unwrap_or_default(),
        }
    }
}

impl Token {
    fn renewal_in(&self, now: Timestamp) -> Duration {
        let lifetime_s = self.request.expiration_seconds;
        let due_s = (lifetime_s.saturating_mul(RENEWAL_PERCENT) / 100).clamp(1, AGE_S_MAX);
        let age = now.duration_since(self.received_at);
        if age.is_negative() {
            // The clock was set back, and the age is unknown.
            return Duration::ZERO;
        }
        Duration::try_from(SignedDuration::from_secs(due_s) - age).unwrap_or_default()
    }
}

impl Tokens {
    /// The content of a source's file, or why there is none yet.
    pub(crate) fn text(
        &self,
        pod: &Pod,
        source: &ServiceAccountTokenProjection,
    ) -> Result<&str, &str> {
        match self.find(&TokenRequest::new(pod, source)) {
            Some(token) => Ok(&token.text),
            None => Err(self.failure.as_deref().unwrap_or("no answer yet")),
        }
    }

    /// Writes the record into `dir`, unless it is there.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        if self.held.is_empty() {
            return Ok(());
        }
        let (path, record) = (dir.join(RECORD_FILE), serde_json::to_vec(&self.held)?);
        if fs::read(&path).is_ok_and(|present| present == record) {
            return Ok(());
        }
        write_atomically(&path, &record, Survives::ProcessCrash)
    }

    /// A missing or damaged record counts as empty: the tokens are fetched again.
    fn load(dir: &Path) -> Self {
        let record = fs::read(dir.join(RECORD_FILE)).unwrap_or_default();
        Self {
            held: serde_json::from_slice(&record).unwrap_or_default(),
            failure: None,
        }
    }

    fn find(&self, request: &TokenRequest) -> Option<&Token> {
        self.held.iter().find(|token| token.request == *request)
    }

    fn renewal_in(&self, request: &TokenRequest) -> Duration {
        let token = self.find(request);
        token.map_or(Duration::ZERO, |token| token.renewal_in(Timestamp::now()))
    }
}

impl Renewal {
    /// Starts from the record in `dir`. A pod's volumes never change.
    pub fn new(pod: &Pod, dir: &Path) -> Self {
        let wanted = sources(pod).map(|source| TokenRequest::new(pod, source));
        Self {
            wanted: wanted.collect(),
            tokens: watch::Sender::new(Tokens::load(dir)),
            task: None,
        }
    }

    /// Fetches no more than a tenant's pod may have. The volumes report the others.
    #[must_use]
    pub fn for_tenant(mut self) -> Self {
        self.wanted.truncate(crate::tenants::TOKENS_MAX);
        self
    }

    /// Starts fetching, unless that is under way.
    pub fn begin(&mut self, issuer: &Arc<dyn TokenIssuer>) {
        if self.task.is_none() && !self.wanted.is_empty() {
            let keeping = keep(Arc::clone(issuer), self.wanted.clone(), self.tokens.clone());
            self.task = Some(tokio::spawn(keeping).abort_handle());
        }
    }

    /// Stops fetching.
    pub fn end(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    /// Waits, for a short time at most, until all tokens are here or a request has failed.
    pub async fn wait_for_first(&self) {
        let mut tokens = self.changes();
        let answered = tokens.wait_for(|tokens| {
            tokens.failure.is_some() || self.wanted.iter().all(|one| tokens.find(one).is_some())
        });
        let _ = tokio::time::timeout(FIRST_WAIT_MAX, answered).await;
    }

    /// The newest tokens.
    pub fn current(&self) -> Tokens {
        self.tokens.borrow().clone()
    }

    /// Wakes for each new token, and for the first of a series of failures.
    pub fn changes(&self) -> watch::Receiver<Tokens> {
        self.tokens.subscribe()
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.end();
    }
}

/// The tokens that a pod's volumes ask for.
pub(crate) fn sources(pod: &Pod) -> impl Iterator<Item = &ServiceAccountTokenProjection> {
    let projected = volumes(pod).filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    (projected.flatten()).filter_map(|source| source.service_account_token.as_ref())
}

async fn keep(
    issuer: Arc<dyn TokenIssuer>,
    wanted: Vec<TokenRequest>,
    tokens: watch::Sender<Tokens>,
) {
    let mut retry = RETRY.first;
    loop {
        let (mut wait, mut failure) = (WAIT_MAX, None);
        for request in &wanted {
            if tokens.borrow().renewal_in(request).is_zero() {
                match issuer.issue(request).await {
                    Ok(text) => tokens.send_modify(|tokens| {
                        tokens.held.retain(|token| token.request != *request);
                        tokens.held.push(Token {
                            request: request.clone(),
                            text,
                            received_at: Timestamp::now(),
                        });
                    }),
                    Err(why) => failure = Some(why),
                }
            }
            wait = wait.min(tokens.borrow().renewal_in(request));
        }
        (wait, retry) = match failure {
            Some(_) => (retry, RETRY.next(retry)),
            None => (wait, RETRY.first),
        };
        tokens.send_if_modified(|tokens| {
            let is_first = tokens.failure.is_none() && failure.is_some();
            // If the pod has no token yet, its event `FailedMount` reports the failure.
            if is_first && !tokens.held.is_empty() {
                tracing::warn!(pod = wanted[0].name, failure, "cannot renew a token");
            }
            tokens.failure = failure;
            is_first
        });
        tokio::time::sleep(wait).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_at_four_fifths_or_after_a_day() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (expiration_seconds, age_s, expected_s) in [
            (600, 0, 480),
            (600, 479, 1),
            (600, 480, 0),
            (600, 9000, 0),
            (600, -1, 0),
            (1 << 32, 0, 86_400),
        ] {
            let source = ServiceAccountTokenProjection {
                expiration_seconds: Some(expiration_seconds),
                ..Default::default()
            };
            let token = Token {
                request: TokenRequest::new(&Pod::default(), &source),
                text: String::new(),
                received_at: at(1000),
            };
            assert_eq!(token.renewal_in(at(1000 + age_s)).as_secs(), expected_s);
        }
    }
}
