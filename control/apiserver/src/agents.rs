//! What the API server needs of the nodes' agents.

use async_trait::async_trait;
use fairlead_outbound::Nodes;
use fairlead_views::status::NodeProgress;

/// The agents' connections, and how far each agent has come.
#[async_trait]
pub trait Agents: Nodes {
    /// Every node's desired and acknowledged generation, connection and lag.
    async fn status(&self) -> Vec<NodeProgress>;
}
