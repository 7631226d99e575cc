//! The sockets at which monitoring agents ask about the node's pods: the CRI's, and kubelet's for pod resources.
//!
//! Both only read. Each response is made from the workers' latest states, so nothing is kept or done between calls.

mod calls;
mod cri;
mod events;
mod images;
mod pod_resources;
mod stats;
mod view;

use std::path::Path;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tonic::Status;

use self::calls::Call;
use super::{Pods, Roster};
use crate::root_socket;

type Handler = fn(&Pods, Call) -> BoxFuture<'_, ()>;

impl Pods {
    /// Serves both sockets. Never returns: the node works without one that cannot be made.
    pub fn serve_sockets(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let config = &self.shared.config;
            let paths = [config.cri_socket(), config.pod_resources_socket()];
            let (of_cri, cri_calls) = mpsc::channel(1);
            let (of_resources, resources_calls) = mpsc::channel(1);
            tokio::join!(
                listen(&paths[0], of_cri),
                listen(&paths[1], of_resources),
                respond_to_all(self, cri_calls, cri::respond),
                respond_to_all(self, resources_calls, pod_resources::respond),
            );
            std::future::pending().await
        })
    }
}

impl Roster {
    /// A list without the pods that an earlier agent has left would say that they have ended.
    fn check_complete(&self) -> Result<(), Status> {
        if self.left_behind.is_empty() {
            return Ok(());
        }
        Err(Status::unavailable(
            "the agent has just started, and waits for the control plane to name its pods",
        ))
    }
}

async fn listen(path: &Path, calls: mpsc::Sender<Call>) {
    let served = match root_socket::bind(path).await {
        Ok(listener) => calls::serve(listener, calls).await,
        Err(error) => Err(error.to_string()),
    };
    if let Err(why) = served {
        tracing::warn!(path = %path.display(), why, "cannot serve this socket to monitoring agents");
    }
}

/// Answers all calls at once, because one for events lasts as long as its client.
async fn respond_to_all(pods: &Pods, mut calls: mpsc::Receiver<Call>, respond: Handler) {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(call) = calls.recv() => open.push(respond(pods, call)),
            Some(()) = open.next() => {}
            else => return,
        }
    }
}
