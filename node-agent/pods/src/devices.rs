//! Gives containers the devices of device plugins.
//!
//! A pod's directory records which devices its containers hold, so they keep them across restarts of the agent,
//! the plugin and the machine.

mod choice;
mod registry;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use fairlead_api::footprint::Side;
use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use fairlead_podspec::{Role, roles};
use fairlead_proto_device_plugin::{
    AllocateRequest, Allocation, Device, DeviceChoice, DeviceIds, PreferredAllocationRequest,
};
use fairlead_runtime::Config;
use k8s_openapi::api::core::v1::{Container, Pod};
use tokio::sync::{Mutex, watch};

use self::choice::DeviceRequest;
pub(crate) use self::choice::HEALTHY;
use self::registry::{Plugin, Registry};
use crate::Availability;

/// In a pod's data directory: a [`Share`] by container.
const SHARES_FILE: &str = "devices.json";

/// The devices of one container.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Share {
    /// By resource.
    ids: BTreeMap<String, Vec<String>>,
    numa_node: Option<i64>,
}

/// What the plugins say that a container needs.
#[derive(Default)]
pub(crate) struct Grant {
    pub(crate) allocations: Vec<Allocation>,
    pub(crate) numa_node: Option<i64>,
}

pub(crate) struct Devices {
    config: Arc<Config>,
    registry: Arc<Registry>,
    /// One container chooses at a time.
    granting: Mutex<()>,
}

impl Devices {
    /// Also returns the server that plugins register with.
    pub(crate) fn open(
        config: &Arc<Config>,
        availability: watch::Sender<Availability>,
    ) -> io::Result<(Self, impl Future<Output = ()> + use<>)> {
        let (registry, listener) = Registry::open(config, availability)?;
        let devices = Self {
            config: Arc::clone(config),
            registry: Arc::clone(&registry),
            granting: Mutex::new(()),
        };
        Ok((devices, registry.serve(listener)))
    }

    /// Prepares the devices for a run of the container. Its first run chooses them.
    pub(crate) async fn grant(&self, pod: &Pod, container: &Container) -> Result<Grant, String> {
        let mut wanted = Vec::new();
        for (resource, amount) in Side::Limits.of(container.resources.as_ref()) {
            if let Ok(count @ 1..) = usize::try_from(amount.value())
                && let Some(plugin) = self.registry.plugin(&resource)
            {
                wanted.push((plugin?, count));
            }
        }
        if wanted.is_empty() {
            return Ok(Grant::default());
        }
        let mut share = self.share(pod, &container.name, &wanted).await?;
        let mut allocations = Vec::new();
        for (plugin, _) in &wanted {
            let ids = DeviceIds {
                ids: share.ids.remove(&plugin.resource).unwrap_or_default(),
            };
            let request = AllocateRequest {
                containers: vec![ids.clone()],
            };
            allocations.extend(
                plugin
                    .call("Allocate", plugin.client().allocate(request))
                    .await?
                    .containers,
            );
            if plugin.options.pre_start_required {
                plugin
                    .call(
                        "PreStartContainer",
                        plugin.client().pre_start_container(ids),
                    )
                    .await?;
            }
        }
        Ok(Grant {
            allocations,
            numa_node: share.numa_node,
        })
    }

    /// The devices that a container holds, by resource.
    pub(crate) fn ids_of(&self, uid: &str, container: &str) -> BTreeMap<String, Vec<String>> {
        let share = shares(&self.config.pod_data_dir(uid)).remove(container);
        share.unwrap_or_default().ids
    }

    /// The devices of all connected plugins, by resource.
    pub(crate) fn all(&self) -> BTreeMap<String, Arc<[Device]>> {
        self.registry.devices()
    }

    /// Frees the devices of a pod that has ended.
    pub(crate) fn release(&self, uid: &str) -> io::Result<()> {
        remove_file_if_any(&self.config.pod_data_dir(uid).join(SHARES_FILE))
    }

    async fn share(
        &self,
        pod: &Pod,
        container: &str,
        wanted: &[(Plugin, usize)],
    ) -> Result<Share, String> {
        let _guard = self.granting.lock().await;
        let dir = self
            .config
            .pod_data_dir(pod.metadata.uid.as_deref().unwrap_or_default());
        let mut own = shares(&dir);
        if let Some(share) = own.get(container) {
            return Ok(share.clone());
        }
        let pods = fs::read_dir(self.config.data_dir.join("pods"))
            .into_iter()
            .flatten()
            .flatten();
        let others = pods.map(|pod| pod.path()).filter(|other| *other != dir);
        let mut taken = Vec::from_iter(others.flat_map(|other| shares(&other).into_values()));
        // An init container has ended before the next one starts.
        let mut reusable = Vec::new();
        for (role, one) in roles(pod) {
            let list = if role == Role::Init {
                &mut reusable
            } else {
                &mut taken
            };
            list.extend(own.get(&one.name).cloned());
        }
        let device_requests = Vec::from_iter(wanted.iter().map(|(plugin, count)| {
            let ids = |shares: &[Share]| {
                BTreeSet::from_iter(
                    shares
                        .iter()
                        .filter_map(|share| share.ids.get(&plugin.resource))
                        .flatten()
                        .cloned(),
                )
            };
            DeviceRequest::new(
                &plugin.resource,
                *count,
                &plugin.devices,
                &ids(&taken),
                &ids(&reusable),
            )
        }));
        let numa_node = choice::numa_node(&device_requests, self.config.settings.topology)?;
        let mut share = Share {
            numa_node,
            ..Share::default()
        };
        for (device_request, (plugin, _)) in device_requests.iter().zip(wanted) {
            let choice = device_request.choice(numa_node);
            let preferred = preference(plugin, &choice).await?;
            share
                .ids
                .insert(plugin.resource.clone(), choice::pick(choice, preferred));
        }
        own.insert(container.to_owned(), share.clone());
        let bytes = serde_json::to_vec(&own).expect("shares are plain data");
        write_atomically(&dir.join(SHARES_FILE), &bytes, Survives::ProcessCrash)
            .map_err(|error| format!("cannot record the devices: {error}"))?;
        Ok(share)
    }
}

async fn preference(plugin: &Plugin, choice: &DeviceChoice) -> Result<Vec<String>, String> {
    if !plugin.options.get_preferred_allocation_available {
        return Ok(Vec::new());
    }
    let request = PreferredAllocationRequest {
        containers: vec![choice.clone()],
    };
    let response = plugin
        .call(
            "GetPreferredAllocation",
            plugin.client().get_preferred_allocation(request),
        )
        .await?;
    Ok(response
        .containers
        .into_iter()
        .flat_map(|one| one.ids)
        .collect())
}

fn shares(pod_dir: &Path) -> BTreeMap<String, Share> {
    let bytes = fs::read(pod_dir.join(SHARES_FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}
