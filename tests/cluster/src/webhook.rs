//! A receiver of alerts on a host.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde_json::Value;
use testbed::cluster::{Cluster, Host};
use testkit::{Listener, Server, reply};

/// Takes POSTs of JSON.
pub struct Webhook(Server);

impl Webhook {
    /// Listens at an address of `host`.
    ///
    /// # Errors
    /// The address is taken.
    pub fn on(cluster: &Cluster, host: Host, address: SocketAddr) -> Result<Self> {
        let listener = cluster.netns(host)?.run(|| Listener::at(address))??;
        Ok(Self(listener.serve(|_| reply(204, ""))))
    }

    /// Its URL.
    pub fn url(&self) -> String {
        format!("{}/", self.0.url())
    }

    /// The body of the oldest request that no earlier call has returned.
    ///
    /// # Errors
    /// There is none, or it is malformed.
    pub fn receive(&self) -> Result<Value> {
        let request = self.0.take().context("no request has arrived")?;
        Ok(serde_json::from_slice(request.body())?)
    }
}
