//! The views `drops`, `samples` and `counters`.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use fairlead_dataplane_common::{Counter, DropReason, DropSample, mac};
use fairlead_plan::desired::DEFAULT_NETWORK;
use fairlead_types::VpcId;
use fairlead_views::drops::{self, DroppedPacket, Drops, Sample, ServiceDrops};
use fairlead_views::{NameOrNumber, query};

use super::age::age_seconds;
use super::names::{is_named, pod_names, vpc_name};
use crate::Error;
use crate::decode::{Layer, decode};
use crate::kernel::jiffies::Jiffies;
use crate::state::State;
use crate::trace::explain::Names;
use crate::trace::frame::describe_frame;

/// Lists every drop reason with its counters per service and its last packets.
pub(crate) fn drops(state: &State, clock: &Jiffies) -> Result<Vec<Drops>, Error> {
    let tables = &state.loaded.tables;
    let samples = tables.drop_samples()?;
    let names = pod_names(state);
    let last = |reason, slot| {
        let sample = samples.get(&(reason, slot));
        sample.map(|sample| packet(state, clock, &names, sample))
    };
    let mut by_reason: BTreeMap<DropReason, Vec<ServiceDrops>> = BTreeMap::new();
    for ((slot, reason), packets) in tables.drops_by_service()? {
        if packets > 0 {
            let row = ServiceDrops {
                service: service_in(state, slot),
                packets,
                last: last(reason, Some(slot)),
            };
            by_reason.entry(reason).or_default().push(row);
        }
    }
    let mut rows = Vec::new();
    for reason in DropReason::ALL {
        let stats = tables.stats_of_drops(*reason as u32)?;
        rows.push(Drops {
            reason: reason.name().to_owned(),
            description: reason.description().to_owned(),
            packets: stats.packets,
            bytes: stats.bytes,
            services: by_reason.remove(reason).unwrap_or_default(),
            last: last(*reason, None),
        });
    }
    Ok(rows)
}

/// Lists the last dropped packet of each reason and service that `query` selects.
pub(crate) fn samples(
    state: &State,
    clock: &Jiffies,
    query: &query::Samples,
) -> Result<Vec<Sample>, Error> {
    let (wanted, service) = (query.reason.as_deref(), query.service.as_deref());
    let known = |name: &str| DropReason::ALL.iter().any(|reason| reason.name() == name);
    if let Some(name) = wanted.filter(|name| !known(name)) {
        return Err(Error::BadParameter {
            name: "reason",
            problem: format!("nothing is dropped for {name:?} (see `netctl drop ls --all`)"),
        });
    }
    let names = pod_names(state);
    let mut rows = Vec::new();
    for ((reason, slot), sample) in state.loaded.tables.drop_samples()? {
        let name = slot.and_then(|slot| service_in(state, slot));
        let is_asked = wanted.is_none_or(|wanted| wanted == reason.name())
            && service.is_none_or(|service| {
                let name = name.as_deref();
                name.is_some_and(|name| is_named(name, service))
            });
        if is_asked {
            rows.push(Sample {
                packet: packet(state, clock, &names, &sample),
                reason: reason.name().to_owned(),
                description: reason.description().to_owned(),
                service: name,
            });
        }
    }
    Ok(rows)
}

/// Decodes a captured packet, and names its interface, VPC and pods.
fn packet(
    state: &State,
    clock: &Jiffies,
    names: &HashMap<(u32, IpAddr), String>,
    sample: &DropSample,
) -> DroppedPacket {
    let captured = (sample.captured as usize).min(sample.bytes.len());
    let frame = &sample.bytes[..captured];
    let layers = decode(frame);
    // If a local pod sent the packet or was about to receive it, that pod determines the VPC.
    let pods = &state.observed.policies.pods;
    let pod = pods.get(&sample.ifindex).or_else(|| {
        let mut pods = pods.values();
        pods.find(|pod| frame.starts_with(&pod.entries.mac))
    });
    let vpc = pod.map_or_else(|| vpc_of(frame, &layers), |pod| pod.entries.vpc);
    let name = |field| names.get(&(vpc, address(&layers, field)?)).cloned();
    DroppedPacket {
        age_seconds: age_seconds(clock, sample.seen_jiffies),
        interface: interface_name(sample.ifindex),
        vpc: vpc_name(state, VpcId(vpc)),
        source_name: name("source"),
        destination_name: name("destination"),
        length: sample.length as usize,
        frame: describe_frame(frame),
    }
}

/// Reads the VPC from the source MAC or the VXLAN header that another node wrote. All other packets
/// belong to the default VPC.
fn vpc_of(frame: &[u8], layers: &[Layer]) -> u32 {
    let mut fields = layers.iter().flat_map(|layer| &layer.fields);
    let vni = fields.find(|(name, _)| *name == "vni");
    let source = frame.get(6..12).and_then(|mac| mac.try_into().ok());
    let passed_on = source.and_then(mac::pods_of).map(|(_, vpc)| vpc);
    let tunnelled = || vni.and_then(|(_, number)| number.parse().ok());
    passed_on.or_else(tunnelled).unwrap_or(DEFAULT_NETWORK.0)
}

/// Returns the source or destination address of the innermost IP header.
fn address(layers: &[Layer], field: &str) -> Option<IpAddr> {
    let mut ends = layers.iter().rev().flat_map(|layer| &layer.fields);
    ends.find_map(|(name, text)| text.parse().ok().filter(|_| *name == field))
}

/// Lists the counters of events other than drops.
pub(crate) fn counters(state: &State) -> Result<Vec<drops::Counter>, Error> {
    let mut rows = Vec::new();
    for counter in Counter::ALL {
        rows.push(drops::Counter {
            counter: counter.name().to_owned(),
            description: counter.description().to_owned(),
            count: state.loaded.tables.count_of(*counter)?,
        });
    }
    Ok(rows)
}

/// Names the service that currently occupies `slot`.
fn service_in(state: &State, slot: u32) -> Option<String> {
    let services = state.observed.services(state.observed.active());
    let id = services.get(slot)?.id;
    Some(Names::service(state, id).unwrap_or_else(|| id.to_string()))
}

/// Returns an interface's name, or its index if the interface no longer exists.
fn interface_name(ifindex: u32) -> NameOrNumber {
    match nix::net::if_::if_indextoname(ifindex) {
        Ok(name) => NameOrNumber::Name(name.to_string_lossy().into_owned()),
        Err(_) => NameOrNumber::Number(ifindex),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_views::Query;
    use serde_json::json;

    use super::*;
    use crate::trace::Packet;

    #[test]
    fn packet_tells_by_its_headers_in_which_network_it_is() {
        let parse = |params| Packet::parse(&query::Trace::from_params(&params)).unwrap();
        let packet = json!({"from": "10.0.1.5:4000", "to": "10.0.1.6:80"});
        let plain = parse(packet).frame([2; 6]);
        let mut passed_on = plain.clone();
        passed_on[6..12].copy_from_slice(&mac::of_pods(2, 7).unwrap());
        // VXLAN between two nodes, with VNI 9.
        let outer = json!({"from": "198.18.0.1:4000", "to": "198.18.0.2:4789", "protocol": "udp"});
        let mut tunnelled = parse(outer).frame([2; 6]);
        tunnelled.extend([8, 0, 0, 0, 0, 0, 9, 0]);
        tunnelled.extend(&plain);
        for (frame, expected) in [(plain, 0), (passed_on, 7), (tunnelled, 9)] {
            let layers = decode(&frame);
            assert_eq!(vpc_of(&frame, &layers), expected);
            let ends = ["source", "destination"].map(|field| address(&layers, field));
            let [from, to] = ["10.0.1.5", "10.0.1.6"].map(|text| text.parse().ok());
            assert_eq!(ends, [from, to], "of the innermost");
        }
    }
}
