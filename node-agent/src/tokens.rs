//! Fetches pods' tokens over the connection of the node's session.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_pods::{TokenIssuer, TokenRequest};
use fairlead_proto_node::{self as node, node_client::NodeClient};
use tokio::{sync::watch, time::timeout};
use tonic::transport::Channel;

/// How long a request waits for a session and for its response.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The connection to the leader, while there is a session.
pub(crate) struct SessionTokens(pub(crate) watch::Receiver<Option<Channel>>);

impl SessionTokens {
    async fn ask(&self, request: TokenRequest) -> Result<String, String> {
        let mut connection = self.0.clone();
        let channel = match connection.wait_for(Option::is_some).await {
            Ok(channel) => Option::clone(&channel),
            Err(_) => None,
        };
        let mut client = NodeClient::new(channel.ok_or("the agent is stopping")?);
        let request = node::TokenRequest {
            namespace: request.namespace,
            name: request.name,
            uid: request.uid,
            audience: request.audience,
            expiration_seconds: request.expiration_seconds,
        };
        match client.token(request).await {
            Ok(response) => Ok(response.into_inner().token),
            Err(status) => Err(status.message().to_owned()),
        }
    }
}

#[async_trait]
impl TokenIssuer for SessionTokens {
    async fn issue(&self, request: &TokenRequest) -> Result<String, String> {
        let response = timeout(RESPONSE_WAIT_MAX, self.ask(request.clone())).await;
        response.map_err(|_| "the control plane does not answer")?
    }
}
