//! Converts MetalLB's objects, and its pools and advertisements in particular.
//!
//! Source: the types in MetalLB's `api/v1beta1` and `api/v1beta2`.

use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use fairlead_api::{
    address_pool::{AddressPoolSpec, parse_range},
    bgp::{Aggregation, BGPAdvertisementSpec},
};
use ipnetwork::IpNetwork;
use serde_json::Value;

use super::{
    fields::Fields,
    objects::{check, of_kind, ours, text},
    peer,
};

/// The outcome of an import.
#[derive(Default)]
pub(super) struct Imported {
    pub(super) objects: Vec<Value>,
    /// The settings that are lost or changed.
    pub(super) warnings: Vec<String>,
    /// The objects that would be wrong or invalid, each with the reason.
    pub(super) left_out: Vec<String>,
}

pub(super) fn is_metallbs(object: &Value) -> bool {
    text(&object["apiVersion"]).starts_with("metallb.io/")
}

/// Converts the objects of MetalLB in `all`. The others serve only as the Secrets of peers.
pub(super) fn import(all: &[Value]) -> Imported {
    let mut imported = Imported::default();
    let mut names = BTreeSet::new();
    for object in all.iter().filter(|it| is_metallbs(it)) {
        let subject = subject_of(object);
        let mut spec = Fields::new("spec", &object["spec"]);
        match convert(object, &mut spec, all) {
            Ok(objects) => {
                for new in objects {
                    // Peers may share a Secret.
                    if names.insert(subject_of(&new)) {
                        imported.objects.push(new);
                    } else if !imported.objects.contains(&new) {
                        let why =
                            format!("{subject}: {} exists twice: rename one", subject_of(&new));
                        imported.left_out.push(why);
                    }
                }
                let warnings = spec.finish().into_iter();
                imported
                    .warnings
                    .extend(warnings.map(|it| format!("{subject}: {it}")));
            }
            Err(error) => imported.left_out.push(format!("{subject}: {error:#}")),
        }
    }
    imported
}

fn convert(object: &Value, spec: &mut Fields, all: &[Value]) -> anyhow::Result<Vec<Value>> {
    match text(&object["kind"]) {
        "IPAddressPool" => Ok(ours("AddressPool", object, &[pool(spec)?])),
        "BGPPeer" => peer::convert(object, spec, all),
        "BGPAdvertisement" => Ok(ours(
            "BGPAdvertisement",
            object,
            &advertisements(spec, all)?,
        )),
        // Nodes answer ARP and neighbour discovery for every VIP.
        "L2Advertisement" => {
            spec.take::<Value>("ipAddressPools")?;
            spec.take::<Value>("ipAddressPoolSelectors")?;
            if !spec.take::<Vec<Value>>("nodeSelectors")?.is_empty() {
                let remedy = "is not carried over: label the other nodes node.kubernetes.io/exclude-from-external-load-balancers";
                spec.warn("nodeSelectors", remedy);
            }
            Ok(Vec::new())
        }
        // These are read where they are named, or are only reports.
        "BFDProfile" | "Community" | "ServiceL2Status" | "ServiceBGPStatus"
        | "ConfigurationState" => {
            *spec = Fields::new("spec", &Value::Null);
            Ok(Vec::new())
        }
        "AddressPool" => bail!("MetalLB has replaced this kind: write it as an IPAddressPool"),
        _ => bail!("Fairlead has no such kind"),
    }
}

fn pool(spec: &mut Fields) -> anyhow::Result<AddressPoolSpec> {
    let addresses = spec
        .take::<Vec<String>>("addresses")?
        .into_iter()
        .map(range);
    let addresses = addresses.collect::<anyhow::Result<Vec<_>>>()?;
    let allocation = spec.take::<Value>("serviceAllocation")?;
    let mut allocation = Fields::new("spec.serviceAllocation", &allocation);
    let mut selector = |key: &str| {
        let mut selectors = allocation.selectors(key)?;
        if selectors.len() > 1 {
            let text = "only the first is carried over: give all that they select one label, and select that";
            allocation.warn(key, text);
        }
        anyhow::Ok(selectors.swap_remove(0))
    };
    let namespace_selector = selector("namespaceSelectors")?;
    let service_selector = selector("serviceSelectors")?;
    let pool = AddressPoolSpec {
        addresses,
        auto_assign: spec.take::<Option<bool>>("autoAssign")?.filter(|it| !it),
        avoid_buggy_ips: spec.take("avoidBuggyIPs")?,
        priority: allocation.number("priority")?,
        namespaces: allocation.take("namespaces")?,
        namespace_selector,
        service_selector,
    };
    if pool.addresses.is_empty() {
        return Err(spec.refusal("spec.addresses: is empty"));
    }
    spec.adopt(allocation);
    Ok(pool)
}

/// MetalLB ignores the host bits of a CIDR.
fn range(mut text: String) -> anyhow::Result<String> {
    if text.contains('/')
        && let Ok(network) = text.parse::<IpNetwork>()
    {
        text = format!("{}/{}", network.network(), network.prefix());
    }
    parse_range(&text).map_err(|rule| anyhow!("spec.addresses: {text:?} {rule}"))?;
    Ok(text)
}

/// One advertisement for each combination of selectors. Together they announce the same routes.
fn advertisements(spec: &mut Fields, all: &[Value]) -> anyhow::Result<Vec<BGPAdvertisementSpec>> {
    let aggregation = Aggregation {
        ipv4: spec
            .take::<Option<i32>>("aggregationLength")?
            .filter(|it| *it != 32),
        ipv6: spec
            .take::<Option<i32>>("aggregationLengthV6")?
            .filter(|it| *it != 128),
    };
    let communities: Vec<String> = spec.take("communities")?;
    let peers: Vec<String> = spec.take("peers")?;
    let common = BGPAdvertisementSpec {
        peers: peers.iter().flat_map(|it| peer::names(it, all)).collect(),
        pools: spec.take("ipAddressPools")?,
        aggregation: Some(aggregation).filter(|it| *it != Aggregation::default()),
        communities: communities.iter().map(|it| community(it, all)).collect(),
        local_preference: spec.number("localPref")?,
        ..BGPAdvertisementSpec::default()
    };
    let nodes = spec.selectors("nodeSelectors")?;
    let pools = spec.selectors("ipAddressPoolSelectors")?;
    let services = spec.selectors("serviceSelectors")?;
    check(spec, &common.broken_rules())?;
    let mut specs = Vec::new();
    for node_selector in &nodes {
        for pool_selector in &pools {
            specs.extend(
                services
                    .iter()
                    .map(|service_selector| BGPAdvertisementSpec {
                        node_selector: node_selector.clone(),
                        pool_selector: pool_selector.clone(),
                        service_selector: service_selector.clone(),
                        ..common.clone()
                    }),
            );
        }
    }
    Ok(specs)
}

/// Resolves an alias of a Community object, and drops the mark of a large community.
fn community(given: &str, all: &[Value]) -> String {
    let lists = of_kind(all, "Community").filter_map(|it| it["spec"]["communities"].as_array());
    let alias = lists.flatten().find(|it| it["name"] == given);
    let value = alias.map_or(given, |it| text(&it["value"]));
    value.strip_prefix("large:").unwrap_or(value).to_owned()
}

fn subject_of(object: &Value) -> String {
    format!(
        "{} {}",
        text(&object["kind"]),
        text(&object["metadata"]["name"])
    )
}
