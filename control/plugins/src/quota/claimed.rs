//! The devices of ResourceClaims also count under the names by which a container requests devices of their classes.
//!
//! This usage depends on a claim's classes and on its pod, so no [tally](super::tally) can follow it.
//! Source: `resource_claims.go` in `k8s.io/kubernetes/pkg/quota/v1/evaluator/core`.

use std::collections::BTreeMap;

use fairlead_api::{
    device_claims::{CLASS_RESOURCE_PREFIX, EXTENDED_ANNOTATION},
    json::{list, text},
    metadata,
    quantity::Quantity,
    state::State,
};
use jiff::Timestamp;
use serde_json::Value;

use super::usage::{self, DEVICE_CLAIMS, OF_DEVICE_CLASS, PODS};
use crate::{
    amounts::{self, Amounts},
    write::decode,
};

/// Whether both pods and claims can use a quota's resource.
pub(super) fn is_shared(resource: &str) -> bool {
    resource.contains('/')
        && resource.starts_with("requests.")
        && usage::kind_of(resource) == Some(PODS)
}

/// The stored claims of one namespace.
pub(super) struct Claims<'a> {
    state: &'a dyn State,
    namespace: Option<&'a str>,
    now: Timestamp,
    /// For each pod's uid, the name of its oldest claim for extended resources.
    oldest: BTreeMap<String, String>,
    stored: Vec<Value>,
}

impl<'a> Claims<'a> {
    pub(super) fn read(state: &'a dyn State, namespace: Option<&'a str>, now: Timestamp) -> Self {
        let stored = state.objects(DEVICE_CLAIMS.0, DEVICE_CLAIMS.1, namespace);
        let mut stored = Vec::from_iter(stored.filter_map(decode));
        stored.sort_by_cached_key(|claim| text(claim, "/metadata/creationTimestamp").to_owned());
        let mut oldest = BTreeMap::new();
        for claim in &stored {
            if let Some(owner) = owner(claim) {
                oldest
                    .entry(text(owner, "/uid").to_owned())
                    .or_insert_with(|| metadata::name(claim).to_owned());
            }
        }
        Self {
            state,
            namespace,
            now,
            oldest,
            stored,
        }
    }

    pub(super) fn total(&self) -> Amounts {
        let mut total = Amounts::new();
        for claim in &self.stored {
            amounts::add(&mut total, &self.usage(claim));
        }
        total
    }

    /// The [shared](is_shared) resources that a stored or new claim uses, beyond what its pod counts for.
    pub(super) fn usage(&self, claim: &Value) -> Amounts {
        let mut used = Amounts::new();
        for (resource, count) in usage::of(DEVICE_CLAIMS, claim, self.now) {
            let Some(class) = resource.strip_suffix(OF_DEVICE_CLASS) else {
                continue;
            };
            let implicit = format!("{CLASS_RESOURCE_PREFIX}{class}");
            let names = [implicit].into_iter().chain(self.extended_name(class));
            let more = Amounts::from_iter(names.map(|name| (format!("requests.{name}"), count)));
            amounts::add(&mut used, &more);
        }
        if let Some(pod) = self.pod_of(claim) {
            let counted = usage::of(PODS, &pod, self.now);
            used.retain(|resource, amount| {
                *amount = *amount - amounts::of(&counted, resource);
                *amount > Quantity::ZERO
            });
        }
        used
    }

    fn extended_name(&self, class: &str) -> Option<String> {
        let stored = (self.state).object(DEVICE_CLAIMS.0, "deviceclasses", None, class);
        let class = decode(stored?)?;
        let name = class["spec"]["extendedResourceName"].as_str();
        name.map(str::to_owned)
    }

    /// The pod whose extended resources the claim serves. Any user can write such a claim, so a pod has only one.
    fn pod_of(&self, claim: &Value) -> Option<Value> {
        let owner = owner(claim)?;
        let (uid, name) = (text(owner, "/uid"), metadata::name(claim));
        let stored = (self.state).object(PODS.0, PODS.1, self.namespace, text(owner, "/name"));
        let pod = decode(stored?).filter(|pod| text(pod, "/metadata/uid") == uid)?;
        // Until the pod is bound, its status may name the claim of an attempt that has failed.
        let is_own = if text(&pod, "/spec/nodeName").is_empty() {
            self.oldest.get(uid).is_none_or(|oldest| oldest == name)
        } else {
            text(
                &pod,
                "/status/extendedResourceClaimStatus/resourceClaimName",
            ) == name
        };
        is_own.then_some(pod)
    }
}

/// The reference to the pod of a claim for extended resources.
fn owner(claim: &Value) -> Option<&Value> {
    let mut owners = list(claim, "/metadata/ownerReferences").iter();
    let owner = owners.find(|owner| owner["controller"] == true)?;
    let is_extended = claim["metadata"]["annotations"][EXTENDED_ANNOTATION] == "true";
    (is_extended && owner["apiVersion"] == "v1" && owner["kind"] == "Pod").then_some(owner)
}
