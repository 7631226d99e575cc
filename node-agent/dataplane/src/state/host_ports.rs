//! The pods' host ports, and the node addresses at which they answer.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use fairlead_plan::desired::{Desired, Scope, Touched};
use fairlead_plan::local::host_ports::{Connected, HostPort};
use fairlead_plan::policies::{Extent, LocalPod};
use fairlead_types::{NodeName, VpcId};

use super::State;
use crate::Error;

impl State {
    /// Records the host ports that pods request, by uid, and activates those of connected pods.
    pub(crate) fn set_host_ports(
        &mut self,
        asked: HashMap<String, Vec<HostPort>>,
    ) -> Result<(), Error> {
        if self.host_ports.asked == asked {
            return Ok(());
        }
        self.host_ports.asked = asked;
        self.follow_host_ports()
    }

    /// Records whether a pod uses the host's network, where it binds its host ports itself.
    pub(crate) fn set_at_host(&mut self, uid: &str, is_there: bool) {
        if is_there {
            self.host_ports.at_host.insert(uid.to_owned());
        } else {
            self.host_ports.at_host.remove(uid);
        }
    }

    /// Fails if another pod holds a host port that this pod requests.
    pub(crate) fn check_host_ports(&self, uid: &str) -> Result<(), Error> {
        let connected = self.observed.policies.pods.values();
        let connected = connected.map(|pod| (&*pod.uid, self.name_of(pod)));
        let at_host = self.host_ports.at_host.iter().map(|uid| {
            let name = self.pod_names.get(uid);
            (&**uid, name.map_or_else(|| uid.clone(), text))
        });
        Ok(self.host_ports.check(uid, connected.chain(at_host))?)
    }

    /// Adds this node's addresses and current host port services to `desired`, which must hold only
    /// the control plane's state.
    pub(super) fn add_own(&self, desired: &mut Desired) {
        // A standalone balancer, which has no pods, keeps its VIPs' other ports closed.
        let has_pods = !self.local.pod_ranges.is_empty();
        desired.set_host_addresses(&self.local.addresses, has_pods);
        desired.deny_unlisted(&self.local.addresses);
        let Some((node, _)) = desired.own() else {
            return;
        };
        let node: NodeName = node.clone();
        let addresses: Vec<_> = desired.own_addresses().collect();
        let pods = self.observed.policies.pods.values();
        let pods = pods.map(|pod| Connected {
            uid: &pod.uid,
            name: self.name_of(pod),
            vpc: VpcId(pod.entries.vpc),
            addresses: pod.entries.locations().map(|(_, at)| at.into()).collect(),
        });
        let services = self.host_ports.services(pods, &node, &addresses);
        desired.set_own_services(services);
    }

    /// Records the host's addresses and updates the maps.
    pub(crate) fn set_addresses(&mut self, addresses: BTreeSet<IpAddr>) -> Result<(), Error> {
        self.local.addresses = addresses;
        self.follow_host_ports()
    }

    /// Updates the maps for the current host ports and host addresses.
    pub(crate) fn follow_host_ports(&mut self) -> Result<(), Error> {
        // Leave the maps unchanged until the control plane sends a state.
        let Some(before) = self.desired.clone() else {
            return Ok(());
        };
        let mut desired = before.clone();
        desired.set_own_services(BTreeMap::new());
        self.add_own(&mut desired);
        if !desired.subjects.ptr_eq(&before.subjects) {
            self.enter_policies(&desired, &Extent::Everything)?;
            if let Some(held) = &mut self.desired {
                held.subjects.clone_from(&desired.subjects);
            }
        }
        let mut touched = Touched::default();
        desired.touch_own_services(&before, &mut touched);
        let scope = if desired.further_addresses() != before.further_addresses() {
            Scope::Everything
        } else if touched.services.is_empty() {
            return Ok(());
        } else {
            Scope::Services(touched)
        };
        self.settle()?;
        self.enter(&desired, scope, self.observed.generation)?;
        self.desired = Some(desired);
        Ok(())
    }

    fn name_of(&self, pod: &LocalPod) -> String {
        let name = pod.name.as_ref().or_else(|| self.pod_names.get(&pod.uid));
        name.map_or_else(|| pod.uid.clone(), text)
    }
}

fn text((namespace, name): &(String, String)) -> String {
    format!("{namespace}/{name}")
}
