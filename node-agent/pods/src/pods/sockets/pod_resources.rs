//! Answers kubelet's pod resources API: which container holds which device.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use fairlead_podspec::{Role, roles};
use fairlead_proto_device_plugin::Device;
use fairlead_proto_device_plugin::pod_resources::{
    AllocatableResourcesResponse, CdiDevice, ClaimResource, ContainerDevices, ContainerResources,
    DynamicResource, GetPodResourcesRequest, GetPodResourcesResponse, ListPodResourcesResponse,
    NumaNode, PodResources, TopologyInfo,
};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use prost::Message as _;
use tonic::Status;

use super::calls::{Call, Reply};
use crate::devices::HEALTHY;
use crate::{Pods, PreparedClaim};

/// The devices of the connected plugins, by resource.
type Offered = BTreeMap<String, Arc<[Device]>>;

pub(super) fn respond(pods: &Pods, call: Call) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let reply = reply(pods, &call).await;
        call.finish(reply).await;
    })
}

async fn reply(pods: &Pods, call: &Call) -> Reply {
    let offered = pods.plugin_devices();
    let method = match call.path.as_str() {
        // The earlier version has only this call, and its fields kept their numbers.
        "/v1alpha1.PodResourcesLister/List" => Some("List"),
        path => path.strip_prefix("/v1.PodResourcesLister/"),
    };
    match method {
        Some("List") => {
            let active = active(pods).await?;
            let pod_resources = active
                .iter()
                .map(|pod| describe(pods, pod, &offered))
                .collect();
            Ok(ListPodResourcesResponse { pod_resources }.encode_to_vec())
        }
        Some("Get") => {
            let GetPodResourcesRequest {
                pod_name,
                pod_namespace,
            } = call.request()?;
            let active = active(pods).await?;
            let pod = active.iter().find(|pod| {
                pod.metadata.name.as_ref() == Some(&pod_name)
                    && pod.metadata.namespace.as_ref() == Some(&pod_namespace)
            });
            let missing = || {
                Status::not_found(format!(
                    "pod {pod_name} in namespace {pod_namespace} not found"
                ))
            };
            let pod_resources = Some(describe(pods, pod.ok_or_else(missing)?, &offered));
            Ok(GetPodResourcesResponse { pod_resources }.encode_to_vec())
        }
        Some("GetAllocatableResources") => {
            let mut devices = Vec::new();
            for (resource, all) in &offered {
                let healthy = all.iter().filter(|device| device.health == HEALTHY);
                devices.extend(healthy.map(|device| of_plugin(resource, &device.id, Some(device))));
            }
            Ok(AllocatableResourcesResponse { devices }.encode_to_vec())
        }
        _ => Err(Status::unimplemented(format!(
            "{} is not served: this socket has the version v1 of the pod resources API",
            call.path
        ))),
    }
}

/// The pods of all runtimes that have not ended. One that is being deleted still holds its devices.
async fn active(pods: &Pods) -> Result<Vec<Arc<Pod>>, Status> {
    let roster = pods.roster.lock().await;
    roster.check_complete()?;
    let present = roster
        .workers
        .values()
        .filter(|entry| !entry.task.is_finished() && !entry.has_ended());
    let all = present.map(|entry| Arc::clone(&entry.desired.borrow().pod));
    Ok(all.filter(|pod| pod.spec.is_some()).collect())
}

/// As kubelet, it leaves out the init containers that run to their end.
fn describe(pods: &Pods, pod: &Pod, offered: &Offered) -> PodResources {
    let lasting = roles(pod).filter(|(role, _)| *role != Role::Init);
    let containers = lasting.map(|(_, container)| {
        let held = pods.devices_of(pod, container);
        let mut devices = Vec::new();
        for (resource, ids) in &held.of_plugins {
            let all = offered.get(resource).into_iter().flat_map(|all| all.iter());
            let by_id: HashMap<_, _> = all.map(|device| (&device.id, device)).collect();
            devices.extend(
                ids.iter()
                    .map(|id| of_plugin(resource, id, by_id.get(id).copied())),
            );
        }
        ContainerResources {
            name: container.name.clone(),
            devices,
            dynamic_resources: held.claims.into_iter().map(of_claim).collect(),
        }
    });
    PodResources {
        name: pod.metadata.name.clone().unwrap_or_default(),
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        containers: containers.collect(),
    }
}

/// Each device has an entry of its own, because each has its own NUMA nodes.
fn of_plugin(resource: &str, id: &str, device: Option<&Device>) -> ContainerDevices {
    let topology = device.and_then(|device| device.topology.as_ref());
    ContainerDevices {
        resource_name: resource.to_owned(),
        device_ids: vec![id.to_owned()],
        topology: topology.map(|topology| TopologyInfo {
            nodes: topology
                .nodes
                .iter()
                .map(|node| NumaNode { id: node.id })
                .collect(),
        }),
    }
}

fn of_claim(claim: PreparedClaim) -> DynamicResource {
    let devices = claim.devices.into_iter().map(|device| ClaimResource {
        cdi_devices: device
            .cdi_names
            .into_iter()
            .map(|name| CdiDevice { name })
            .collect(),
        driver_name: device.driver,
        pool_name: device.pool,
        device_name: device.name,
    });
    DynamicResource {
        claim_name: claim.name,
        claim_namespace: claim.namespace,
        claim_resources: devices.collect(),
    }
}
