//! The usage of running containers and their pods, in the CRI's messages. Each call reads the counters anew.

use std::sync::Arc;

use fairlead_usage::{ContainerLocation, Counters, PodLocation, tree_size_while};
use fairlead_views::usage::Usage;
use jiff::Timestamp;
use k8s_cri::v1 as cri;
use prost::Message as _;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::calls::{Call, Reply};
use super::view::{self, ImageIds, PodView, RunView, by_id, is_selected, nanoseconds};
use crate::Pods;

/// One call at a time walks the writable layers.
static TURN: Semaphore = Semaphore::const_new(1);

/// Where the node's running containers are counted, and their latest rates.
struct Meter {
    views: Vec<PodView>,
    locations: Vec<Arc<PodLocation>>,
    usage: Usage,
    client: mpsc::Sender<Reply>,
}

pub(super) async fn of_container(pods: &Pods, call: &Call) -> Reply {
    let id = call.request::<cri::ContainerStatsRequest>()?.container_id;
    measured(pods, call, move |meter| {
        let run = by_id(view::runs(&meter.views), |run| run.id(), ("container", &id))?;
        let stats = meter.container(run);
        let stats =
            Some(stats.ok_or_else(|| Status::failed_precondition("the container is not running"))?);
        Ok(cri::ContainerStatsResponse { stats }.encode_to_vec())
    })
    .await
}

pub(super) async fn of_containers(pods: &Pods, call: &Call) -> Reply {
    let filter = call
        .request::<cri::ListContainerStatsRequest>()?
        .filter
        .unwrap_or_default();
    measured(pods, call, move |meter| {
        let chosen = view::runs(&meter.views).into_iter().filter(|run| {
            run.id().starts_with(&filter.id)
                && run.pod.id.starts_with(&filter.pod_sandbox_id)
                && is_selected(
                    &run.container(&ImageIds::new()).labels,
                    &filter.label_selector,
                )
        });
        let stats = chosen.filter_map(|run| meter.container(run)).collect();
        Ok(cri::ListContainerStatsResponse { stats }.encode_to_vec())
    })
    .await
}

pub(super) async fn of_sandbox(pods: &Pods, call: &Call) -> Reply {
    let id = call
        .request::<cri::PodSandboxStatsRequest>()?
        .pod_sandbox_id;
    measured(pods, call, move |meter| {
        let pod = by_id(&meter.views, |pod| &pod.id, ("pod sandbox", &id))?;
        let stats = meter.sandbox(pod);
        let stats =
            Some(stats.ok_or_else(|| {
                Status::failed_precondition("no container of the pod is running")
            })?);
        Ok(cri::PodSandboxStatsResponse { stats }.encode_to_vec())
    })
    .await
}

pub(super) async fn of_sandboxes(pods: &Pods, call: &Call) -> Reply {
    let filter = call
        .request::<cri::ListPodSandboxStatsRequest>()?
        .filter
        .unwrap_or_default();
    measured(pods, call, move |meter| {
        let chosen = meter.views.iter().filter(|pod| {
            pod.id.starts_with(&filter.id)
                && is_selected(&pod.sandbox().labels, &filter.label_selector)
        });
        let stats = chosen.filter_map(|pod| meter.sandbox(pod)).collect();
        Ok(cri::ListPodSandboxStatsResponse { stats }.encode_to_vec())
    })
    .await
}

/// Runs `measure` off the async threads, because it walks writable layers.
async fn measured(
    pods: &Pods,
    call: &Call,
    measure: impl FnOnce(&Meter) -> Reply + Send + 'static,
) -> Reply {
    let _turn = turn(&call.replies).await?;
    let meter = Meter {
        views: view::all(pods).await?,
        locations: pods.locations().await,
        usage: pods.usage(),
        client: call.replies.clone(),
    };
    let reply = spawn_blocking(move || measure(&meter)).await;
    reply.map_err(|error| Status::internal(error.to_string()))?
}

async fn turn(client: &mpsc::Sender<Reply>) -> Result<SemaphorePermit<'static>, Status> {
    tokio::select! {
        Ok(turn) = TURN.acquire() => Ok(turn),
        () = client.closed() => Err(Status::cancelled("the client has left")),
    }
}

impl Meter {
    fn location(&self, pod: &PodView) -> Option<&Arc<PodLocation>> {
        self.locations
            .iter()
            .find(|location| location.uid == pod.uid)
    }

    /// The latest rate of a container's processor time, if it has run for two samples.
    fn nanocores(&self, pod: &PodLocation, container: &ContainerLocation) -> Option<u64> {
        let mut pods = self.usage.pods.iter();
        let own = pods.find(|one| one.namespace == pod.namespace && one.name == pod.name)?;
        let (_, rates) = own
            .containers
            .iter()
            .find(|(name, _)| *name == container.name)?;
        Some(rates.cpu_nanocores)
    }

    fn container(&self, run: RunView<'_>) -> Option<cri::ContainerStats> {
        let pod = self.location(run.pod)?;
        let location = pod
            .containers
            .iter()
            .find(|location| location.id == run.id())?;
        let (counters, timestamp) = (
            location.group.counters().ok()?,
            nanoseconds(Timestamp::now()),
        );
        let (bytes, inodes) = tree_size_while(&location.writable, || !self.client.is_closed());
        let container = run.container(&ImageIds::new());
        Some(cri::ContainerStats {
            attributes: Some(cri::ContainerAttributes {
                id: container.id,
                metadata: container.metadata,
                labels: container.labels,
                annotations: container.annotations,
            }),
            cpu: Some(cpu(&counters, self.nanocores(pod, location), timestamp)),
            memory: Some(memory(&counters, timestamp)),
            writable_layer: Some(cri::FilesystemUsage {
                timestamp,
                fs_id: Some(cri::FilesystemIdentifier {
                    mountpoint: location.writable.to_string_lossy().into_owned(),
                }),
                used_bytes: Some(wrapped(bytes)),
                inodes_used: Some(wrapped(inodes)),
            }),
            swap: Some(cri::SwapUsage {
                timestamp,
                swap_available_bytes: None,
                swap_usage_bytes: Some(wrapped(counters.swap_bytes)),
            }),
        })
    }

    fn sandbox(&self, pod: &PodView) -> Option<cri::PodSandboxStats> {
        let location = self.location(pod)?;
        let (counters, timestamp) = (
            location.group.counters().ok()?,
            nanoseconds(Timestamp::now()),
        );
        let rates = location
            .containers
            .iter()
            .map(|one| self.nanocores(location, one));
        let nanocores: Option<u64> = rates.sum();
        let sandbox = pod.sandbox();
        Some(cri::PodSandboxStats {
            attributes: Some(cri::PodSandboxAttributes {
                id: sandbox.id,
                metadata: sandbox.metadata,
                labels: sandbox.labels,
                annotations: sandbox.annotations,
            }),
            linux: Some(cri::LinuxPodSandboxStats {
                cpu: Some(cpu(&counters, nanocores, timestamp)),
                memory: Some(memory(&counters, timestamp)),
                network: None,
                process: Some(cri::ProcessUsage {
                    timestamp,
                    process_count: Some(wrapped(location.group.tasks())),
                }),
                containers: pod
                    .runs()
                    .into_iter()
                    .filter_map(|run| self.container(run))
                    .collect(),
            }),
            windows: None,
        })
    }
}

fn cpu(counters: &Counters, nanocores: Option<u64>, timestamp: i64) -> cri::CpuUsage {
    cri::CpuUsage {
        timestamp,
        usage_core_nano_seconds: Some(wrapped(counters.cpu_ns)),
        usage_nano_cores: nanocores.map(wrapped),
    }
}

fn memory(counters: &Counters, timestamp: i64) -> cri::MemoryUsage {
    let available = |limit: u64| wrapped(limit.saturating_sub(counters.working_set_bytes));
    cri::MemoryUsage {
        timestamp,
        working_set_bytes: Some(wrapped(counters.working_set_bytes)),
        available_bytes: counters.limit_bytes.map(available),
        usage_bytes: Some(wrapped(counters.usage_bytes)),
        rss_bytes: Some(wrapped(counters.rss_bytes)),
        page_faults: Some(wrapped(counters.faults[0])),
        major_page_faults: Some(wrapped(counters.faults[1])),
    }
}

fn wrapped(value: u64) -> cri::UInt64Value {
    cri::UInt64Value { value }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn call_waits_for_the_one_before_it_unless_its_client_leaves() {
        let (client, listener) = mpsc::channel(1);
        let _first = turn(&client).await.unwrap();
        assert!(turn(&client).now_or_never().is_none());
        drop(listener);
        assert!(turn(&client).await.is_err());
    }
}
