//! Answers the CRI's calls that only read, and refuses the others.

use fairlead_api::runtime_class::EMBEDDED_HANDLERS;
use futures::future::BoxFuture;
use k8s_cri::v1 as cri;
use prost::Message as _;
use tonic::Status;

use super::calls::{Call, Reply};
use super::view::{self, Labels, PodView, by_id, is_selected, nanoseconds};
use super::{events, images, stats};
use crate::Pods;

/// The verbs with which the names of the calls begin that change something, or reach into a container.
const CHANGING: [&str; 12] = [
    "Attach",
    "Checkpoint",
    "Create",
    "Exec",
    "PortForward",
    "Pull",
    "Remove",
    "Reopen",
    "Run",
    "Start",
    "Stop",
    "Update",
];

pub(super) fn respond(pods: &Pods, call: Call) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let reply = if call.path == "/runtime.v1.RuntimeService/GetContainerEvents" {
            Err(events::follow(pods, &call.replies).await)
        } else {
            reply(pods, &call).await
        };
        call.finish(reply).await;
    })
}

async fn reply(pods: &Pods, call: &Call) -> Reply {
    let services = ["/runtime.v1.RuntimeService/", "/runtime.v1.ImageService/"];
    let method = services
        .into_iter()
        .find_map(|service| call.path.strip_prefix(service));
    Ok(match method.unwrap_or_default() {
        "Version" => version().encode_to_vec(),
        "Status" => status().encode_to_vec(),
        "RuntimeConfig" => {
            let cgroup_driver = cri::CgroupDriver::Cgroupfs.into();
            let linux = Some(cri::LinuxRuntimeConfiguration { cgroup_driver });
            cri::RuntimeConfigResponse { linux }.encode_to_vec()
        }
        "ListPodSandbox" => list_sandboxes(pods, call).await?,
        "PodSandboxStatus" => sandbox_status(pods, call).await?,
        "ListContainers" => list_containers(pods, call).await?,
        "ContainerStatus" => container_status(pods, call).await?,
        "ContainerStats" => stats::of_container(pods, call).await?,
        "ListContainerStats" => stats::of_containers(pods, call).await?,
        "PodSandboxStats" => stats::of_sandbox(pods, call).await?,
        "ListPodSandboxStats" => stats::of_sandboxes(pods, call).await?,
        "ListImages" => images::list(pods, call).await?,
        "ImageStatus" => images::status(pods, call).await?,
        "ImageFsInfo" => images::filesystem(pods),
        method if CHANGING.iter().any(|verb| method.starts_with(verb)) => {
            return Err(Status::permission_denied(format!(
                "{method} is refused: this socket only reads, because the node's agent alone runs its pods; use \
                 kubectl, or netctl image"
            )));
        }
        _ => {
            return Err(Status::unimplemented(format!(
                "{} is not served: this socket has the lists, statuses, stats and events of the CRI v1",
                call.path
            )));
        }
    })
}

fn version() -> cri::VersionResponse {
    cri::VersionResponse {
        // That of kubelet's API, which all runtimes answer.
        version: "0.1.0".to_owned(),
        runtime_name: EMBEDDED_HANDLERS[0].to_owned(),
        runtime_version: env!("CARGO_PKG_VERSION").to_owned(),
        runtime_api_version: "v1".to_owned(),
    }
}

/// The agent serves the socket only after it has opened the runtime and the dataplane.
fn status() -> cri::StatusResponse {
    let conditions = ["RuntimeReady", "NetworkReady"].map(|name| cri::RuntimeCondition {
        r#type: name.to_owned(),
        status: true,
        ..Default::default()
    });
    cri::StatusResponse {
        status: Some(cri::RuntimeStatus {
            conditions: conditions.into(),
        }),
        ..Default::default()
    }
}

async fn list_sandboxes(pods: &Pods, call: &Call) -> Reply {
    let filter = call
        .request::<cri::ListPodSandboxRequest>()?
        .filter
        .unwrap_or_default();
    let views = view::all(pods).await?;
    let begun = views.iter().filter(|pod| pod.has_begun());
    let items = Vec::from_iter(begun.map(PodView::sandbox).filter(|one| {
        one.id.starts_with(&filter.id)
            && filter
                .state
                .as_ref()
                .is_none_or(|asked| asked.state == one.state)
            && is_selected(&one.labels, &filter.label_selector)
    }));
    Ok(cri::ListPodSandboxResponse { items }.encode_to_vec())
}

async fn sandbox_status(pods: &Pods, call: &Call) -> Reply {
    let request: cri::PodSandboxStatusRequest = call.request()?;
    let begun = view::all(pods)
        .await?
        .into_iter()
        .filter(PodView::has_begun);
    let pod = by_id(
        begun,
        |pod| &pod.id,
        ("pod sandbox", &request.pod_sandbox_id),
    )?;
    let netns = pods.shared.config.pod_netns(&pod.uid);
    let info = request
        .verbose
        .then(|| ("info".to_owned(), pod.info(&netns).to_string()));
    let response = cri::PodSandboxStatusResponse {
        status: Some(pod.status()),
        info: Labels::from_iter(info),
        timestamp: nanoseconds(jiff::Timestamp::now()),
        ..Default::default()
    };
    Ok(response.encode_to_vec())
}

async fn list_containers(pods: &Pods, call: &Call) -> Reply {
    let filter = call
        .request::<cri::ListContainersRequest>()?
        .filter
        .unwrap_or_default();
    let image_ids = images::ids(pods).await?;
    let views = view::all(pods).await?;
    let all = view::runs(&views)
        .into_iter()
        .map(|run| run.container(&image_ids));
    let containers = Vec::from_iter(all.filter(|one| {
        one.id.starts_with(&filter.id)
            && one.pod_sandbox_id.starts_with(&filter.pod_sandbox_id)
            && filter
                .state
                .as_ref()
                .is_none_or(|asked| asked.state == one.state)
            && is_selected(&one.labels, &filter.label_selector)
    }));
    Ok(cri::ListContainersResponse { containers }.encode_to_vec())
}

async fn container_status(pods: &Pods, call: &Call) -> Reply {
    let request: cri::ContainerStatusRequest = call.request()?;
    let image_ids = images::ids(pods).await?;
    let views = view::all(pods).await?;
    let run = by_id(
        view::runs(&views),
        |run| run.id(),
        ("container", &request.container_id),
    )?;
    Ok(run.status(&image_ids, request.verbose).encode_to_vec())
}
