//! What a container may use, in terms that every runtime has.

use std::collections::HashMap;
use std::fs;

use fairlead_api::footprint::{self, Side};
use fairlead_api::qos::QosClass;
use fairlead_podspec::{Role, is_critical, roles};
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use serde_json::{Value, json};

use super::ContainerInputs;
use crate::Limits;
use crate::limits::{CPU_PERIOD_US, with_pod_limits};
use crate::machine::binary;
use crate::settings::Swap;

/// A container's share of its node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resources {
    pub(crate) limits: Limits,
    pub(crate) oom_score_adj: i32,
    /// For `memory.swap.max`; `None` leaves the kernel's default.
    swap_bytes: Option<u64>,
    /// Whether the OOM killer ends all of the container's processes at once.
    is_oom_group: bool,
    /// By the kernel's name for the size: `2MB`.
    pub(crate) huge_pages_bytes: Vec<(String, u64)>,
    /// The lists of processors and of memory nodes that it is confined to.
    pub(crate) cpuset: Option<[String; 2]>,
}

impl Resources {
    pub(crate) fn of(from: &ContainerInputs<'_>) -> Self {
        let (own, machine) = (from.container.resources.as_ref(), from.machine);
        let amount =
            |side: Side, name: &str| footprint::of(&side.of(own), name).value().unsigned_abs();
        let limit = amount(Side::Limits, "memory");
        let request = Some(amount(Side::Requests, "memory"))
            .filter(|bytes| *bytes > 0)
            .unwrap_or(limit);
        let share = |of: u64| {
            (u128::from(of) * u128::from(request) / u128::from(machine.memory_bytes.max(1))) as u64
        };
        let class = QosClass::of(from.pod);
        // Whom the kernel kills first when memory runs out (kubelet's qos/policy.go).
        let oom_score_adj = match class {
            _ if is_node_critical(from) => -997,
            QosClass::Guaranteed => -997,
            QosClass::BestEffort => 1000,
            QosClass::Burstable => {
                let bytes = u128::from(request.max(sidecars_floor(from)))
                    + u128::from(unclaimed_share(from.pod));
                let permille = 1000 * bytes / u128::from(machine.memory_bytes.max(1));
                (1000 - permille.min(1000) as i32).clamp(3, 999)
            }
        };
        let may_swap = class == QosClass::Burstable && request != limit && !is_critical(from.pod);
        let swap = from
            .swap
            .filter(|_| machine.swap_bytes > 0 && from.groups.is_unified());
        let effective = effective(from);
        let limits = Side::Limits.of(Some(&effective));
        let pools = machine.huge_pages.iter();
        let pools = pools.filter(|(_, pool)| **pool > 0 && from.groups.limits_huge_pages());
        let huge_pages = pools.map(|(page, _)| {
            let size = binary(*page);
            (
                size.replace('i', "B"),
                footprint::of(&limits, &format!("hugepages-{size}"))
                    .value()
                    .unsigned_abs(),
            )
        });
        let cpuset = from.hardware.numa_node.and_then(|node| {
            let list =
                fs::read_to_string(format!("/sys/devices/system/node/node{node}/cpulist")).ok()?;
            Some([list.trim().to_owned(), node.to_string()]).filter(|[cpus, _]| !cpus.is_empty())
        });
        Self {
            limits: Limits::of_container(Some(&effective)),
            oom_score_adj: machine.clamp_oom_score_adj(oom_score_adj),
            swap_bytes: swap.map(|swap| match swap {
                Swap::Limited if may_swap => share(machine.swap_bytes),
                Swap::Limited | Swap::None => 0,
            }),
            is_oom_group: !from.single_process_oom_kill && from.groups.has_unified("memory"),
            huge_pages_bytes: huge_pages.collect(),
            cpuset,
        }
    }

    /// The files that only cgroup v2 has, with their values.
    pub(crate) fn unified(&self) -> HashMap<String, String> {
        let files = [
            ("memory.swap.max", self.swap_bytes),
            ("memory.oom.group", self.is_oom_group.then_some(1)),
        ];
        let files = files.into_iter();
        files
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_string())))
            .collect()
    }

    /// `linux.resources` of an OCI spec.
    pub(super) fn to_oci(&self) -> Value {
        let mut value = json!({"cpu": {"shares": self.limits.shares}});
        if let Some(quota_us) = self.limits.quota_us {
            value["cpu"]["period"] = CPU_PERIOD_US.into();
            value["cpu"]["quota"] = quota_us.into();
        }
        if let Some([cpus, nodes]) = &self.cpuset {
            value["cpu"]["cpus"] = cpus.as_str().into();
            value["cpu"]["mems"] = nodes.as_str().into();
        }
        if let Some(bytes) = self.limits.memory_bytes {
            value["memory"] = json!({"limit": bytes});
        }
        let unified = self.unified();
        if !unified.is_empty() {
            value["unified"] = json!(unified);
        }
        if !self.huge_pages_bytes.is_empty() {
            let limits = self.huge_pages_bytes.iter();
            value["hugepageLimits"] = limits
                .map(|(size, bytes)| json!({"pageSize": size, "limit": bytes}))
                .collect();
        }
        value
    }
}

/// The container's resources with its pod's limits. An ephemeral container gets none: it is never resized, and with
/// cgroup v1 its quota would keep the pod's from shrinking.
fn effective(from: &ContainerInputs<'_>) -> ResourceRequirements {
    let own = from.container.resources.clone().unwrap_or_default();
    let of_pod = from
        .pod
        .spec
        .as_ref()
        .and_then(|spec| spec.resources.as_ref());
    match of_pod.filter(|_| roles(from.pod).any(|(_, one)| one.name == from.container.name)) {
        Some(of_pod) => with_pod_limits(&own, of_pod),
        None => own,
    }
}

/// Each container's equal share of the pod-level memory request that no container requests.
fn unclaimed_share(pod: &Pod) -> u64 {
    let of_containers = footprint::total(pod, |one| Side::Requests.of(one.resources.as_ref()));
    let [all, claimed] = [Side::Requests.of_pod(pod), of_containers]
        .map(|requests| footprint::of(&requests, "memory").value().unsigned_abs());
    all.saturating_sub(claimed) / roles(pod).count().max(1) as u64
}

fn is_node_critical(from: &ContainerInputs<'_>) -> bool {
    let spec = from.pod.spec.as_ref();
    let class = spec.and_then(|spec| spec.priority_class_name.as_deref());
    is_critical(from.pod) && class == Some("system-node-critical")
}

/// A sidecar counts as requesting at least the memory of the smallest main container, so that it is not killed first.
fn sidecars_floor(from: &ContainerInputs<'_>) -> u64 {
    let is_sidecar =
        roles(from.pod).any(|(role, one)| role == Role::Sidecar && one.name == from.container.name);
    let mains = roles(from.pod).filter(|(role, _)| is_sidecar && *role == Role::Main);
    let requests = mains.map(|(_, one)| Side::Requests.of(one.resources.as_ref()));
    let bytes = requests.map(|requests| footprint::of(&requests, "memory").value());
    bytes.min().map_or(0, i64::unsigned_abs)
}
