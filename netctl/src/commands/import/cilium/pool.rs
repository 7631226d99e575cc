//! Converts Cilium's pools.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::Result;
use fairlead_api::address_pool::AddressPoolSpec;
use ipnetwork::IpNetwork;
use serde_json::Value;

use super::{labels, layer2};
use crate::commands::import::fields::Fields;

pub(super) const EXTERNAL_IPS_REMEDY: &str =
    "is not carried over: annotate the Services net.fairlead.io/announce-external-ips";

pub(super) fn convert(spec: &mut Fields, all: &[Value]) -> Result<AddressPoolSpec> {
    // YAML 1.1 reads a bare Yes or No as a boolean.
    let uses_ends = match spec.take::<Value>("allowFirstLastIPs")? {
        Value::Null => None,
        given if given == "Yes" || given == true => Some(true),
        given if given == "No" || given == false => Some(false),
        _ => return Err(spec.fault("allowFirstLastIPs", "must be Yes or No")),
    };
    let mut addresses = spec.each("blocks", |it| block(it, uses_ends.unwrap_or(true)))?;
    // The versions that had this name for the blocks kept the ends free.
    addresses.extend(spec.each("cidrs", |it| block(it, uses_ends.unwrap_or(false)))?);
    let is_disabled = spec.take("disabled")?;
    if is_disabled {
        let text = "has become autoAssign: false, so a Service can still ask for an address";
        spec.warn("disabled", text);
    }
    let services = spec.within("serviceSelector", labels::services)?;
    if addresses.is_empty() {
        return Err(spec.refusal("spec.blocks: is empty"));
    }
    Ok(AddressPoolSpec {
        addresses: addresses.concat(),
        auto_assign: is_disabled.then_some(false),
        namespace_selector: services.namespaces().optional(),
        service_selector: services.own().optional(),
        announcers: layer2::announcers(all),
        ..AddressPoolSpec::default()
    })
}

/// A block may have both a CIDR and a range.
fn block(block: &mut Fields, uses_ends: bool) -> Result<Vec<String>> {
    let cidr = block.take::<Option<IpNetwork>>("cidr")?;
    let mut ranges = Vec::from_iter(cidr.map(|it| usable(it, uses_ends)));
    let (start, stop): (Option<IpAddr>, Option<IpAddr>) =
        (block.take("start")?, block.take("stop")?);
    match (start, stop) {
        (Some(start), Some(stop)) => ranges.push(format!("{start}-{stop}")),
        (Some(start), None) => ranges.push(start.to_string()),
        (None, None) if cidr.is_some() => {}
        (None, _) => return Err(block.refusal(&format!("{}: is missing", block.path_of("start")))),
    }
    Ok(ranges)
}

/// A CIDR of one or two addresses always uses its ends.
fn usable(cidr: IpNetwork, uses_ends: bool) -> String {
    match cidr {
        IpNetwork::V4(it) if !uses_ends && it.prefix() < 31 => {
            let ends = [it.network().to_bits() + 1, it.broadcast().to_bits() - 1];
            ends.map(|it| Ipv4Addr::from(it).to_string()).join("-")
        }
        IpNetwork::V6(it) if !uses_ends && it.prefix() < 127 => {
            let ends = [it.network().to_bits() + 1, it.broadcast().to_bits() - 1];
            ends.map(|it| Ipv6Addr::from(it).to_string()).join("-")
        }
        _ => format!("{}/{}", cidr.network(), cidr.prefix()),
    }
}
