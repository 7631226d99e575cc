//! Asks an agent for a tunnel through its session, and matches the agent's call to the request.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_proto_node::{OpenTunnel, TunnelFrame};
use fairlead_stream::{Stream, tunnel};
use futures::{StreamExt, stream::BoxStream};
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

use crate::calls::{Calls, Kind, holding};

/// How long an agent that is heard may take to open a tunnel it was asked for.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a tunnel could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// This member does not lead: nodes are connected to the one that does.
    #[error("this member of the control plane does not lead")]
    NotLeading,
    /// The node's agent has no session.
    #[error(
        "node {0} is not connected: see whether `kubectl get nodes` lists it, it is up, and fairlead-agent runs there"
    )]
    NotConnected(String),
    /// The node fell silent before its agent opened it.
    #[error("node {0} has fallen silent: see whether it is up, and reaches the control plane")]
    Silent(String),
    /// The agent is alive, but did not open the tunnel in time.
    #[error(
        "node {0} is heard, but its agent did not answer within {seconds} s: see what it logs, or try again",
        seconds = OPEN_TIMEOUT.as_secs()
    )]
    Deadline(String),
    /// The node has too many tunnels. The text names the limit.
    #[error("{0}")]
    Full(String),
}

struct Asked {
    node: String,
    opened: oneshot::Sender<Result<Stream, OpenError>>,
}

/// The tunnels that were asked for and not opened yet.
#[derive(Default)]
pub(crate) struct Tunnels {
    asked: Mutex<HashMap<String, Asked>>,
}

/// Withdraws a request when its caller stops waiting.
struct Withdraw<'a> {
    tunnels: &'a Tunnels,
    id: String,
}

impl Drop for Withdraw<'_> {
    fn drop(&mut self) {
        self.tunnels.asked().remove(&self.id);
    }
}

impl Tunnels {
    /// Asks a node through its session to open a tunnel, and waits for it. The wait ends early if `silence`
    /// completes.
    pub(crate) async fn open(
        &self,
        node: &str,
        session: &mpsc::Sender<OpenTunnel>,
        kind: &str,
        request: &serde_json::Value,
        silence: impl Future<Output = ()>,
    ) -> Result<Stream, OpenError> {
        let id = uuid::Uuid::new_v4().to_string();
        let (opened, is_open) = oneshot::channel();
        self.asked().insert(
            id.clone(),
            Asked {
                node: node.to_owned(),
                opened,
            },
        );
        let _withdraw = Withdraw {
            tunnels: self,
            id: id.clone(),
        };
        let message = OpenTunnel {
            tunnel_id: id,
            kind: kind.to_owned(),
            request_json: request.to_string().into(),
            window: tunnel::WINDOW_CHUNKS,
        };
        let ask = async {
            session
                .send(message)
                .await
                .map_err(|_| OpenError::NotConnected(node.to_owned()))?;
            // A session that ends drops the requests that it has not passed on.
            tokio::select! {
                biased;
                opened = is_open => opened.ok(),
                () = session.closed() => None,
            }
            .unwrap_or_else(|| Err(OpenError::NotConnected(node.to_owned())))
        };
        tokio::select! {
            biased;
            opened = ask => opened,
            () = silence => Err(OpenError::Silent(node.to_owned())),
            () = tokio::time::sleep(OPEN_TIMEOUT) => Err(OpenError::Deadline(node.to_owned())),
        }
    }

    /// Gives the tunnel that an agent opened to its requester. Returns the frames for the agent.
    pub(crate) async fn accept(
        &self,
        node: &str,
        mut incoming: Streaming<TunnelFrame>,
        calls: &Calls,
    ) -> Result<BoxStream<'static, Result<TunnelFrame, Status>>, Status> {
        let first = tokio::time::timeout(OPEN_TIMEOUT, incoming.message())
            .await
            .map_err(|_| Status::deadline_exceeded("the tunnel's first frame did not come"))??
            .ok_or_else(|| Status::invalid_argument("the tunnel ended before its first frame"))?;
        let asked = {
            let mut asked = self.asked();
            // A node must not even cancel another node's request.
            let is_its_own = asked
                .get(&first.tunnel_id)
                .is_some_and(|asked| asked.node == node);
            if is_its_own {
                asked.remove(&first.tunnel_id)
            } else {
                None
            }
        };
        let asked = asked.ok_or_else(|| Status::not_found("nobody asked for this tunnel"))?;
        let call = match calls.enter(node, Kind::Tunnel) {
            Ok(call) => Arc::new(call),
            Err(status) => {
                let full = OpenError::Full(status.message().to_owned());
                let _given_up = asked.opened.send(Err(full));
                return Err(status);
            }
        };
        let (stream, response) =
            tunnel::accept(first, holding(Arc::clone(&call), incoming).boxed());
        // The requester may have given up meanwhile.
        asked
            .opened
            .send(Ok(stream))
            .map_err(|_| Status::cancelled("nobody waits for this tunnel"))?;
        Ok(holding(call, response).boxed())
    }

    fn asked(&self) -> MutexGuard<'_, HashMap<String, Asked>> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
