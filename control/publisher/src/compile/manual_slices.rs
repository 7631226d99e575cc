//! Leaves out the endpoints of manual and of tenants' EndpointSlices that could lead to another namespace's pod.
//!
//! A node gives the address of a pod that has gone to a later pod, of any namespace. In a separated namespace, an
//! endpoint in a range of pods therefore counts only while the right pod has the address. The controller of
//! EndpointSlices sees to that in its own slices, but a tenant can make its writes fail, for example by a full quota.
//!
//! A proxy's port goes to a later listener in the same way. So a tenant's stored slices never lead to a proxy: those of
//! its present ingress Services are derived afterwards.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::tenancy::TrustLevel;
use fairlead_objects::{Cache, Object, ObjectName, annotate, annotation, held_addresses};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

use crate::{proxies::is_proxy, rejected::Problem};

/// On a shortened copy, the first endpoint that it lacks. No stored object can have this key.
const LEFT_OUT: &str = "left out";
const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const CONTROLLER: &str = "endpointslice-controller.k8s.io";

/// The addresses of each namespace's pods, as far as a check has needed them.
type Held = HashMap<String, HashSet<IpAddr>>;

/// The slices that the controller of EndpointSlices does not keep, or may fail to keep.
#[derive(Default)]
pub(super) struct ManualSlices {
    /// The cluster at the last update, with its stored slices.
    before: Cache,
    /// Those with an endpoint that needs a pod.
    of_pods: BTreeSet<ObjectName>,
    /// What remains of those that lose an endpoint.
    shortened: BTreeMap<ObjectName, Arc<EndpointSlice>>,
}

impl ManualSlices {
    /// Follows `cache`, and takes the endpoints that do not count out of its slices.
    pub(super) fn update(&mut self, cache: &mut Cache) {
        let before = std::mem::replace(&mut self.before, cache.clone());
        let mut due = BTreeSet::new();
        for (name, _, now) in cache.endpoint_slices.since(&before.endpoint_slices) {
            if now.is_some() {
                due.insert(name.clone());
            } else {
                self.of_pods.remove(name);
                self.shortened.remove(name);
            }
        }
        let has_same_rules = cache.namespaces.is_same(&before.namespaces)
            && cache.vpcs.is_same(&before.vpcs)
            && cache.subnets.is_same(&before.subnets);
        if !has_same_rules {
            due.extend(cache.endpoint_slices.iter().map(|it| it.object_name()));
        } else if !self.of_pods.is_empty() {
            let changed = with_other_addresses(&before, cache);
            // Only a tenant's own pods count for it.
            let is_due = |name: &&ObjectName| {
                changed.contains(&name.namespace)
                    || cache.trust_level_of(&name.namespace) != TrustLevel::Tenant
            };
            if !changed.is_empty() {
                due.extend(self.of_pods.iter().filter(is_due).cloned());
            }
        }
        let mut held = Held::new();
        for name in due {
            self.check(name, cache, &mut held);
        }
        for (name, slice) in &self.shortened {
            cache
                .endpoint_slices
                .set(name.clone(), Some(Arc::clone(slice)));
        }
    }

    fn check(&mut self, name: ObjectName, cache: &Cache, held: &mut Held) {
        let (namespace, earlier) = (&name.namespace, self.shortened.remove(&name));
        self.of_pods.remove(&name);
        let trust_level = cache.trust_level_of(namespace);
        let slice = cache.endpoint_slices.get(&name);
        let Some(slice) = slice.filter(|_| trust_level != TrustLevel::Trusted) else {
            return;
        };
        if trust_level != TrustLevel::Tenant && !is_manual(slice) {
            return;
        }
        let ranges = cache.ranges_of(cache.vpc_name_of(namespace));
        let needs_pod = |address: &IpAddr| ranges.iter().any(|range| range.contains(*address));
        let listed = slice.endpoints.as_deref().unwrap_or_default();
        let is_barred =
            |endpoint: &Endpoint| trust_level == TrustLevel::Tenant && is_proxy(endpoint);
        if !(listed.iter()).any(|one| is_barred(one) || addresses(one).any(|it| needs_pod(&it))) {
            return;
        }
        let own = held.entry(namespace.clone()).or_insert_with(|| {
            let pods = cache.pods.in_namespace(namespace);
            pods.flat_map(|pod| held_addresses(pod)).collect()
        });
        let counts = |endpoint: &&Endpoint| {
            !is_barred(endpoint)
                && addresses(endpoint).filter(needs_pod).all(|address| {
                    own.contains(&address)
                        || (trust_level != TrustLevel::Tenant
                            && target_has(cache, endpoint, address))
                })
        };
        let (kept, lost): (Vec<&Endpoint>, Vec<&Endpoint>) = listed.iter().partition(counts);
        if let Some(first) = lost.first() {
            let mut now = EndpointSlice {
                endpoints: Some(kept.into_iter().cloned().collect()),
                ..EndpointSlice::clone(slice)
            };
            // The controller's slices lag behind each pod that goes, which is worth no event.
            if is_manual(slice) && !is_barred(first) {
                annotate(&mut now, LEFT_OUT, &first.addresses.join(", "));
            }
            let same = earlier.filter(|earlier| **earlier == now);
            let now = same.unwrap_or_else(|| Arc::new(now));
            self.shortened.insert(name.clone(), now);
        }
        self.of_pods.insert(name);
    }
}

/// Describes an endpoint that was taken out of a slice.
pub(super) fn problem(slice: &EndpointSlice) -> Option<Problem> {
    let (address, name) = (annotation(slice, LEFT_OUT)?, slice.object_name().name);
    Some(Problem {
        reason: "EndpointWithoutPod",
        message: format!(
            "EndpointSlice {name}: {address} is in a range of pods, but no pod of this namespace has it: remove the \
             endpoint or, outside a tenant's namespace, name its pod in targetRef"
        ),
    })
}

fn is_manual(slice: &EndpointSlice) -> bool {
    let labels = slice.metadata.labels.as_ref();
    let manager = labels.and_then(|labels| labels.get(MANAGED_BY_LABEL));
    manager.is_none_or(|manager| manager != CONTROLLER)
}

/// The namespaces in which a pod has gained or lost an address.
fn with_other_addresses(before: &Cache, now: &Cache) -> HashSet<String> {
    let mut namespaces = HashSet::new();
    for (name, old, new) in now.pods.since(&before.pods) {
        let [old, new] = [old, new].map(|pod| pod.map(|pod| held_addresses(pod)));
        if old.unwrap_or_default() != new.unwrap_or_default() {
            namespaces.insert(name.namespace.clone());
        }
    }
    namespaces
}

fn addresses(endpoint: &Endpoint) -> impl Iterator<Item = IpAddr> {
    let parsed = endpoint.addresses.iter().map(|text| text.parse::<IpAddr>());
    parsed.flatten().map(|address| address.to_canonical())
}

/// Whether the pod that an endpoint names has the address. Knative leads Services to its activator in this way.
fn target_has(cache: &Cache, endpoint: &Endpoint, address: IpAddr) -> bool {
    let pod = endpoint.target_ref.as_ref().and_then(|target| {
        let name = ObjectName::new(target.namespace.as_deref()?, target.name.as_deref()?);
        let pod = cache.pods.get(&name)?;
        let is_same = target.uid.as_deref().is_none_or(|uid| uid == pod.uid());
        is_same.then_some(pod)
    });
    pod.is_some_and(|pod| held_addresses(pod).contains(&address))
}
