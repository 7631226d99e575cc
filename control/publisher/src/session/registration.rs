//! Enters a node's new session in the registry, and removes it at its end.

use std::sync::Arc;

use fairlead_api::Generation;
use fairlead_proto_node::{AgentMessage, Hello};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};
use tracing::info;

use super::{Outgoing, Queued, Session};
use crate::{
    calls::Call,
    reports::Reports,
    shared::{SessionHandle, Shared},
};

/// How many tunnels may be asked of a node before its session has passed them on.
const TUNNELS_MAX: usize = 16;

impl Shared {
    /// Starts the session of a node that was registered, ending an older one of it.
    pub(crate) fn begin_session(
        self: Arc<Self>,
        hello: Hello,
        incoming: Streaming<AgentMessage>,
        reports: Reports,
        call: Arc<Call>,
    ) -> Result<Queued, Status> {
        let (node, held) = (hello.node_name.clone(), Generation(hello.generation));
        let (outgoing, received) = Outgoing::new();
        let (sender, tunnels) = mpsc::channel(TUNNELS_MAX);
        let serial = uuid::Uuid::new_v4();
        self.sessions().insert(
            node.clone(),
            SessionHandle {
                serial,
                tunnels: sender,
            },
        );
        // If this member lost the lead since the first check, the sessions are cleared or being cleared.
        if let Err(status) = self.require_lead() {
            self.sessions().remove(&node);
            return Err(status);
        }
        self.progress.connected(&node, held);
        self.liveness.heard_of(&node);
        self.loads.begin(&node, serial);
        info!(node, generation = held.0, "session begins");
        let session = Session {
            shared: Arc::clone(&self),
            hello,
            outgoing,
            tunnels,
        };
        tokio::spawn(async move {
            let has_left = session.run(incoming, reports).await;
            drop(call);
            self.loads.end(&node, serial);
            let mut sessions = self.sessions();
            if sessions
                .get(&node)
                .is_none_or(|current| current.serial == serial)
            {
                sessions.remove(&node);
                self.progress.disconnected(&node);
                if has_left {
                    self.liveness.left(&node);
                }
            }
        });
        Ok(received)
    }
}
