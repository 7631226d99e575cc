//! Converts what Cilium announces to a BGP neighbour. The advertisements name no peers yet.

use anyhow::Result;
use fairlead_api::bgp::{Aggregation, BGPAdvertisementSpec, POD_RANGES, VIPS};
use serde_json::Value;

use super::{labels, pool::EXTERNAL_IPS_REMEDY};
use crate::commands::import::{
    fields::Fields,
    imported::Loss,
    objects::{of_kind, text},
    selector::{Selector, plain},
};

/// The names of communities that Cilium has and Fairlead lacks.
const COMMUNITIES: [(&str, &str); 10] = [
    ("internet", "0:0"),
    ("planned-shut", "65535:0"),
    ("accept-own", "65535:1"),
    ("route-filter-translated-v4", "65535:2"),
    ("route-filter-v4", "65535:3"),
    ("route-filter-translated-v6", "65535:4"),
    ("route-filter-v6", "65535:5"),
    ("llgr-stale", "65535:6"),
    ("no-llgr", "65535:7"),
    ("no-peer", "65535:65284"),
];

pub(super) fn of_virtual_router(router: &mut Fields) -> Result<Vec<BGPAdvertisementSpec>> {
    let mut routes = Vec::from_iter(router.take::<bool>("exportPodCIDR")?.then(pod_ranges));
    let has_vips =
        !router.has("serviceAdvertisements") || has_vips(router, "serviceAdvertisements")?;
    routes.extend(vips(router, "serviceSelector")?.filter(|_| has_vips));
    Ok(routes)
}

/// `exported`, and a further advertisement for each set of attributes. A route gets those of all its advertisements.
pub(super) fn with_path_attributes(
    neighbour: &mut Fields,
    exported: &[BGPAdvertisementSpec],
) -> Result<Vec<BGPAdvertisementSpec>> {
    let further = neighbour.each_or("advertisedPathAttributes", Loss::Changed, |fields| {
        let selector = fields.within("selector", |it| Selector::read(it, plain))?;
        let (kind, node_selector, pool_selector) =
            match fields.take::<String>("selectorType")?.as_str() {
                "PodCIDR" => (POD_RANGES, selector.optional(), None),
                "CiliumLoadBalancerIPPool" => (VIPS, None, selector.optional()),
                _ => return Err(fields.fault("selectorType", "Fairlead announces no such routes")),
            };
        let base = exported.iter().find(|it| it.announces(kind));
        let route = BGPAdvertisementSpec {
            node_selector,
            pool_selector,
            ..base.cloned().unwrap_or_default()
        };
        Ok(base.is_some().then_some(with_attributes(fields, route)?))
    })?;
    Ok(exported
        .iter()
        .cloned()
        .chain(further.into_iter().flatten())
        .collect())
}

pub(super) fn of_peer_config(
    config: &mut Fields,
    all: &[Value],
) -> Result<Vec<BGPAdvertisementSpec>> {
    let (mut routes, mut families) = (Vec::new(), Vec::new());
    config.each("families", |fields| {
        let family = family(fields)?;
        if !fields.has("advertisements") {
            return Ok(());
        }
        families.push(family);
        let selector = fields.within("advertisements", |it| Selector::read(it, plain))?;
        let is_selected = |it: &&Value| selector.matches(&it["metadata"]["labels"], &Value::Null);
        let selected = Vec::from_iter(of_kind(all, "CiliumBGPAdvertisement").filter(is_selected));
        if selected.is_empty() {
            fields.warn(
                "advertisements",
                "selects no CiliumBGPAdvertisement of the input",
            );
        }
        for object in selected {
            let read =
                |spec: &mut Fields| spec.each_or("advertisements", Loss::Changed, advertisement);
            routes.extend(fields.follow(object, read)?.into_iter().flatten());
        }
        Ok(())
    })?;
    check_families(config, &families, all);
    Ok(routes)
}

/// `ipv4` or `ipv6`.
pub(super) fn family(fields: &mut Fields) -> Result<String> {
    let (afi, safi): (String, String) = (fields.take("afi")?, fields.take("safi")?);
    match (afi.as_str(), safi.as_str()) {
        ("ipv4" | "ipv6", "unicast") => Ok(afi),
        _ => Err(fields.whole_fault("Fairlead announces only unicast routes of ipv4 and ipv6")),
    }
}

/// Our sessions offer both families. That matters if a pool has a family that `families` lacks.
pub(super) fn check_families(fields: &mut Fields, families: &[String], all: &[Value]) {
    let blocks = of_kind(all, "CiliumLoadBalancerIPPool")
        .flat_map(|pool| ["blocks", "cidrs"].map(|key| pool["spec"][key].as_array()))
        .flatten()
        .flatten();
    let is_new = |block: &Value| {
        let is_ipv6 = ["cidr", "start"]
            .iter()
            .any(|key| text(&block[key]).contains(':'));
        !families.iter().any(|it| (it == "ipv6") == is_ipv6)
    };
    if !families.is_empty() && blocks.into_iter().any(is_new) {
        let text = "is not carried over: the router gets the routes of each family that it accepts";
        fields.warn("families", text);
    }
}

fn advertisement(fields: &mut Fields) -> Result<Option<BGPAdvertisementSpec>> {
    let route = match fields.take::<String>("advertisementType")?.as_str() {
        "PodCIDR" => Some(pod_ranges()),
        "Service" => {
            let (has_vips, aggregation) = fields.within("service", |service| {
                let aggregation = Aggregation {
                    ipv4: service.take("aggregationLengthIPv4")?,
                    ipv6: service.take("aggregationLengthIPv6")?,
                };
                let aggregation = Some(aggregation).filter(|it| *it != Aggregation::default());
                Ok((has_vips(service, "addresses")?, aggregation))
            })?;
            let route = vips(fields, "selector")?.filter(|_| has_vips);
            route.map(|route| BGPAdvertisementSpec {
                aggregation,
                ..route
            })
        }
        _ => return Err(fields.fault("advertisementType", "Fairlead announces no such routes")),
    };
    fields.within("attributes", |attributes| {
        route.map(|it| with_attributes(attributes, it)).transpose()
    })
}

fn pod_ranges() -> BGPAdvertisementSpec {
    BGPAdvertisementSpec {
        announce: vec![POD_RANGES.to_owned()],
        ..BGPAdvertisementSpec::default()
    }
}

/// The VIPs of the Services that the field `key` selects. Without that field, Cilium announces none.
fn vips(fields: &mut Fields, key: &str) -> Result<Option<BGPAdvertisementSpec>> {
    let is_given = fields.has(key);
    let services = fields.within(key, labels::services)?;
    Ok(is_given.then(|| BGPAdvertisementSpec {
        service_selector: services.own().optional(),
        namespace_selector: services.namespaces().optional(),
        ..BGPAdvertisementSpec::default()
    }))
}

/// Reads a list of the types of a Service's addresses.
fn has_vips(fields: &mut Fields, key: &str) -> Result<bool> {
    let types: Vec<String> = fields.take(key)?;
    for kind in &types {
        match kind.as_str() {
            "LoadBalancerIP" => {}
            "ExternalIP" => fields.warn(key, &format!("{kind} {EXTERNAL_IPS_REMEDY}")),
            _ => fields.warn(
                key,
                &format!("{kind} is not carried over: Fairlead announces no such routes"),
            ),
        }
    }
    Ok(types.iter().any(|it| it == "LoadBalancerIP"))
}

fn with_attributes(
    fields: &mut Fields,
    route: BGPAdvertisementSpec,
) -> Result<BGPAdvertisementSpec> {
    let given: [Vec<String>; 3] = fields.within("communities", |it| {
        Ok([
            it.take("standard")?,
            it.take("wellKnown")?,
            it.take("large")?,
        ])
    })?;
    Ok(BGPAdvertisementSpec {
        communities: given.concat().into_iter().map(community).collect(),
        local_preference: fields.take("localPreference")?,
        ..route
    })
}

fn community(given: String) -> String {
    match (
        given.parse::<u32>(),
        COMMUNITIES.iter().find(|(name, _)| *name == given),
    ) {
        (Ok(number), _) => format!("{}:{}", number >> 16, number & 0xffff),
        (_, Some((_, value))) => (*value).to_owned(),
        _ => given,
    }
}
