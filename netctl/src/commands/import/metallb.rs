//! Converts MetalLB's objects, and its pools and advertisements in particular.
//!
//! Source: the types in MetalLB's `api/v1beta1` and `api/v1beta2`.

mod layer2;
mod legacy;
mod peer;
mod selectors;

use anyhow::{Result, bail};
use fairlead_api::{
    address_pool::{AddressPoolSpec, parse_range},
    bgp::{Aggregation, BGPAdvertisementSpec},
};
use ipnetwork::IpNetwork;
use serde_json::Value;

use super::{
    fields::Fields,
    imported::Imported,
    objects::{check, group_of, of_kind, ours, subject_of, text},
};

/// Converts the objects and the configurations of MetalLB in `all`. Secrets serve as the passwords of peers.
pub(super) fn import(all: &[Value], imported: &mut Imported) {
    for object in all {
        if group_of(object) == "metallb.io" {
            imported.convert(&subject_of(object), Fields::of(object), |fields| {
                fields.within("spec", |spec| convert(object, spec, all))
            });
        } else {
            legacy::import(object, imported);
        }
    }
}

fn convert(object: &Value, spec: &mut Fields, all: &[Value]) -> Result<Vec<Value>> {
    match text(&object["kind"]) {
        "IPAddressPool" => {
            let mut pool = pool(spec)?;
            pool.announcers = layer2::announcers(object, all);
            Ok(ours("AddressPool", object, &[pool]))
        }
        "AddressPool" => legacy::pool(object, spec, all),
        "BGPPeer" => peer::convert(object, spec, all),
        "BGPAdvertisement" => Ok(ours(
            "BGPAdvertisement",
            object,
            &advertisements(spec, all)?,
        )),
        "L2Advertisement" => layer2::check(spec, all).map(|()| Vec::new()),
        // These are read where they are named, install MetalLB, or are only reports.
        "BFDProfile" | "Community" | "MetalLB" | "ServiceL2Status" | "ServiceBGPStatus"
        | "ConfigurationState" => {
            *spec = Fields::default();
            Ok(Vec::new())
        }
        _ => bail!("Fairlead has no such kind"),
    }
}

fn pool(spec: &mut Fields) -> Result<AddressPoolSpec> {
    let addresses = spec.take::<Vec<String>>("addresses")?.into_iter();
    let addresses = addresses.map(|it| range(it).map_err(|why| spec.fault("addresses", &why)));
    let pool = AddressPoolSpec {
        addresses: addresses.collect::<Result<_>>()?,
        auto_assign: spec.take::<Option<bool>>("autoAssign")?.filter(|it| !it),
        avoid_buggy_ips: spec.take("avoidBuggyIPs")?,
        ..spec.within("serviceAllocation", allocation)?
    };
    if pool.addresses.is_empty() {
        return Err(spec.refusal(&format!("{}: is empty", spec.path_of("addresses"))));
    }
    Ok(pool)
}

/// The fields of a pool that choose its Services.
fn allocation(allocation: &mut Fields) -> Result<AddressPoolSpec> {
    let mut selector = |key: &str| {
        let mut selectors = selectors::read(allocation, key)?;
        if selectors.len() > 1 {
            let text = "only the first is carried over: give all that they select one label, and select that";
            allocation.warn(key, text);
        }
        anyhow::Ok(selectors.swap_remove(0))
    };
    Ok(AddressPoolSpec {
        namespace_selector: selector("namespaceSelectors")?,
        service_selector: selector("serviceSelectors")?,
        priority: allocation.number("priority")?,
        namespaces: allocation.take("namespaces")?,
        ..AddressPoolSpec::default()
    })
}

/// MetalLB ignores the host bits of a CIDR.
fn range(mut text: String) -> Result<String, String> {
    if text.contains('/')
        && let Ok(network) = text.parse::<IpNetwork>()
    {
        text = format!("{}/{}", network.network(), network.prefix());
    }
    parse_range(&text).map_err(|rule| format!("{text:?} {rule}"))?;
    Ok(text)
}

/// One advertisement for each combination of selectors. Together they announce the same routes.
fn advertisements(spec: &mut Fields, all: &[Value]) -> Result<Vec<BGPAdvertisementSpec>> {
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
    let nodes = selectors::read(spec, "nodeSelectors")?;
    let pools = selectors::read(spec, "ipAddressPoolSelectors")?;
    let services = selectors::read(spec, "serviceSelectors")?;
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
