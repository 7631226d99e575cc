//! The map entries of this node's pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use aya::maps::MapError;
use fairlead_dataplane_common::{EndpointEntry, EndpointKey, PodEntry, maps as names};
use fairlead_plan::entries::PodEntries;

use super::Tables;
use super::access::{collect, insert, remove};
use super::error::Error;

impl Tables {
    /// Lets packets reach a pod, and lets it send.
    pub fn set_pod(&mut self, pod: &PodEntries) -> Result<(), Error> {
        let guard = PodEntry {
            addresses: pod.addresses,
            vpc: pod.vpc,
            flags: pod.flags(),
            alias: pod.alias,
        };
        if let Some(cookie) = pod.netns_cookie {
            if pod.vpc != 0 {
                insert(&mut self.netns, names::NETNS, cookie, pod.vpc)?;
            }
            insert(
                &mut self.netns_pods,
                names::NETNS_PODS,
                cookie,
                pod.interface,
            )?;
        }
        insert(&mut self.pods, names::PODS, pod.interface, guard)?;
        let endpoint = EndpointEntry {
            ifindex: pod.interface,
            mac: pod.mac,
            flags: pod.flags(),
        };
        for key in pod.keys() {
            insert(&mut self.endpoints, names::ENDPOINTS, key, endpoint)?;
        }
        Ok(())
    }

    /// The reverse of [`Self::set_pod`].
    pub fn remove_pod(&mut self, pod: &PodEntries) -> Result<(), Error> {
        for key in pod.keys() {
            remove(&mut self.endpoints, names::ENDPOINTS, &key)?;
        }
        if let Some(cookie) = pod.netns_cookie {
            remove(&mut self.netns, names::NETNS, &cookie)?;
            remove(&mut self.netns_pods, names::NETNS_PODS, &cookie)?;
        }
        remove(&mut self.pods, names::PODS, &pod.interface)
    }

    /// Whether the pod behind `interface` has this `POD_*` flag.
    pub(crate) fn has_flag(&self, interface: u32, flag: u16) -> bool {
        let pod = self.pods.get(&interface, 0);
        pod.is_ok_and(|pod| pod.flags & flag != 0)
    }

    /// Whether a pod of this node has the address.
    pub fn has_endpoint(&self, vpc: u32, address: IpAddr) -> Result<bool, Error> {
        let address = address.into();
        match self.endpoints.get(&EndpointKey { address, vpc }, 0) {
            Ok(_) => Ok(true),
            Err(MapError::KeyNotFound) => Ok(false),
            Err(error) => Err(Error::of("read", names::ENDPOINTS)(error)),
        }
    }

    /// Removes the entries of all pods except `kept`.
    pub fn retain_pods(&mut self, kept: &[PodEntries]) -> Result<(), Error> {
        for (key, _) in self.reachable_pods()? {
            if !kept.iter().any(|pod| pod.keys().any(|kept| kept == key)) {
                remove(&mut self.endpoints, names::ENDPOINTS, &key)?;
            }
        }
        let guards: BTreeMap<u32, PodEntry> = collect(self.pods.iter(), names::PODS)?;
        for interface in guards.into_keys() {
            if !kept.iter().any(|pod| pod.interface == interface) {
                remove(&mut self.pods, names::PODS, &interface)?;
            }
        }
        for (map, name) in [
            (&mut self.netns, names::NETNS),
            (&mut self.netns_pods, names::NETNS_PODS),
        ] {
            let namespaces: BTreeMap<u64, u32> = collect(map.iter(), name)?;
            for cookie in namespaces.into_keys() {
                if !kept.iter().any(|pod| pod.netns_cookie == Some(cookie)) {
                    remove(map, name, &cookie)?;
                }
            }
        }
        Ok(())
    }
}
