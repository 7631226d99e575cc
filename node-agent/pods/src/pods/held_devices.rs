//! Tells monitoring agents which devices the node has, and which containers hold them.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_proto_device_plugin::Device;
use k8s_openapi::api::core::v1::{Container, Pod};

use super::Pods;
use crate::PreparedClaim;

/// The devices of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerDevices {
    /// The ids of device plugins' devices, by resource.
    pub of_plugins: BTreeMap<String, Vec<String>>,
    /// The claims that it names, each with only the devices of its requests.
    pub claims: Vec<PreparedClaim>,
}

impl Pods {
    /// What a container holds now. That is nothing before its pod has started, and after it has ended.
    pub fn devices_of(&self, pod: &Pod, container: &Container) -> ContainerDevices {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let claims = self.shared.claims.of_container(pod, container);
        ContainerDevices {
            of_plugins: self.shared.devices.ids_of(uid, &container.name),
            claims: claims.unwrap_or_default(),
        }
    }

    /// All devices of the device plugins that are connected, by resource.
    pub fn plugin_devices(&self) -> BTreeMap<String, Arc<[Device]>> {
        self.shared.devices.all()
    }
}
