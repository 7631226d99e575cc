//! The size of tenants' endpoints. A plan has none, but each of its upstreams later gets a copy of its Service's.

use std::collections::HashMap;

use fairlead_api::host_rights::HostRights;
use fairlead_objects::ObjectName;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::{changes::Changes, expansion::ELEMENT_BYTES, wiring::SERVICE_LABEL};

/// An endpoint without its names.
const ENDPOINT_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct Endpoints {
    /// By the Service, for IPv4 and for IPv6.
    bytes: HashMap<ObjectName, [usize; 2]>,
    /// The Services whose [cost](Self::cost) has changed in the last update.
    pub(crate) changed: Vec<ObjectName>,
}

impl Endpoints {
    pub(crate) fn update(
        &mut self,
        Changes { before, now }: Changes<'_>,
        rights: &HostRights,
        have_rights_changed: bool,
    ) {
        let mut earlier = HashMap::new();
        let mut slices = Vec::new();
        if have_rights_changed {
            earlier.extend(self.bytes.keys().map(|one| (one.clone(), self.cost(one))));
            self.bytes.clear();
            slices.extend(now.endpoint_slices.iter().map(|slice| (slice, true)));
        } else if rights.separates_any() {
            for (_, old, new) in now.endpoint_slices.since(&before.endpoint_slices) {
                slices.extend(old.map(|slice| (slice, false)));
                slices.extend(new.map(|slice| (slice, true)));
            }
        }
        for (slice, is_new) in slices {
            let Some(service) = tenants_service(slice, rights) else {
                continue;
            };
            let cost = self.cost(&service);
            earlier.entry(service.clone()).or_insert(cost);
            let both = self.bytes.entry(service.clone()).or_default();
            let own = &mut both[usize::from(slice.address_type == "IPv6")];
            match is_new {
                true => *own += bytes_of(slice),
                false => *own -= bytes_of(slice),
            }
            if *both == [0; 2] {
                self.bytes.remove(&service);
            }
        }
        earlier.retain(|service, cost| *cost != self.cost(service));
        self.changed = earlier.into_keys().collect();
    }

    /// Of one copy, which has one family. It is a power of two, so that a new pod seldom changes it.
    pub(crate) fn cost(&self, service: &ObjectName) -> usize {
        let both = self.bytes.get(service);
        both.map_or(0, |[ipv4, ipv6]| ipv4.max(ipv6).next_power_of_two())
    }
}

fn tenants_service(slice: &EndpointSlice, rights: &HostRights) -> Option<ObjectName> {
    let namespace = slice.metadata.namespace.as_deref()?;
    let service = slice.metadata.labels.as_ref()?.get(SERVICE_LABEL)?;
    (rights.is_tenant(namespace)).then(|| ObjectName::new(namespace, service))
}

fn bytes_of(slice: &EndpointSlice) -> usize {
    let endpoints = slice.endpoints.iter().flatten().map(|endpoint| {
        let pod = endpoint.target_ref.iter().flat_map(|target| &target.name);
        let names: usize = pod.chain(&endpoint.node_name).map(String::len).sum();
        endpoint.addresses.len().max(1) * (ENDPOINT_BYTES + names)
    });
    let ports = slice.ports.as_ref().map_or(0, Vec::len);
    (1 + ports) * ELEMENT_BYTES + endpoints.sum::<usize>()
}
