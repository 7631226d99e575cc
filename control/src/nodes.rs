//! Connects the API server to the publisher's sessions with the nodes.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::{Generation, NodeName, resource::Resource, status::Status};
use fairlead_apiserver::{Agents, Forecaster, Nodes, Permissions};
use fairlead_objects::DryRun;
use fairlead_publisher::{Publisher, has_forecast};
use fairlead_stream::Stream;
use fairlead_views::status::NodeProgress;
use serde_json::Value;

/// The agents' connections, as the API server sees them.
pub(crate) struct ConnectedNodes(pub(crate) Publisher);

#[async_trait]
impl Nodes for ConnectedNodes {
    async fn open(&self, node: &NodeName, kind: &str, request: Value) -> Result<Stream, Status> {
        self.0
            .open(node, kind, request)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn applied(&self, generation: Generation, wait: Duration) -> Result<(), String> {
        self.0
            .applied(generation, wait)
            .await
            .map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Agents for ConnectedNodes {
    async fn status(&self) -> Vec<NodeProgress> {
        self.0.status()
    }
}

#[async_trait]
impl Forecaster for ConnectedNodes {
    fn covers(&self, resource: &Resource) -> bool {
        has_forecast(resource)
    }

    async fn warnings(
        &self,
        writes: &[DryRun],
        may: &Permissions<'_>,
        wait: Duration,
    ) -> Vec<String> {
        self.0.forecast(writes, may, wait).await
    }
}
