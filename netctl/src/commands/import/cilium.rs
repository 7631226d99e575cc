//! Converts Cilium's objects.
//!
//! Source: the types in Cilium's `pkg/k8s/apis/cilium.io`.

mod bgp;
mod icmp;
mod labels;
mod layer2;
mod peers;
mod policy;
mod pool;
mod ports;
mod routes;

use anyhow::{Result, bail};
use serde_json::Value;

use super::{
    fields::Fields,
    imported::Imported,
    input::Input,
    objects::{group_of, of_kind, ours, subject_of, text},
};

/// These are read where they are named, or are only reports.
const SILENT_KINDS: [&str; 6] = [
    "CiliumBGPNodeConfig",
    "CiliumCIDRGroup",
    "CiliumEndpoint",
    "CiliumEndpointSlice",
    "CiliumIdentity",
    "CiliumNode",
];

pub(super) fn import(input: Input<'_>, imported: &mut Imported) {
    let mut policies = Vec::new();
    for object in input.all.iter().filter(|it| is_ciliums(it)) {
        match text(&object["kind"]) {
            "CiliumNetworkPolicy" | "CiliumClusterwideNetworkPolicy" => {
                let read = |fields: &mut Fields| policy::read(object, fields, input);
                policies.extend(imported.read_policy(object, read).unwrap_or_default());
            }
            kind if SILENT_KINDS.contains(&kind) => {}
            _ => imported.convert(&subject_of(object), Fields::of(object), |fields| {
                fields.within("spec", |spec| convert(object, spec, input.all))
            }),
        }
    }
    policies.sort_by_key(|it| it.priority_min);
    super::policy::convert(&policies, input, imported);
}

/// A misspelt group must not hide an object.
fn is_ciliums(object: &Value) -> bool {
    group_of(object) == "cilium.io" || text(&object["kind"]).starts_with("Cilium")
}

fn convert(object: &Value, spec: &mut Fields, all: &[Value]) -> Result<Vec<Value>> {
    match text(&object["kind"]) {
        "CiliumLoadBalancerIPPool" => Ok(ours("AddressPool", object, &[pool::convert(spec, all)?])),
        "CiliumL2AnnouncementPolicy" => layer2::check(spec, all).map(|()| Vec::new()),
        "CiliumBGPPeeringPolicy" => bgp::peering_policy(object, spec, all),
        "CiliumBGPClusterConfig" => bgp::cluster_config(object, spec, all),
        "CiliumBGPPeerConfig" | "CiliumBGPAdvertisement" => {
            if of_kind(all, "CiliumBGPClusterConfig").next().is_none() {
                bail!("add the CiliumBGPClusterConfig that uses it to the input");
            }
            *spec = Fields::default();
            Ok(Vec::new())
        }
        _ => bail!("netctl does not import this kind"),
    }
}
