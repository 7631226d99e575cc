//! Converts Calico's policies, of both API groups.
//!
//! Source: the types in Calico's `api/pkg/apis/projectcalico/v3`, and its `updateprocessors`.

mod endpoints;
mod expression;
mod policy;
mod rule;
mod tiers;

use std::collections::BTreeSet;

use anyhow::bail;
use fairlead_api::{json::list, traffic_policy::Direction};
use serde_json::Value;

use super::{
    fields::Fields,
    imported::{Imported, Loss},
    input::Input,
    objects::{group_of, of_kind, subject_of, text},
    policy::{Policy, convert},
    selector::Selector,
};

/// These are read where they matter, or are only Calico's own records.
const SILENT_KINDS: [&str; 12] = [
    "BlockAffinity",
    "CalicoNodeStatus",
    "ClusterInformation",
    "GlobalNetworkSet",
    "HostEndpoint",
    "IPAMBlock",
    "IPAMHandle",
    "KubeControllersConfiguration",
    "NetworkSet",
    "Node",
    "Tier",
    "WorkloadEndpoint",
];

pub(super) fn import(input: Input<'_>, imported: &mut Imported) {
    let mut policies = Vec::new();
    for object in input.all.iter().filter(|it| is_calicos(it)) {
        let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
        match kind {
            // calicoctl shows Kubernetes' own policies, and a profile for each namespace and service account.
            "NetworkPolicy" if name.starts_with("knp.default.") => {}
            "Profile" if name.starts_with("kns.") || name.starts_with("ksa.") => {}
            "NetworkPolicy" | "GlobalNetworkPolicy" => {
                let read = |fields: &mut Fields| policy::read(object, fields, input);
                policies.extend(imported.read_policy(object, read).unwrap_or_default());
            }
            _ if SILENT_KINDS.contains(&kind) => {}
            _ => imported.convert(&subject_of(object), Fields::default(), |_| {
                bail!("netctl does not import this kind")
            }),
        }
    }
    if !policies.is_empty() {
        warn_of_missing_kinds(input, imported);
    }
    let policies = tiers::flatten(policies, imported);
    for host in of_kind(input.all, "HostEndpoint") {
        check_host(host, &policies, imported);
    }
    convert(&policies, input, imported);
}

/// Without the profile that allows everything, a host endpoint is closed even where no policy applies.
fn check_host(host: &Value, policies: &[Policy], imported: &mut Imported) {
    let is_open = list(host, "/spec/profiles").contains(&"projectcalico-default-allow".into());
    let node = endpoints::nodes(&[host]).unwrap_or_default();
    let own = policies
        .iter()
        .filter(|it| it.is_for_nodes && !Selector::both(&it.subjects, node.as_slice()).is_empty());
    let isolated = BTreeSet::from_iter(own.flat_map(|it| &it.isolates));
    if !is_open && isolated.len() < Direction::BOTH.len() {
        let why = "spec.profiles: in a direction without a policy, Calico closes the interface, and Fairlead leaves it open";
        imported.note_of(&subject_of(host), Loss::Opened, why);
    }
}

/// A misspelt group must not hide a policy.
fn is_calicos(object: &Value) -> bool {
    group_of(object).ends_with("projectcalico.org") || object["kind"] == "GlobalNetworkPolicy"
}

/// A selector does not tell whether it is meant for pods, so an incomplete input would lose rules unnoticed.
fn warn_of_missing_kinds(input: Input<'_>, imported: &mut Imported) {
    let lacks = |kind| of_kind(input.all, kind).next().is_none();
    let text = match lacks("NetworkSet") && lacks("GlobalNetworkSet") {
        true => {
            "the input has no network set: if Calico has any, add them, or rules that select them match only pods"
        }
        false => {
            "if Calico has more network sets than the input, add them, or rules that select them match only pods"
        }
    };
    imported.note(Loss::Changed, text.to_owned());
    if lacks("HostEndpoint") && !lacks("GlobalNetworkPolicy") {
        let text = "the input has no HostEndpoint: if Calico has any, add them, or the global policies protect no node";
        imported.note(Loss::Changed, text.to_owned());
    }
}
