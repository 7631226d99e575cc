//! Converts CiliumL2AnnouncementPolicies into the announcers of all pools, because a policy names no pool.

use anyhow::Result;
use fairlead_api::address_pool::Announcer;
use serde_json::Value;

use super::{labels, pool::EXTERNAL_IPS_REMEDY};
use crate::commands::import::{
    fields::Fields,
    objects::of_kind,
    selector::{Selector, plain},
};

/// The announcers of all policies. [`check`] reports those that cannot be read.
pub(super) fn announcers(all: &[Value]) -> Vec<Announcer> {
    let policies = of_kind(all, "CiliumL2AnnouncementPolicy");
    let policies = policies.filter(|it| it["spec"]["loadBalancerIPs"] == true);
    let read = |it: &Value| announcer(&mut Fields::new("spec", &it["spec"])).ok();
    let announcers = Vec::from_iter(policies.filter_map(read));
    if announcers.contains(&Announcer::default()) {
        return Vec::new();
    }
    announcers
}

/// Names the losses of a policy, which becomes no object of its own.
pub(super) fn check(spec: &mut Fields, all: &[Value]) -> Result<()> {
    const EVERY_VIP: &str = "is not carried over: nodes announce every VIP";
    const NO_POOL: &str = "is not carried over: add the CiliumLoadBalancerIPPools to the input";
    if !spec.take::<bool>("loadBalancerIPs")? {
        spec.warn("loadBalancerIPs", EVERY_VIP);
    }
    let services = spec.within("serviceSelector", |it| Selector::read(it, plain))?;
    if !services.selects_all() {
        spec.warn("serviceSelector", EVERY_VIP);
    }
    if spec.take("externalIPs")? {
        spec.warn("externalIPs", EXTERNAL_IPS_REMEDY);
    }
    let announcer = announcer(spec)?;
    if of_kind(all, "CiliumLoadBalancerIPPool").next().is_none() {
        if announcer.node_selector.is_some() {
            spec.warn("nodeSelector", NO_POOL);
        }
        if !announcer.interfaces.is_empty() {
            spec.warn("interfaces", NO_POOL);
        }
    }
    Ok(())
}

fn announcer(spec: &mut Fields) -> Result<Announcer> {
    let patterns: Vec<String> = spec.take("interfaces")?;
    let names: Option<Vec<String>> = patterns.iter().map(|it| name_in(it)).collect();
    if names.is_none() {
        let text = "is not carried over, because a pool takes no patterns: nodes announce a VIP on their uplinks in its subnet";
        spec.warn("interfaces", text);
    }
    Ok(Announcer {
        node_selector: spec.within("nodeSelector", labels::nodes)?.optional(),
        interfaces: names.unwrap_or_default(),
    })
}

/// The one interface that a regular expression stands for: `^eth0$` or `eth0`, but not `^eth` or `eth`.
fn name_in(pattern: &str) -> Option<String> {
    let anchored = pattern
        .strip_prefix('^')
        .and_then(|it| it.strip_suffix('$'));
    let is_whole = anchored.is_some() || pattern.ends_with(|it: char| it.is_ascii_digit());
    let name = anchored.unwrap_or(pattern);
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let is_literal = name.split("\\.").all(|part| part.chars().all(is_plain));
    (is_whole && is_literal).then(|| name.replace("\\.", "."))
}
