//! Streams to the agents, and one request to many of them.

use std::{collections::BTreeMap, future::ready, time::Duration};

use async_trait::async_trait;
use fairlead_machinery::status::Status;
use fairlead_stream::Stream;
use fairlead_types::{Generation, NodeName};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

/// A node that takes longer is left out of the responses.
const NODE_WAIT: Duration = Duration::from_secs(3);
const NODES_AT_ONCE: usize = 64;
/// The longest response of a node. The usage of 110 pods has about 20 kB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The agents' connections, which end at the leader.
#[async_trait]
pub trait Nodes: Send + Sync {
    /// Opens a stream to a node's agent. `kind` is `logs`, `query`, or one of
    /// [`fairlead_stream::pod`].
    ///
    /// # Errors
    /// When the node is not connected to this member.
    async fn open(&self, node: &NodeName, kind: &str, request: Value) -> Result<Stream, Status>;

    /// Waits until every live node has this generation in its maps.
    ///
    /// # Errors
    /// A sentence that names the nodes that are still behind after `wait`.
    async fn applied(&self, generation: Generation, wait: Duration) -> Result<(), String>;
}

/// Opens a stream of `kind` to each of the nodes `names`, and returns the JSON of those that answer.
pub async fn ask_nodes<T: DeserializeOwned>(
    nodes: &dyn Nodes,
    names: Vec<String>,
    kind: &str,
) -> BTreeMap<String, T> {
    let requests = names.into_iter().map(|name| (name, json!({})));
    ask_each(nodes, requests.collect(), kind).await
}

/// As [`ask_nodes`], with a request for each node.
pub async fn ask_each<T: DeserializeOwned>(
    nodes: &dyn Nodes,
    requests: Vec<(String, Value)>,
    kind: &str,
) -> BTreeMap<String, T> {
    let (mut responses, mut decoded) = (responses(nodes, requests, kind), BTreeMap::new());
    while let Some((name, json)) = responses.next().await {
        if let Ok(response) = serde_json::from_slice(&json) {
            decoded.insert(name, response);
        }
    }
    decoded
}

/// The JSON of each node that answers in time. Boxed, so that it is not compiled again for each type of response.
fn responses<'a>(
    nodes: &'a dyn Nodes,
    requests: Vec<(String, Value)>,
    kind: &'a str,
) -> BoxStream<'a, (String, Vec<u8>)> {
    let asked = stream::iter(requests).map(move |(name, request)| async move {
        let json = timeout(NODE_WAIT, ask(nodes, &name, kind, request))
            .await
            .ok()??;
        Some((name, json))
    });
    Box::pin(asked.buffer_unordered(NODES_AT_ONCE).filter_map(ready))
}

async fn ask(nodes: &dyn Nodes, name: &str, kind: &str, request: Value) -> Option<Vec<u8>> {
    let mut stream = nodes.open(&NodeName::new(name), kind, request).await.ok()?;
    stream.sender.finish();
    let mut json = Vec::new();
    while let Some(chunk) = stream.receiver.recv().await.ok()? {
        json.extend_from_slice(&chunk.data);
        if json.len() > RESPONSE_BYTES_MAX {
            return None;
        }
    }
    Some(json)
}
