//! Finds the pod and the container for `exec`, `attach` and `port-forward`.

use std::sync::Arc;

use fairlead_api::volume_backup::mover::is_mover;
use fairlead_runtime::{PodState, Runtime, port, read_sandbox};
use fairlead_shim::protocol::Phase;
use fairlead_stream::Stream;
use fairlead_stream::pod::{PodId, PortRequest, ProcessRequest};
use tokio::sync::OwnedSemaphorePermit;

use super::Pods;
use crate::namespace_work::NamespaceWork;

impl Pods {
    /// Runs a command in a container, and ends it if `stream` is cancelled. Failures go to `stream`.
    pub async fn exec(&self, request: ProcessRequest, stream: Stream) {
        if request.command.is_empty() {
            return stream.sender.fail("the command is empty");
        }
        self.serve(request, stream).await;
    }

    /// Connects `stream` to a container's main process. Failures go to `stream`.
    pub async fn attach(&self, request: ProcessRequest, stream: Stream) {
        let command = Vec::new();
        self.serve(ProcessRequest { command, ..request }, stream)
            .await;
    }

    /// Connects `stream` to a TCP port in a pod. Failures go to `stream`.
    pub async fn forward_port(&self, request: PortRequest, stream: Stream) {
        let PortRequest { pod, port, address } = request;
        let _permit = match self.permit(&pod, NamespaceWork::stream).await {
            Ok(permit) => permit,
            Err(reason) => return stream.sender.fail(reason),
        };
        let connected = async {
            self.running_pod(&pod).await?;
            let sandbox = read_sandbox(&self.shared.config.pod_run_dir(&pod.uid));
            let netns = sandbox.map_err(|error| error.to_string())?.netns;
            let socket = port::connect(netns, address, port).await;
            let host = address.map_or("localhost".to_owned(), |address| address.to_string());
            socket.map_err(|error| format!("cannot connect to {host}:{port} in the pod: {error}"))
        };
        match connected.await {
            Ok(socket) => port::relay(socket, stream).await,
            Err(reason) => stream.sender.fail(reason),
        }
    }

    async fn serve(&self, request: ProcessRequest, stream: Stream) {
        let _permit = match self.permit(&request.pod, NamespaceWork::session).await {
            Ok(permit) => permit,
            Err(reason) => return stream.sender.fail(reason),
        };
        let (runtime, state) = match self.running_pod(&request.pod).await {
            Ok(found) => found,
            Err(reason) => return stream.sender.fail(reason),
        };
        let mut running = state
            .containers
            .iter()
            .filter(|run| matches!(run.phase, Phase::Running { .. }));
        let Some(run) = running.find(|run| run.record.name == request.container) else {
            return stream
                .sender
                .fail(format!("container {} is not running", request.container));
        };
        let served = runtime.serve(
            &request.pod.uid,
            &run.record,
            &request.command,
            request.stdio,
            stream,
        );
        served.await;
    }

    /// Takes one of a tenant's permits. Any other pod needs none.
    async fn permit(
        &self,
        pod: &PodId,
        take: fn(&NamespaceWork) -> Result<OwnedSemaphorePermit, String>,
    ) -> Result<Option<OwnedSemaphorePermit>, String> {
        let roster = self.roster.lock().await;
        let entry = roster.workers.get(&pod.uid).filter(|entry| entry.is(pod));
        let work = entry.and_then(|entry| entry.tenants_work(&self.shared));
        work.as_deref().map(take).transpose()
    }

    async fn running_pod(&self, pod: &PodId) -> Result<(Arc<dyn Runtime>, PodState), String> {
        let roster = self.roster.lock().await;
        let entry = roster.workers.get(&pod.uid).filter(|entry| entry.is(pod));
        if entry.is_some_and(|entry| is_mover(&entry.desired.borrow().pod)) {
            return Err(
                "nobody may enter a backup's mover, which runs as root: read its log".to_owned(),
            );
        }
        let found = entry.map(|entry| (Arc::clone(&entry.runtime), entry.state.borrow().clone()));
        found
            .filter(|(_, state)| state.alive)
            .ok_or_else(|| "the pod is not running".to_owned())
    }
}
