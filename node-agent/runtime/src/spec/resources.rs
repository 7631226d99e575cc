//! What a container may use, in terms that every runtime has.

use std::fs;

use fairlead_api::footprint::{self, Side};
use fairlead_api::qos::QosClass;
use fairlead_podspec::is_critical;
use serde_json::{Value, json};

use super::ContainerInputs;
use crate::Limits;
use crate::limits::CPU_PERIOD_US;
use crate::machine::binary;
use crate::settings::Swap;

/// A container's share of its node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resources {
    pub(crate) limits: Limits,
    pub(crate) oom_score_adj: i32,
    /// For `memory.swap.max`; `None` leaves the kernel's default.
    pub(crate) swap_bytes: Option<u64>,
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
            QosClass::Guaranteed => -997,
            QosClass::BestEffort => 1000,
            QosClass::Burstable => (1000 - share(1000).min(1000) as i32).clamp(3, 999),
        };
        let may_swap = class == QosClass::Burstable && request != limit && !is_critical(from.pod);
        let swap = from
            .swap
            .filter(|_| machine.swap_bytes > 0 && from.groups.is_unified());
        let pools = machine.huge_pages.iter();
        let pools = pools.filter(|(_, pool)| **pool > 0 && from.groups.limits_huge_pages());
        let huge_pages = pools.map(|(page, _)| {
            let size = binary(*page);
            (
                size.replace('i', "B"),
                amount(Side::Limits, &format!("hugepages-{size}")),
            )
        });
        let cpuset = from.hardware.numa_node.and_then(|node| {
            let list =
                fs::read_to_string(format!("/sys/devices/system/node/node{node}/cpulist")).ok()?;
            Some([list.trim().to_owned(), node.to_string()]).filter(|[cpus, _]| !cpus.is_empty())
        });
        Self {
            limits: Limits::of_container(own),
            oom_score_adj: machine.clamp_oom_score_adj(oom_score_adj),
            swap_bytes: swap.map(|swap| match swap {
                Swap::Limited if may_swap => share(machine.swap_bytes),
                Swap::Limited | Swap::None => 0,
            }),
            huge_pages_bytes: huge_pages.collect(),
            cpuset,
        }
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
        if let Some(bytes) = self.swap_bytes {
            value["unified"] = json!({"memory.swap.max": bytes.to_string()});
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
