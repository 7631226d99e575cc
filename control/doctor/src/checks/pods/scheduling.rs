//! Why a pod has no node. The scheduler counts the nodes that each filter has refused.

use fairlead_api::{
    doctor::Check,
    footprint::{self, Side},
    placement, storage,
};
use fairlead_objects::{Object, ObjectName, pod_state};
use fairlead_views::doctor::Subject;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, Pod};
use serde_json::{Value, json};

use super::Suspect;
use crate::{
    checks::{
        cause::{Cause, Odds},
        nodes, templates,
        traffic::nearest,
        workload::{controller, in_containers, without_surge},
    },
    remedy::{kubectl, quoted, word},
    symptom::subject_of,
};

const SCHEDULER: &str = "default-scheduler";
/// In the scheduler's verdict, if a volume rules nodes out.
const TIED: &str = "PersistentVolume's node affinity";

impl Suspect<'_> {
    pub(super) fn placement(&self) -> Cause {
        if let Some(gate) = self.spec().scheduling_gates.iter().flatten().next() {
            let text = format!(
                "has no node: no controller has removed its scheduling gate {}",
                gate.name
            );
            let what = "Start that controller, or do without the gates";
            let remedy = self.workload.fix(what, json!({"schedulingGates": null}));
            return Cause::new(Odds::Likely, text, remedy);
        }
        let verdict = pod_state::condition(self.pod, "PodScheduled");
        let Some(message) = verdict.and_then(|it| it.message.as_deref()) else {
            return self.unseen();
        };
        let found = self.missing_claim().or_else(|| self.missing_label());
        let mut cause = match found.or_else(|| self.filter(message)) {
            Some(cause) => cause.evidence([message.to_owned()]),
            None => Cause::new(Odds::Likely, message, self.read_events()),
        };
        cause.text = format!("has no node: {}", cause.text);
        for name in storage::claim_names(self.pod) {
            let name = ObjectName::new(self.pod.namespace_name(), name);
            let Some(claim) = self.facts.objects.persistent_volume_claims.get(&name) else {
                continue;
            };
            let subject = subject_of(&**claim);
            cause = cause.follows(Check::VolumeUnavailable, subject.clone());
            cause = cause.follows(Check::DeletionStuck, subject.clone());
            if storage::volume_name(claim).is_none() {
                cause = cause.follows(Check::ClaimPending, subject.clone());
                cause = cause.follows(Check::ClaimBackupFailing, subject);
                // The claim's own check knows whether it is only slow.
                if message.contains("unbound") {
                    cause.odds = Odds::Open;
                }
            }
        }
        let status = self.pod.status.as_ref();
        if status.is_some_and(|it| it.nominated_node_name.is_some()) {
            cause.odds = Odds::Open;
        }
        cause
    }

    /// Such a pod passes the scheduler by, and is deleted after a while.
    pub(super) fn unknown_node(&self) -> Option<Cause> {
        let name = pod_state::node(self.pod).filter(|_| pod_state::phase(self.pod) == "Pending")?;
        let is_known = self
            .facts
            .objects
            .nodes
            .get(&ObjectName::cluster(name))
            .is_some();
        (!is_known).then(|| {
            let text = format!("does not start: its nodeName is {name}, and no node has that name");
            let remedy = self
                .workload
                .fix("Let the scheduler choose", json!({"nodeName": null}));
            Cause::new(Odds::Certain, text, remedy)
        })
    }

    fn unseen(&self) -> Cause {
        match self
            .spec()
            .scheduler_name
            .as_deref()
            .filter(|it| *it != SCHEDULER)
        {
            Some(name) => {
                let text = format!("has no node: its scheduler {name} has not looked at it");
                let own = json!({"schedulerName": SCHEDULER});
                let remedy = self
                    .workload
                    .fix("Start that scheduler, or use the cluster's", own);
                Cause::new(Odds::Certain, text, remedy)
            }
            None => Cause::new(
                Odds::Open,
                "has no node: no scheduler has looked at it",
                self.read_events(),
            ),
        }
    }

    fn missing_claim(&self) -> Option<Cause> {
        let (namespace, claims) = (
            self.pod.namespace_name(),
            &self.facts.objects.persistent_volume_claims,
        );
        let named = storage::volumes(self.pod).filter_map(|it| it.persistent_volume_claim.as_ref());
        let mut names = named.map(|it| &it.claim_name);
        let name = names.find(|name| claims.get(&ObjectName::new(namespace, *name)).is_none())?;
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": word(name)},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "SIZE"}}},
        });
        let (claim, namespace) = (quoted(&claim), word(namespace));
        let remedy = format!(
            "Create it, unless its name is wrong: `echo {claim} | kubectl create -n {namespace} -f -`."
        );
        let cause = Cause::new(
            Odds::Certain,
            format!("its claim {name} does not exist"),
            remedy,
        );
        let missing = Subject::new("PersistentVolumeClaim", namespace, name);
        let hint = self.facts.namesake(&missing);
        Some(cause.hint(hint).blames(missing).vague())
    }

    fn missing_label(&self) -> Option<Cause> {
        let mut selector = self.spec().node_selector.iter().flatten();
        let (key, value) = selector.find(|(key, value)| {
            let has = |node: &Node| {
                node.metadata.labels.as_ref().and_then(|it| it.get(*key)) == Some(*value)
            };
            !self.nodes().any(has)
        })?;
        let text = format!("no node has the label {key}={value} of its nodeSelector");
        let what = "Give a node that label, or stop asking for it";
        let remedy = self
            .workload
            .fix(what, json!({"nodeSelector": {key.as_str(): null}}));
        let labels = self.nodes().filter_map(|it| it.metadata.labels.as_ref());
        let near = nearest(value, labels.filter_map(|it| Some(it.get(key)?.as_str())));
        let near = near.filter(|_| !self.facts.is_tenant(self.pod.namespace_name()));
        let hint = near.map(|it| format!("A node has {key}={it}, so this may be a typo."));
        Some(Cause::new(Odds::Certain, text, remedy).hint(hint))
    }

    fn without_devices(&self, has_faulty_pool: bool) -> Cause {
        let of_driver = "Check that the driver's pods run, and read their logs.";
        if self.facts.objects.resource_slices.count() == 0 {
            let text = "it claims devices, and no driver has published any";
            return Cause::new(Odds::Certain, text, of_driver);
        }
        if has_faulty_pool {
            let text = "it claims devices, and a driver's ResourceSlices are incomplete or repeat a device";
            return Cause::new(Odds::Likely, text, of_driver);
        }
        let text = "no node that could take it has the free devices that it claims";
        let remedy = format!(
            "Compare `kubectl get resourceclaims -n {} -o yaml` with `kubectl get resourceslices -o yaml`. Then free devices, or ask for others.",
            word(self.pod.namespace_name())
        );
        Cause::new(Odds::Likely, text, remedy)
    }

    /// The filter that came last is the one that kept the pod from a node that was otherwise right.
    fn filter(&self, message: &str) -> Option<Cause> {
        let says = |part: &str| message.contains(part);
        let lost = || {
            self.nodes()
                .filter(|node| !nodes::is_ready(node))
                .map(subject_of)
        };
        let or_lost =
            |cause: Cause| lost().fold(cause, |it, node| it.follows(Check::NodeNotReady, node));
        let location = |all: &'static str| self.tie().map_or(all, |_| "its volume's node");
        if says("cannot allocate all claims") || says("trying to allocate devices") {
            return Some(or_lost(self.without_devices(says("a pool "))));
        }
        if says("resourceclaim not available") {
            let text = "it shares a ResourceClaim whose devices are on a node that cannot take it";
            let remedy = "Free some capacity on that node, or give each pod its own claim by a ResourceClaimTemplate.";
            return Some(or_lost(Cause::new(Odds::Likely, text, remedy)));
        }
        if says("anti-affinity") {
            let text = format!(
                "its anti-affinity allows no further pod on {}",
                location("any node")
            );
            return Some(or_lost(self.crowded(&text)));
        }
        if says("free ports") {
            let text = format!("its hostPort is in use on {}", location("every node"));
            return Some(or_lost(self.crowded(&text)));
        }
        if says("topology spread") {
            let what = "Add nodes with the topologyKey's label, or drop the constraints";
            let remedy = self
                .workload
                .fix(what, json!({"topologySpreadConstraints": null}));
            let odds = if says("missing required label") {
                Odds::Certain
            } else {
                Odds::Likely
            };
            let mut text = "no node meets its topology spread constraints".to_owned();
            let mut rules = self.spec().topology_spread_constraints.iter().flatten();
            let lacking = rules.find(|it| !self.has_node_with(&it.topology_key));
            text.extend(
                lacking.map(|it| format!(", because none has the label {}", it.topology_key)),
            );
            return Some(or_lost(Cause::new(odds, text, remedy)));
        }
        if says("pod affinity rules") {
            let what = "Start the pods that it wants to join, or drop the rule";
            let remedy = self
                .workload
                .fix(what, json!({"affinity": {"podAffinity": null}}));
            let text = "no node has the pods that its affinity asks for";
            return self
                .distant_partner()
                .or(Some(Cause::new(Odds::Likely, text, remedy)));
        }
        if says("ReadWriteOncePod") {
            return Some(self.crowded("another pod uses its ReadWriteOncePod claim"));
        }
        if says("Insufficient") || says("Too many pods") {
            let full = || or_lost(self.after_preemption(self.full(message)));
            return Some(self.oversized().unwrap_or_else(full));
        }
        if says("were unschedulable") {
            let is_cordoned =
                |it: &&Node| it.spec.as_ref().and_then(|it| it.unschedulable) == Some(true);
            let node = subject_of(self.nodes().find(is_cordoned)?);
            let remedy = format!(
                "If its maintenance is over, run `kubectl uncordon {}`.",
                word(&node.name)
            );
            let cause = Cause::new(
                Odds::Likely,
                "the nodes that could take it are cordoned",
                remedy,
            );
            return Some(cause.blames(Subject::new(
                "Cordon",
                self.pod.namespace_name(),
                &node.name,
            )));
        }
        if says("were not ready") || says("taint {node.kubernetes.io/") {
            let text = "the nodes that could take it are not ready, or are under pressure";
            let mut cause = or_lost(Cause::new(
                Odds::Likely,
                text,
                "`kubectl get nodes` shows them.",
            ));
            for node in self
                .nodes()
                .filter(|node| nodes::pressures(node).next().is_some())
            {
                cause = cause.follows(Check::NodePressure, subject_of(node));
            }
            return Some(cause);
        }
        if says("untolerated taint") {
            let mut all =
                Vec::from_iter(self.spec().tolerations.iter().flatten().filter_map(|it| {
                    // Admission adds those, and the template has none of them.
                    let is_added = it
                        .key
                        .as_ref()
                        .is_some_and(|key| key.starts_with("node.kubernetes.io/"));
                    (!is_added).then(|| json!(it))
                }));
            all.push(json!({"key": "KEY", "operator": "Exists"}));
            let what = "Remove the taint from a node, or tolerate it";
            let remedy = self.workload.fix(what, json!({"tolerations": all}));
            let mut text =
                "the nodes that could take it have a taint that it does not tolerate".to_owned();
            let near = self.near_toleration();
            let near =
                near.map(|key| format!(": its toleration of {key} differs in its value or effect"));
            text.extend(near.or_else(|| Some(format!(": {}", self.repelling_taint()?))));
            return Some(Cause::new(Odds::Certain, text, remedy).vague());
        }
        let affinity = self
            .spec()
            .affinity
            .as_ref()
            .and_then(|it| it.node_affinity.as_ref());
        if says(TIED) && affinity.is_none() && self.spec().node_selector.is_none() {
            let text = "its volume's nodeAffinity names no node that can take it, so that node may be gone or misspelt";
            let remedy = "Compare `kubectl describe pv` with `kubectl get nodes`. Bring that node back, or make the volume anew on another.";
            return Some(Cause::new(Odds::Certain, text, remedy).vague());
        }
        if says(TIED) {
            let what = "Let it run on its volume's node";
            let change = json!({"affinity": {"nodeAffinity": null}, "nodeSelector": null});
            let text = "its volume lies on a node that is gone, or that its nodeSelector or affinity excludes";
            return Some(Cause::new(
                Odds::Certain,
                text,
                self.workload.fix(what, change),
            ));
        }
        if says("volume") || says("Volume") || says("storage") || says("pool") {
            let remedy = "Check the claims' class, size and access mode: `kubectl describe pvc -n NAMESPACE`.";
            let remedy = remedy.replace("NAMESPACE", word(self.pod.namespace_name()));
            let odds = if says("unbound") {
                Odds::Open
            } else {
                Odds::Certain
            };
            return Some(Cause::new(odds, "no node can give it its volumes", remedy));
        }
        says("node affinity/selector").then(|| {
            let what = "Label a node, or drop the rule";
            let change = json!({"affinity": {"nodeAffinity": null}, "nodeSelector": null});
            let mut text = "no node matches its node affinity and nodeSelector".to_owned();
            let required = affinity.and_then(|it| {
                it.required_during_scheduling_ignored_during_execution
                    .as_ref()
            });
            let term = required.and_then(|it| it.node_selector_terms.first());
            text.extend(
                term.and_then(|it| self.unmet(it))
                    .map(|it| format!(": none meets {it}")),
            );
            Cause::new(Odds::Certain, text, self.workload.fix(what, change))
        })
    }

    /// The first of a term's expressions that no node meets, as text.
    pub(super) fn unmet(&self, term: &NodeSelectorTerm) -> Option<String> {
        const EXPRESSIONS_MAX: usize = 8;
        let mut all = term
            .match_expressions
            .iter()
            .flatten()
            .take(EXPRESSIONS_MAX);
        let rule = all.find(|rule| {
            let alone = NodeSelectorTerm {
                match_expressions: Some(vec![(*rule).clone()]),
                match_fields: None,
            };
            !self.nodes().any(|node| placement::is_met(&alone, node))
        })?;
        let values = rule.values.as_deref().unwrap_or_default().join(",");
        Some(
            format!("{} {} {values}", rule.key, rule.operator)
                .trim_end()
                .to_owned(),
        )
    }

    pub(super) fn has_node_with(&self, label: &str) -> bool {
        let mut labels = self.nodes().filter_map(|it| it.metadata.labels.as_ref());
        labels.any(|it| it.contains_key(label))
    }

    /// The key of the taint that keeps the pod from a node that it may use. A tenant is not told.
    fn repelling_taint(&self) -> Option<&str> {
        let mut allowed = self
            .nodes()
            .filter(|node| placement::allows(self.pod, node));
        let taint = allowed.find_map(|node| templates::obstacle(self.spec(), node))?;
        (!self.facts.is_tenant(self.pod.namespace_name())).then_some(taint.key.as_str())
    }

    /// The key of a taint that the pod names, but does not tolerate.
    fn near_toleration(&self) -> Option<&str> {
        const TOLERATIONS_MAX: usize = 32;
        let own = self.spec().tolerations.as_deref()?;
        let own = || own.iter().take(TOLERATIONS_MAX);
        let mut taints = self
            .nodes()
            .filter_map(|it| it.spec.as_ref()?.taints.as_ref())
            .flatten();
        let taint = taints.find(|taint| {
            taint.effect != "PreferNoSchedule"
                && !taint.key.starts_with("node.kubernetes.io/")
                && own().any(|it| it.key.as_ref() == Some(&taint.key))
                && !own().any(|it| placement::tolerates(it, taint))
        })?;
        Some(&taint.key)
    }

    /// Says which claims keep the pod from the other nodes.
    fn tie(&self) -> Option<String> {
        let verdict = pod_state::condition(self.pod, "PodScheduled")?;
        verdict.message.as_ref().filter(|it| it.contains(TIED))?;
        let claims = Vec::from_iter(storage::claim_names(self.pod).map(|it| word(&it).to_owned()));
        Some(format!(
            "The claim {} ties it to one node",
            claims.join(" or ")
        ))
    }

    /// How a remedy for a lack of capacity begins.
    fn more_capacity(&self) -> String {
        let verdict =
            pod_state::condition(self.pod, "PodScheduled").and_then(|it| it.message.as_ref());
        if verdict.is_some_and(|it| it.contains("ReadWriteOncePod")) {
            return "Give each pod a claim of its own".to_owned();
        }
        self.tie().map_or("Add a node".to_owned(), |tie| {
            format!("{tie}, so more nodes do not help. Give each pod a volume of its own on a node with free capacity")
        })
    }

    /// The workload's own pods are in the way.
    fn crowded(&self, text: &str) -> Cause {
        let (subject, own) = (&self.workload.subject, self.own_pods());
        let (placed, more) = (placed(&own), self.more_capacity());
        let remedy = if let Some(remedy) = self.without_surge() {
            remedy
        } else if placed > 0 && matches!(subject.kind.as_str(), "Deployment" | "StatefulSet") {
            let scale = kubectl("scale", subject);
            format!("{more}, or run fewer pods: `{scale} --replicas={placed}`.")
        } else {
            format!("{more}, or end the pod that is in its way.")
        };
        let may_pass = self.workload.is_batch() || own.iter().any(|pod| pod.is_terminating());
        Cause::new(
            if may_pass { Odds::Open } else { Odds::Certain },
            text,
            remedy,
        )
    }

    /// The remedy for a rollout whose first new pod waits for the place of an old one.
    fn without_surge(&self) -> Option<String> {
        let subject = Some(&self.workload.subject).filter(|it| it.kind == "Deployment")?;
        let name = ObjectName::new(&subject.namespace, &subject.name);
        let wanted = self.facts.objects.deployments.get(&name)?.spec.replicas?;
        let command = without_surge(subject);
        (usize::try_from(wanted).ok()? <= placed(&self.own_pods())).then(|| {
            format!(
                "{}, or let the rollout remove an old pod first: `{command}`.",
                self.more_capacity()
            )
        })
    }

    /// The pod would not fit even on an empty node.
    fn oversized(&self) -> Option<Cause> {
        let wanted = footprint::total_desired(self.pod, Side::Requests);
        let offers = self
            .nodes()
            .map(|node| node.status.as_ref().and_then(|it| it.allocatable.as_ref()));
        let offers = Vec::from_iter(offers.map(footprint::read));
        let (resource, amount) = wanted.iter().find(|(resource, amount)| {
            offers
                .iter()
                .all(|offer| footprint::of(offer, resource) < **amount)
        })?;
        let mut text =
            format!("it requests {amount} of {resource}, which is more than any node has");
        if resource == "cpu" && amount.value() >= 100 {
            text += ": a number without m means whole cores";
        }
        // A device's request must equal its limit.
        let is_device = resource.contains('/');
        let smaller = in_containers(self.spec(), |container| {
            Side::Requests
                .of(container.resources.as_ref())
                .get(resource)?;
            let amount = |value: Value| json!({resource.as_str(): value});
            Some(match is_device {
                true => {
                    json!({"resources": {"requests": amount(Value::Null), "limits": amount(Value::Null)}})
                }
                false => json!({"resources": {"requests": amount("AMOUNT".into())}}),
            })
        });
        let what = match is_device {
            true => "Start the device's plugin on a node, or do without it",
            false => "Add a larger node, or request less",
        };
        Some(Cause::new(Odds::Certain, text, self.workload.fix(what, smaller)).vague())
    }

    fn full(&self, message: &str) -> Cause {
        let wanted = footprint::total_desired(self.pod, Side::Requests);
        let lacking = wanted
            .iter()
            .find(|(name, _)| message.contains(&format!("Insufficient {name}")));
        let (text, remedy) = match lacking {
            Some((resource, amount)) => {
                let smaller = in_containers(self.spec(), |container| {
                    Side::Requests
                        .of(container.resources.as_ref())
                        .get(resource)?;
                    Some(json!({"resources": {"requests": {resource.as_str(): "AMOUNT"}}}))
                });
                (
                    format!("other pods' requests leave no node with {amount} of {resource}"),
                    self.workload.fix(
                        &format!("{}, or request less", self.more_capacity()),
                        smaller,
                    ),
                )
            }
            None => (
                "the nodes have their most pods".to_owned(),
                format!("{}, or run fewer pods.", self.more_capacity()),
            ),
        };
        // Jobs queue for capacity on purpose.
        let odds = if self.workload.is_batch() {
            Odds::Open
        } else {
            Odds::Likely
        };
        Cause::new(odds, text, self.without_surge().unwrap_or(remedy))
    }

    /// Of all revisions.
    pub(super) fn own_pods(&self) -> Vec<&Pod> {
        let (objects, namespace) = (&self.facts.objects, self.pod.namespace_name());
        let mut owners = Vec::from_iter(self.revisions().into_iter().map(Object::uid));
        if owners.is_empty() {
            owners.extend(controller(&self.pod.metadata).map(|it| it.uid.as_str()));
        }
        let pods = owners
            .into_iter()
            .flat_map(|uid| objects.pods.controlled_by(namespace, uid));
        pods.map(|pod| &**pod).collect()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.facts.objects.nodes.iter().map(|node| &**node)
    }
}

fn placed(pods: &[&Pod]) -> usize {
    let with_node = pods.iter().filter(|pod| pod_state::node(pod).is_some());
    with_node.filter(|pod| pod_state::is_active(pod)).count()
}
