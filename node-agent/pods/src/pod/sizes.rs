//! The resources that the node has granted to a pod and its containers, and the steps that apply them.
//!
//! A resize has three stages: the spec *desires* resources, the node *allocates* them, and the cgroups get them.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_api::footprint::{self, Amounts, Side};
use fairlead_podspec::roles;
use fairlead_runtime::{Limit, Limits, pod_amounts, with_pod_limits};
use fairlead_shim::protocol::{ContainerState, Phase};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use serde::{Deserialize, Serialize};

use super::latest;

/// A pod's allocation. It is kept on disk, because the spec may change while the agent is down.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sizes {
    /// By container name. Every new run starts with these.
    allocated: BTreeMap<String, ResourceRequirements>,
    /// The allocated pod-level resources.
    #[serde(default)]
    pod_level: ResourceRequirements,
    /// The pod-level resources before the unfinished resize.
    #[serde(default)]
    former_pod_level: Option<ResourceRequirements>,
    /// By container name, the runs that still have other resources.
    behind: BTreeMap<String, Run>,
    /// The pod's generation when the unfinished resize was allocated.
    pub(crate) resizing: Option<i64>,
}

/// A run that was started before the allocation changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Run {
    id: String,
    resources: ResourceRequirements,
    /// The pod-level resources whose limits it has inherited.
    #[serde(default)]
    pod_level: ResourceRequirements,
    /// Whether a new run replaces it. Otherwise its cgroup is changed.
    restarts: bool,
}

impl Run {
    fn effective(&self) -> ResourceRequirements {
        with_pod_limits(&self.resources, &self.pod_level)
    }
}

/// One write to a cgroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Adjustment {
    Pod(Limits),
    Container {
        name: String,
        id: String,
        limit: Limit,
    },
}

impl Sizes {
    /// The allocation of a pod that was never resized.
    pub(crate) fn of(pod: &Pod) -> Self {
        let desired = roles(pod).map(|(_, one)| (one.name.clone(), desired(one)));
        Self {
            allocated: desired.collect(),
            pod_level: desired_pod_level(pod),
            ..Self::default()
        }
    }

    /// Whether the spec desires exactly what is allocated.
    pub(crate) fn grants(&self, pod: &Pod) -> bool {
        roles(pod).all(|(_, one)| self.allocated(one) == desired(one))
            && differences(&self.pod_level, &desired_pod_level(pod)).is_empty()
    }

    /// Allocates what the spec desires.
    pub(crate) fn allocate(&mut self, pod: &Pod, runs: &[ContainerState]) {
        let former = std::mem::replace(&mut self.pod_level, desired_pod_level(pod));
        for (_, container) in roles(pod) {
            let (name, resources) = (&container.name, self.actual(container));
            self.allocated.insert(name.clone(), desired(container));
            if self.behind.get(name).is_some_and(|run| run.restarts) {
                continue;
            }
            let pod_level = self
                .behind
                .remove(name)
                .map_or_else(|| former.clone(), |run| run.pod_level);
            let changed = differences(
                &with_pod_limits(&resources, &pod_level),
                &self.effective(name),
            );
            let run = latest(runs, name).filter(|run| !matches!(run.phase, Phase::Exited(_)));
            let Some(run) = run.filter(|_| !changed.is_empty()) else {
                continue;
            };
            let restarts = container.resize_policy.iter().flatten().any(|policy| {
                policy.restart_policy == "RestartContainer"
                    && changed.contains(&policy.resource_name.as_str())
            });
            let id = run.record.id.clone();
            self.behind.insert(
                name.clone(),
                Run {
                    id,
                    resources,
                    pod_level,
                    restarts,
                },
            );
        }
        self.former_pod_level.get_or_insert(former);
        self.resizing = Some(pod.metadata.generation.unwrap_or(0));
    }

    /// Forgets the runs that need nothing more.
    pub(crate) fn forget_ended(&mut self, runs: &[ContainerState]) {
        self.behind.retain(|name, behind| {
            latest(runs, name).is_some_and(|run| {
                run.record.id == behind.id
                    && (behind.restarts || !matches!(run.phase, Phase::Exited(_)))
            })
        });
    }

    /// The writes that are due, in the order in which no container is ever allowed more than its pod: the pod grows,
    /// containers shrink, containers grow, the pod shrinks. `written` is what the pod's group has, if that is known.
    pub(crate) fn adjustments(
        &self,
        pod: &Pod,
        runs: &[ContainerState],
        written: Option<Limits>,
    ) -> Vec<Adjustment> {
        let target = Limits::new(&self.allocated_to_pod(pod));
        let mut steps = Vec::new();
        let mut can_finish = true;
        for (name, behind) in &self.behind {
            let is_running = |run: &ContainerState| matches!(run.phase, Phase::Running { .. });
            if behind.restarts || !latest(runs, name).is_some_and(is_running) {
                can_finish = false;
                continue;
            }
            let [old, new] = [behind.effective(), self.effective(name)];
            let changed = differences(&old, &new);
            let [old, new] = [old, new].map(|one| Limits::of_container(Some(&one)));
            for (old, limit) in old.parts().into_iter().zip(new.parts()) {
                if changed.contains(&limit.resource()) {
                    let order = (limit.ceiling() >= old.ceiling(), limit.resource() == "cpu");
                    let (name, id) = (name.clone(), behind.id.clone());
                    steps.push((order, Adjustment::Container { name, id, limit }));
                }
            }
        }
        steps.sort_by_key(|(order, _)| *order);
        let during = if self.behind.is_empty() {
            target
        } else {
            let [old, new] = self.during_resize(pod).map(|amounts| Limits::new(&amounts));
            let both = old.widened(new);
            written.map_or(both, |written| written.widened(both))
        };
        let first = (written != Some(during)).then_some(Adjustment::Pod(during));
        let last = (can_finish && during != target).then_some(Adjustment::Pod(target));
        let containers = steps.into_iter().map(|(_, step)| step);
        first.into_iter().chain(containers).chain(last).collect()
    }

    /// Records that a container's cgroup has got the allocated amounts of a resource.
    pub(crate) fn applied(&mut self, name: &str, resource: &str) {
        let (Some(run), Some(wanted)) = (self.behind.get_mut(name), self.allocated.get(name))
        else {
            return;
        };
        for (actual, wanted) in [
            (&mut run.resources.requests, &wanted.requests),
            (&mut run.resources.limits, &wanted.limits),
            (&mut run.pod_level.limits, &self.pod_level.limits),
        ] {
            let actual = actual.get_or_insert_default();
            match wanted.as_ref().and_then(|wanted| wanted.get(resource)) {
                Some(amount) => actual.insert(resource.to_owned(), amount.clone()),
                None => actual.remove(resource),
            };
        }
        if differences(&run.effective(), &with_pod_limits(wanted, &self.pod_level)).is_empty() {
            self.behind.remove(name);
        }
    }

    /// Records that the pod's own cgroup has got the allocated amounts, after all containers.
    pub(crate) fn applied_to_pod(&mut self) {
        self.former_pod_level = None;
    }

    /// Whether every run has its allocated resources.
    pub(crate) fn is_applied(&self) -> bool {
        self.behind.is_empty()
    }

    /// Whether this run must give way to one with the allocated resources, whatever its restart policy says.
    pub(crate) fn replaces(&self, run: &ContainerState) -> bool {
        let behind = self.behind.get(&run.record.name);
        behind.is_some_and(|behind| behind.restarts && behind.id == run.record.id)
    }

    pub(crate) fn allocated(&self, container: &Container) -> ResourceRequirements {
        let allocated = self.allocated.get(&container.name).cloned();
        allocated.unwrap_or_else(|| desired(container))
    }

    /// What the container's latest run has, or its next run will get.
    pub(crate) fn actual(&self, container: &Container) -> ResourceRequirements {
        match self.behind.get(&container.name) {
            Some(run) => run.resources.clone(),
            None => self.allocated(container),
        }
    }

    /// The requests and the limits that are allocated to the whole pod, with its overhead.
    pub(crate) fn allocated_to_pod(&self, pod: &Pod) -> [Amounts; 2] {
        pod_amounts(pod, Some(&self.pod_level), |one, side| {
            side.of(Some(&self.allocated(one)))
        })
    }

    /// Those that it has now.
    pub(crate) fn actual_of_pod(&self, pod: &Pod) -> [Amounts; 2] {
        pod_amounts(pod, Some(self.actual_pod_level()), |one, side| {
            side.of(Some(&self.actual(one)))
        })
    }

    /// The requests that the pod holds on its node.
    pub(crate) fn held(&self, pod: &Pod) -> Amounts {
        let [[mut held, _], [allocated, _]] = self.during_resize(pod);
        footprint::raise(&mut held, &allocated);
        held
    }

    /// The pod with the allocated resources in place of the desired ones.
    pub(crate) fn as_allocated(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        let mut pod = Arc::clone(pod);
        if !self.grants(&pod)
            && let Some(spec) = &mut Arc::make_mut(&mut pod).spec
        {
            spec.resources = Some(self.pod_level.clone());
            let init = spec.init_containers.iter_mut().flatten();
            for container in init.chain(&mut spec.containers) {
                container.resources = Some(self.allocated(container));
            }
        }
        pod
    }

    /// What a container's cgroup should have: its allocation, and the limits that it inherits.
    fn effective(&self, name: &str) -> ResourceRequirements {
        let own = self.allocated.get(name).cloned().unwrap_or_default();
        with_pod_limits(&own, &self.pod_level)
    }

    fn actual_pod_level(&self) -> &ResourceRequirements {
        self.former_pod_level.as_ref().unwrap_or(&self.pod_level)
    }

    /// The pod's amounts by its actual and by its allocated pod-level resources. In both, each container counts with
    /// its larger size.
    fn during_resize(&self, pod: &Pod) -> [[Amounts; 2]; 2] {
        [self.actual_pod_level(), &self.pod_level]
            .map(|own| pod_amounts(pod, Some(own), |one, side| self.larger(one, side)))
    }

    /// The larger of a container's actual and allocated amounts. An absent limit is the largest.
    fn larger(&self, container: &Container, side: Side) -> Amounts {
        let [mut larger, other] =
            [self.actual(container), self.allocated(container)].map(|one| side.of(Some(&one)));
        if side == Side::Requests {
            footprint::raise(&mut larger, &other);
            return larger;
        }
        larger.retain(|name, amount| {
            let other = footprint::of(&other, name);
            let is_limited = amount.nanos() > 0 && other.nanos() > 0;
            *amount = other.max(*amount);
            is_limited
        });
        larger
    }
}

/// The requests that the pod would hold with the resources of its spec.
pub(crate) fn desired_requests(pod: &Pod) -> Amounts {
    let mut total = footprint::total_desired(pod, Side::Requests);
    footprint::add(&mut total, &footprint::overhead(pod));
    total
}

fn desired_pod_level(pod: &Pod) -> ResourceRequirements {
    let own = pod.spec.as_ref().and_then(|spec| spec.resources.clone());
    own.unwrap_or_default()
}

fn desired(container: &Container) -> ResourceRequirements {
    container.resources.clone().unwrap_or_default()
}

/// The resizable resources whose request or limit differs.
fn differences(one: &ResourceRequirements, other: &ResourceRequirements) -> Vec<&'static str> {
    let differs = |name: &&str| {
        [Side::Requests, Side::Limits]
            .into_iter()
            .any(|side| side.of(Some(one)).get(*name) != side.of(Some(other)).get(*name))
    };
    ["cpu", "memory"].into_iter().filter(differs).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn file_of_0_1_still_grants_its_pod() {
        let resources = json!({"limits": {"cpu": "2"}});
        let run = json!({"id": "a-0", "resources": {"limits": {"cpu": "1"}}, "restarts": false});
        let file = json!({"allocated": {"a": resources}, "behind": {"a": run}, "resizing": 2});
        let mut sizes: Sizes = serde_json::from_value(file).unwrap();
        let spec = json!({"resources": {"limits": {}}, "containers": [{"name": "a", "resources": resources}]});
        assert!(sizes.grants(&serde_json::from_value(json!({"spec": spec})).unwrap()));
        sizes.applied("a", "cpu");
        assert!(sizes.is_applied());
    }
}
