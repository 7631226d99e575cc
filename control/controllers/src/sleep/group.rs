//! Services that share workloads. They sleep and wake together.

use std::{collections::BTreeSet, net::IpAddr};

use fairlead_api::balancing::{PROXY_NAME_LABEL, sleep};
use fairlead_objects::{Cache, Object, ObjectName, pod_addresses, pod_state};
use k8s_openapi::api::core::v1::{Pod, Service};

use super::{
    links::Links,
    workload::{Labels, Workload},
};
use crate::endpoints::SERVICE_LABEL;

/// The reason and the message of a condition that says why a Service stays as it is.
pub(super) type Obstacle = (&'static str, String);

pub(super) struct Group<'a> {
    cache: &'a Cache,
    /// Sorted by name. Each [is a sleeper](sleep::is_sleeper).
    pub(super) services: Vec<&'a Service>,
    pub(super) workloads: Vec<Workload<'a>>,
}

/// The pods that could take the connections of a waking group.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Arrived {
    /// The node, the Service and the address of each ready endpoint.
    pub(super) endpoints: BTreeSet<(String, String, IpAddr)>,
    /// Whether any pod is ready.
    pub(super) has_pod: bool,
    /// Whether a ready pod has no probe, so that its server may not listen yet.
    pub(super) is_unprobed: bool,
    /// Whether the slices list only pods that stay, and enough of them.
    pub(super) is_complete: bool,
}

/// Whether a Service's selector matches these labels.
pub(super) fn selects(service: &Service, labels: Option<&Labels>) -> bool {
    let selector = service
        .spec
        .as_ref()
        .and_then(|spec| spec.selector.as_ref());
    selector.zip(labels).is_some_and(|(selector, labels)| {
        !selector.is_empty()
            && selector
                .iter()
                .all(|(key, value)| labels.get(key) == Some(value))
    })
}

/// The Services of a namespace that ask to sleep, or have yet to wake.
pub(super) fn sleepers<'a>(
    cache: &'a Cache,
    namespace: &'a str,
) -> impl Iterator<Item = &'a Service> {
    let services = cache.services.in_namespace(namespace).map(|it| &**it);
    services.filter(|service| sleep::is_sleeper(service))
}

impl<'a> Group<'a> {
    /// The group of a Service, if that is a sleeper.
    pub(super) fn of(cache: &'a Cache, name: &'a ObjectName) -> Option<Self> {
        cache
            .services
            .get(name)
            .filter(|it| sleep::is_sleeper(it))?;
        let (mut services, workloads) = Links::of(cache, &name.namespace).around(&name.name);
        services.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
        Some(Self {
            cache,
            services,
            workloads,
        })
    }

    /// Why the workloads must keep their replicas, if they must.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        let name = |service: &Service| service.object_name().name;
        let workloads = || self.workloads.iter();
        if workloads().len() == 0 {
            let message =
                "the selector matches the pod template of no Deployment, StatefulSet or ReplicaSet";
            return Some(("NoWorkload", message.to_owned()));
        }
        if let Some(workload) = workloads().find(|it| it.uses_host_network()) {
            let message = format!(
                "the pods of the {} use their node's network, and cannot sleep",
                workload.title()
            );
            return Some(("HostNetwork", message));
        }
        let own: Vec<&Pod> = workloads().flat_map(|it| it.pods(self.cache)).collect();
        let uids: BTreeSet<&str> = own.iter().map(|pod| pod.uid()).collect();
        let namespace = self.services[0].object_name().namespace;
        for service in self.cache.services.in_namespace(&namespace) {
            let is_member = self
                .services
                .iter()
                .any(|it| it.metadata.name == service.metadata.name);
            let shares = || {
                workloads().any(|it| selects(service, it.labels()))
                    || own
                        .iter()
                        .any(|pod| selects(service, pod.metadata.labels.as_ref()))
            };
            let can_wake =
                is_member && sleep::after_seconds(service).is_some() && !has_other_proxy(service);
            if !can_wake && (is_member || has_cluster_ip(service) && shares()) {
                let message = format!(
                    "the Service {} leads to the same pods, and would not wake them; give it the annotation {}, and the \
                     labels of the pod template as its selector",
                    name(service),
                    sleep::SLEEP_AFTER
                );
                return Some(("OtherService", message));
            }
        }
        let is_selected = |pod: &Pod| {
            self.services
                .iter()
                .any(|it| selects(it, pod.metadata.labels.as_ref()))
        };
        let mut pods = self.cache.pods.in_namespace(&namespace);
        let stray = pods.find(|pod| {
            is_selected(pod) && pod_state::is_active(pod) && !uids.contains(pod.uid())
        })?;
        let message = format!(
            "the selector also matches the pod {}, whose workload cannot be scaled to zero",
            stray.object_name().name
        );
        Some(("OtherPod", message))
    }

    pub(super) fn arrived(&self) -> Arrived {
        let pods = self.workloads.iter().flat_map(|it| it.pods(self.cache));
        let ready: Vec<&Pod> = pods.filter(|pod| pod_state::is_serving(pod)).collect();
        let of_pods = Vec::from_iter(ready.iter().flat_map(|pod| pod_addresses(pod)));
        let mut arrived = Arrived {
            has_pod: !ready.is_empty(),
            is_unprobed: ready.iter().any(|pod| !has_probe(pod)),
            is_complete: self.workloads.iter().all(|it| it.is_settled(self.cache)),
            ..Arrived::default()
        };
        for service in &self.services {
            let (name, mut listed) = (service.object_name(), BTreeSet::new());
            let slices = self
                .cache
                .endpoint_slices
                .in_namespace(&name.namespace)
                .filter(|slice| {
                    let labels = slice.metadata.labels.as_ref();
                    labels.and_then(|labels| labels.get(SERVICE_LABEL)) == Some(&name.name)
                });
            for endpoint in slices.flat_map(|slice| slice.endpoints.iter().flatten()) {
                let conditions = endpoint.conditions.clone().unwrap_or_default();
                if conditions.serving != Some(true) || conditions.terminating == Some(true) {
                    continue;
                }
                let uid = endpoint
                    .target_ref
                    .as_ref()
                    .and_then(|it| it.uid.as_deref());
                arrived.is_complete &= ready.iter().any(|pod| Some(pod.uid()) == uid);
                let addresses = endpoint.addresses.iter();
                for address in addresses.filter_map(|text| text.parse::<IpAddr>().ok()) {
                    listed.insert(address);
                    let node = endpoint.node_name.clone().unwrap_or_default();
                    arrived.endpoints.insert((node, name.to_string(), address));
                }
            }
            let own = self
                .workloads
                .iter()
                .filter(|it| selects(service, it.labels()));
            let replicas: i64 = own.map(|it| i64::from(it.replicas)).sum();
            // A pod without a probe that came a moment later would get connections before it listens.
            let needed = if arrived.is_unprobed {
                replicas
            } else {
                replicas.min(1)
            };
            let families = service
                .spec
                .iter()
                .flat_map(|spec| spec.ip_families.iter().flatten());
            for family in families {
                let is_of_family = |it: &&IpAddr| it.is_ipv6() == (family == "IPv6");
                // The pods' subnet may lack one of the Service's families.
                if of_pods.iter().any(|it| is_of_family(&it)) {
                    arrived.is_complete &=
                        listed.iter().filter(is_of_family).count() as i64 >= needed;
                }
            }
        }
        arrived
    }
}

fn has_cluster_ip(service: &Service) -> bool {
    let address = service
        .spec
        .as_ref()
        .and_then(|spec| spec.cluster_ip.as_deref());
    address.is_some_and(|address| address.parse::<IpAddr>().is_ok())
}

fn has_other_proxy(service: &Service) -> bool {
    let labels = service.metadata.labels.as_ref();
    labels.is_some_and(|labels| labels.contains_key(PROXY_NAME_LABEL))
}

fn has_probe(pod: &Pod) -> bool {
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.any(|it| it.readiness_probe.is_some() || it.startup_probe.is_some())
}
