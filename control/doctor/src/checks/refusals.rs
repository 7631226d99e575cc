//! Why the API refuses a workload's pods. A condition or an event has its response.

use fairlead_api::{
    doctor::Check,
    footprint::{self, Side},
    quantity::Quantity,
};
use fairlead_objects::{Object, ObjectName};
use fairlead_views::doctor::Subject;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde_json::{Map, Value, json};

use super::{
    cause::{Cause, Odds},
    webhooks,
    workload::{Workload, in_containers},
};
use crate::{
    facts::Facts,
    remedy::{patch, word},
    symptom::subject_of,
};

/// The user `nonroot` of many images. Any other that is not 0 would do.
pub(super) const NON_ROOT: i64 = 65532;

/// A workload that cannot create its pods.
pub(super) struct Refusal<'a> {
    pub(super) workload: Workload,
    pub(super) spec: Option<&'a PodSpec>,
    pub(super) message: &'a str,
    /// How many pods it lacks.
    pub(super) missing: i32,
}

/// An Event's message has no limit, and anyone with `edit` can write one.
const REFUSAL_CHARS_MAX: usize = 2048;

/// The response to an object's last attempt to create something, if that has failed.
pub(super) fn last_refusal(object: &impl Object, facts: &Facts) -> Option<String> {
    let events = facts.events(object);
    let refusal = events.iter().find(|it| it.reason == "FailedCreate")?;
    let mut later = events.iter().filter(|it| it.time() > refusal.time());
    let text = || refusal.message.chars().take(REFUSAL_CHARS_MAX).collect();
    (!later.any(|it| it.reason == "SuccessfulCreate")).then(text)
}

impl Refusal<'_> {
    /// Its text follows `Its pods are refused:`.
    pub(super) fn cause(&self, facts: &Facts) -> Cause {
        let known = self.spec.and_then(|spec| {
            self.account(spec, facts)
                .or_else(|| self.quota(facts))
                .or_else(|| self.unspecified(spec))
                .or_else(|| self.range(spec))
                .or_else(|| self.default_limit(spec, facts))
                .or_else(|| self.security(spec))
                .or_else(|| self.class(spec))
        });
        if let Some(cause) = known.or_else(|| self.webhook(facts)) {
            return cause.evidence([self.message.to_owned()]);
        }
        let is_verdict = ["denied", "is invalid", "forbidden"]
            .iter()
            .any(|it| self.message.contains(it));
        let odds = if is_verdict {
            Odds::Certain
        } else {
            Odds::Likely
        };
        let remedy =
            "Change the pods' template as the message asks, or the policy that refuses them.";
        Cause::new(odds, self.message, remedy)
    }

    fn namespace(&self) -> &str {
        &self.workload.subject.namespace
    }

    fn account(&self, spec: &PodSpec, facts: &Facts) -> Option<Cause> {
        if !self.message.contains("error looking up service account") {
            return None;
        }
        let (name, namespace) = (spec.service_account_name.as_deref()?, self.namespace());
        if facts
            .objects
            .service_accounts
            .get(&ObjectName::new(namespace, name))
            .is_some()
        {
            let text = format!("the ServiceAccount {name} did not exist at the last attempt");
            return Some(Cause::new(Odds::Open, text, "Wait for the next attempt."));
        }
        let text = format!("the ServiceAccount {name} does not exist");
        let command = format!(
            "kubectl create serviceaccount {} -n {}",
            word(name),
            word(namespace)
        );
        let cause = Cause::new(
            Odds::Certain,
            text,
            format!("Create it, unless its name is wrong: `{command}`."),
        );
        let missing = Subject::new("ServiceAccount", namespace, name);
        Some(cause.hint(facts.namesake(&missing)).blames(missing))
    }

    /// `exceeded quota: NAME, requested: cpu=1,pods=1, used: …, limited: …`
    fn quota(&self, facts: &Facts) -> Option<Cause> {
        let (_, rest) = self.message.split_once("exceeded quota: ")?;
        let (name, rest) = rest.split_once(", requested: ")?;
        let quota = facts
            .objects
            .resource_quotas
            .get(&ObjectName::new(self.namespace(), name))?;
        let hard = footprint::read(quota.spec.as_ref()?.hard.as_ref());
        let used = footprint::read(quota.status.as_ref().and_then(|it| it.used.as_ref()));
        let (mut higher, mut texts, mut never_fits) = (Map::new(), Vec::new(), false);
        for pair in rest.split(", ").next()?.split(',').take(16) {
            let (resource, amount) = pair.split_once('=')?;
            let (amount, limit) = (Quantity::parse(amount).ok()?, *hard.get(resource)?);
            let used = footprint::of(&used, resource);
            // One more than is missing, for the next rollout.
            let needed = (0..=self.missing.clamp(1, 10_000)).fold(used, |sum, _| sum + amount);
            higher.insert(resource.to_owned(), needed.max(limit).to_string().into());
            texts.push(format!(
                "{used} of {limit} {resource} in use, and each needs {amount}"
            ));
            never_fits |= amount > limit;
        }
        let text = format!("the ResourceQuota {name} has {}", texts.join("; "));
        let subject = subject_of(&**quota);
        let command = patch(&subject, &json!({"spec": {"hard": higher}}));
        let remedy = format!("Use less, or have the quota raised: `{command}`.");
        // Jobs queue for a quota on purpose.
        let odds = if self.workload.is_batch() && !never_fits {
            Odds::Open
        } else {
            Odds::Certain
        };
        let mut cause = Cause::new(odds, text, remedy);
        cause
            .changes
            .extend(facts.last_write("", "resourcequotas", &subject));
        Some(cause)
    }

    /// `must specify limits.cpu for: web; requests.cpu for: web`
    fn unspecified(&self, spec: &PodSpec) -> Option<Cause> {
        let (_, list) = self.message.split_once("must specify ")?;
        let named = Vec::from_iter(list.split("; ").filter_map(|it| it.split(' ').next()));
        let change = in_containers(spec, |container| {
            let mut fields = Value::Null;
            for (side, key) in [(Side::Requests, "requests"), (Side::Limits, "limits")] {
                for (resource, placeholder) in [("cpu", "CPU"), ("memory", "MEMORY")] {
                    let is_asked = named.contains(&format!("{key}.{resource}").as_str())
                        || (key == "requests" && named.contains(&resource));
                    if is_asked && !side.of(container.resources.as_ref()).contains_key(resource) {
                        fields["resources"][key][resource] = placeholder.into();
                    }
                }
            }
            (!fields.is_null()).then_some(fields)
        });
        let text = format!(
            "a ResourceQuota needs each container to state {}",
            named.join(", ")
        );
        Some(Cause::new(
            Odds::Certain,
            text,
            self.workload.fix("State them", change),
        ))
    }

    /// `maximum cpu usage per Container is 1, but limit is 2`
    fn range(&self, spec: &PodSpec) -> Option<Cause> {
        let (before, after) = self.message.split_once(" usage per Container is ")?;
        let (before, resource) = before.rsplit_once(' ')?;
        let resource = ["cpu", "memory", "ephemeral-storage"]
            .into_iter()
            .find(|it| *it == resource)?;
        let bound = Quantity::parse(after.split([',', ' ']).next()?.trim_end_matches('.')).ok()?;
        let is_maximum = before.ends_with("maximum");
        let change = in_containers(spec, |container: &Container| {
            let mut fields = Value::Null;
            for (side, key) in [(Side::Requests, "requests"), (Side::Limits, "limits")] {
                let own = side.of(container.resources.as_ref()).get(resource).copied();
                if own.is_some_and(|own| if is_maximum { own > bound } else { own < bound }) {
                    fields["resources"][key][resource] = bound.to_string().into();
                }
            }
            (!fields.is_null()).then_some(fields)
        });
        let side = if is_maximum { "at most" } else { "at least" };
        let text = format!("a LimitRange allows a container {side} {bound} of {resource}");
        Some(Cause::new(
            Odds::Certain,
            text,
            self.workload.fix("Keep to that", change),
        ))
    }

    /// The template itself is valid, so admission has added the limit.
    fn default_limit(&self, spec: &PodSpec, facts: &Facts) -> Option<Cause> {
        let (_, rest) = self.message.split_once("must be less than or equal to ")?;
        let resource = ["cpu", "memory"]
            .into_iter()
            .find(|it| rest.starts_with(it))?;
        facts.ranged.get(self.namespace())?;
        let change = in_containers(spec, |it| {
            let own = |side: Side| side.of(it.resources.as_ref()).get(resource).copied();
            let request = own(Side::Requests).filter(|_| own(Side::Limits).is_none())?;
            Some(json!({"resources": {"limits": {resource: request.to_string()}}}))
        });
        let text = format!(
            "a LimitRange gives them a default limit of {resource} that is below their request"
        );
        Some(Cause::new(
            Odds::Certain,
            text,
            self.workload.fix("State a limit", change),
        ))
    }

    fn security(&self, spec: &PodSpec) -> Option<Cause> {
        const FIXABLE: [&str; 4] = [
            "allowPrivilegeEscalation",
            "unrestricted capabilities",
            "runAsNonRoot",
            "seccompProfile",
        ];
        let (_, rest) = self.message.split_once("violates PodSecurity ")?;
        let (level, list) = rest.split_once(": ")?;
        // Each is a name, and details in brackets.
        let broken = Vec::from_iter(list.split("), ").filter_map(|it| it.split(" (").next()));
        let text = format!(
            "they violate the Pod Security level {level}: {}",
            broken.join(", ")
        );
        if !broken
            .iter()
            .all(|it| FIXABLE.iter().any(|known| it.starts_with(known)))
        {
            let namespace = word(self.namespace());
            let remedy = format!(
                "Remove that from the pods. Only if you trust the namespace with its nodes, run `kubectl label namespace {namespace} --overwrite pod-security.kubernetes.io/enforce=privileged`."
            );
            return Some(Cause::new(Odds::Certain, text, remedy));
        }
        let context = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
        let mut change = in_containers(spec, |_| Some(json!({"securityContext": context})));
        let user = spec
            .security_context
            .as_ref()
            .and_then(|it| it.run_as_user)
            .unwrap_or(NON_ROOT);
        change["securityContext"] = json!({"runAsNonRoot": true, "runAsUser": user, "seccompProfile": {"type": "RuntimeDefault"}});
        Some(Cause::new(
            Odds::Certain,
            text,
            self.workload.fix("Confine them", change),
        ))
    }

    fn class(&self, spec: &PodSpec) -> Option<Cause> {
        let (kind, field, name) = if self.message.contains("no PriorityClass with name") {
            (
                "PriorityClass",
                "priorityClassName",
                spec.priority_class_name.as_ref()?,
            )
        } else if self.message.contains("RuntimeClass") && self.message.contains("not found") {
            (
                "RuntimeClass",
                "runtimeClassName",
                spec.runtime_class_name.as_ref()?,
            )
        } else {
            return None;
        };
        let remedy = self
            .workload
            .fix("Create it, or do without it", json!({field: null}));
        Some(Cause::new(
            Odds::Certain,
            format!("the {kind} {name} does not exist"),
            remedy,
        ))
    }

    fn webhook(&self, facts: &Facts) -> Option<Cause> {
        let (_, rest) = self.message.split_once("failed calling webhook \"")?;
        let (name, _) = rest.split_once('"')?;
        let text = format!("the admission webhook {name} does not respond");
        let Some(configuration) = webhooks::configuration_of(name, facts) else {
            let text = format!("the admission webhook {name} did not respond to the last attempt");
            return Some(Cause::new(Odds::Open, text, "Wait for the next attempt."));
        };
        let cause = Cause::new(
            Odds::Certain,
            text,
            "Ask the cluster's administrator to fix the webhook.",
        );
        Some(cause.follows(Check::WebhookFailing, configuration))
    }
}
