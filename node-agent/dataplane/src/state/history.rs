//! Remembers pods that have gone, until flow history has named their last packets.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;

use fairlead_dataplane_common::Address;
use fairlead_dataplane_common::history::{Key, SERVES};
use fairlead_plan::desired::{Changes, Desired, Endpoint, Subject};
use fairlead_plan::policies::LocalPod;
use fairlead_types::VpcId;

use super::State;

/// The most departed pods that are remembered, in case nobody drains the counters.
const DEPARTED_MAX: usize = 1 << 14;

/// A local pod, with the control plane's facts about it.
#[derive(Clone, Debug)]
pub(crate) struct KnownPod {
    pub(crate) pod: LocalPod,
    pub(crate) endpoint: Option<Arc<Endpoint>>,
    pub(crate) subject: Option<Arc<Subject>>,
}

/// Pods that have gone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Departed {
    /// Local pods, by interface.
    local: BTreeMap<u32, KnownPod>,
    /// Pods of any node, by namespace and name.
    endpoints: BTreeMap<(String, String), Arc<Endpoint>>,
}

/// All pods that a drained bank may name. It is read without the state's lock.
#[derive(Default)]
pub(crate) struct Directory {
    pub(crate) desired: Desired,
    /// Local pods, present and departed, by interface.
    pub(crate) local: BTreeMap<u32, KnownPod>,
    /// Departed pods of any node, by namespace and name.
    pub(crate) departed: BTreeMap<(String, String), Arc<Endpoint>>,
    /// The name patterns of the servers' addresses, by VPC and address.
    pub(crate) resolved: HashMap<(u32, Address), Vec<String>>,
}

impl State {
    /// Remembers the pods that `changes` will remove.
    pub(crate) fn note_removals(&mut self, changes: &Changes) {
        let ([departed, _], Some(desired)) = (&mut self.departed, &self.desired) else {
            return;
        };
        let mut note = |name: &(String, String)| {
            if let Some(endpoint) = desired.endpoints.get(name)
                && !matches!(changes.endpoints.get(name), Some(Some(_)))
                && departed.endpoints.len() < DEPARTED_MAX
            {
                departed
                    .endpoints
                    .insert(name.clone(), Arc::clone(endpoint));
            }
        };
        if changes.is_whole {
            desired.endpoints.keys().for_each(&mut note);
        } else {
            changes.endpoints.keys().for_each(&mut note);
        }
    }

    /// Remembers a local pod that is being disconnected.
    pub(super) fn note_departure(&mut self, interface: u32) {
        if let Some(pod) = self.observed.policies.pods.get(&interface)
            && self.departed[0].local.len() < DEPARTED_MAX
        {
            let known = self.known(pod);
            self.departed[0].local.insert(interface, known);
        }
    }

    /// The directory for the `keys` of one drain. A departed pod is in two of them, because packets may still be on their way.
    pub(crate) fn take_directory<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) -> Directory {
        let pods = self.observed.policies.pods.iter();
        let present = Vec::from_iter(pods.map(|(interface, pod)| (*interface, self.known(pod))));
        let recent = mem::take(&mut self.departed[0]);
        let mut all = mem::replace(&mut self.departed[1], recent.clone());
        all.local.extend(recent.local.into_iter().chain(present));
        all.endpoints.extend(recent.endpoints);
        let servers = keys.filter(|key| !key.has(SERVES)).filter_map(|key| {
            Some((
                all.local.get(&key.interface())?.pod.entries.vpc,
                key.address(),
            ))
        });
        Directory {
            // A connection may outlive the response that allowed it.
            resolved: self.resolved(servers, 0),
            desired: self.desired.clone().unwrap_or_default(),
            local: all.local,
            departed: all.endpoints,
        }
    }

    fn known(&self, pod: &LocalPod) -> KnownPod {
        let desired = self.desired.as_ref();
        // A proxy's VPC connector is known only by its address.
        let name = pod.name.as_ref().or_else(|| {
            let (vpc, address) = pod.entries.locations().next()?;
            Some(desired?.pod_at(VpcId(vpc), address.into())?.0)
        });
        let endpoint = name.and_then(|name| {
            let present = desired.and_then(|desired| desired.endpoints.get(name));
            present.or_else(|| {
                self.departed
                    .iter()
                    .find_map(|gone| gone.endpoints.get(name))
            })
        });
        let subject = endpoint.and_then(|endpoint| desired?.subjects.get(&endpoint.identity));
        KnownPod {
            pod: LocalPod {
                name: name.cloned(),
                ..pod.clone()
            },
            endpoint: endpoint.cloned(),
            subject: subject.cloned(),
        }
    }
}
