//! The resources that the node has granted to a pod's containers, and the steps that apply them.
//!
//! A resize has three stages: the spec *desires* resources, the node *allocates* them, and the cgroups get them.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_api::footprint::{self, Amounts, Side};
use fairlead_podspec::roles;
use fairlead_runtime::{Limit, Limits};
use fairlead_shim::protocol::{ContainerState, Phase};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use serde::{Deserialize, Serialize};

use super::latest;

/// A pod's allocation. It is kept on disk, because the spec may change while the agent is down.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sizes {
    /// By container name. Every new run starts with these.
    allocated: BTreeMap<String, ResourceRequirements>,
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
    /// Whether a new run replaces it. Otherwise its cgroup is changed.
    restarts: bool,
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
            ..Self::default()
        }
    }

    /// Whether the spec desires exactly what is allocated.
    pub(crate) fn grants(&self, pod: &Pod) -> bool {
        roles(pod).all(|(_, one)| self.allocated(one) == desired(one))
    }

    /// Allocates what the spec desires.
    pub(crate) fn allocate(&mut self, pod: &Pod, runs: &[ContainerState]) {
        for (_, container) in roles(pod) {
            let (name, wanted) = (&container.name, desired(container));
            let resources = self.actual(container);
            self.allocated.insert(name.clone(), wanted.clone());
            if self.behind.get(name).is_some_and(|run| run.restarts) {
                continue;
            }
            self.behind.remove(name);
            let changed = differences(&resources, &wanted);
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
                    restarts,
                },
            );
        }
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
        let target = Limits::of_pod(pod, |one, side| side.of(Some(&self.allocated(one))));
        let mut steps = Vec::new();
        let mut can_finish = true;
        for (name, behind) in &self.behind {
            let is_running = |run: &ContainerState| matches!(run.phase, Phase::Running { .. });
            if behind.restarts || !latest(runs, name).is_some_and(is_running) {
                can_finish = false;
                continue;
            }
            let wanted = self.allocated.get(name).cloned().unwrap_or_default();
            let changed = differences(&behind.resources, &wanted);
            let [old, new] =
                [&behind.resources, &wanted].map(|one| Limits::of_container(Some(one)));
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
            let both = Limits::of_pod(pod, |one, side| self.larger(one, side));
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
        ] {
            let actual = actual.get_or_insert_default();
            match wanted.as_ref().and_then(|wanted| wanted.get(resource)) {
                Some(amount) => actual.insert(resource.to_owned(), amount.clone()),
                None => actual.remove(resource),
            };
        }
        if differences(&run.resources, wanted).is_empty() {
            self.behind.remove(name);
        }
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

    /// The requests that the pod holds on its node.
    pub(crate) fn held(&self, pod: &Pod) -> Amounts {
        requests(pod, |one| self.larger(one, Side::Requests))
    }

    /// The pod with the allocated resources in place of the desired ones.
    pub(crate) fn as_allocated(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        let mut pod = Arc::clone(pod);
        if !self.grants(&pod)
            && let Some(spec) = &mut Arc::make_mut(&mut pod).spec
        {
            let init = spec.init_containers.iter_mut().flatten();
            for container in init.chain(&mut spec.containers) {
                container.resources = Some(self.allocated(container));
            }
        }
        pod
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
    requests(pod, |one| Side::Requests.of(one.resources.as_ref()))
}

fn requests(pod: &Pod, of: impl Fn(&Container) -> Amounts) -> Amounts {
    let overhead = pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref());
    let mut total = footprint::total(pod, of);
    footprint::add(&mut total, &footprint::read(overhead));
    total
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
