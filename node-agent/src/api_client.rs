//! Requests to the API, with the node's own certificate.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use anyhow::{Context, anyhow};
use fairlead_client::{Client, Kubeconfig};
use serde_json::Value;
use tokio::time::timeout;

use crate::{config::Layout, kubelet_port::credentials};

/// After this long, the next member is asked.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(4);

/// Tells where the members serve the API now.
pub(crate) type Addresses = Box<dyn Fn() -> Vec<SocketAddr> + Send + Sync>;

/// Asks the members in turn.
pub(crate) struct ApiClient {
    members: Addresses,
    /// The index of the member that has answered last.
    preferred: AtomicUsize,
    layout: Layout,
}

impl ApiClient {
    pub(crate) fn new(members: Addresses, layout: Layout) -> Self {
        Self {
            members,
            preferred: AtomicUsize::new(0),
            layout,
        }
    }

    /// The first response that is no error, or else the last error.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let mut failure = anyhow!("control_endpoints is empty");
        let addresses = (self.members)();
        let members = addresses.iter().enumerate().cycle();
        let first = self.preferred.load(Ordering::Relaxed);
        for (index, member) in members.skip(first).take(addresses.len()) {
            match self.post_to(*member, path, body).await {
                Ok(response) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn post_to(&self, member: SocketAddr, path: &str, body: &Value) -> anyhow::Result<Value> {
        let (user, authority_pem) = credentials(&self.layout)?;
        let client = Client::new(&Kubeconfig {
            server: format!("https://{member}"),
            authority_pem,
            user,
        })?;
        let response = timeout(RESPONSE_WAIT_MAX, client.post(path, body)).await;
        Ok(response.with_context(|| format!("{member} does not answer"))??)
    }
}
