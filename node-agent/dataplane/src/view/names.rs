//! Translates between the ids in the maps and the names in views.

use std::collections::HashMap;
use std::net::IpAddr;

use fairlead_dataplane_common::{NODE_LOCAL, NODE_SERVER, protocol};
use fairlead_plan::desired::DEFAULT_NETWORK;
use fairlead_types::{BackendId, ServiceId, VpcId};
use fairlead_views::{LOCAL_NODE, NameOrNumber};

use crate::Error;
use crate::state::State;
use crate::trace::explain::Names;

impl Names for State {
    fn service(&self, id: u32) -> Option<String> {
        let service = self.desired.as_ref()?.services.get(&ServiceId(id))?;
        Some(service.name.clone())
    }

    fn backend(&self, id: u32) -> Option<String> {
        let desired = self.desired.as_ref()?;
        let service = desired.backends.get(&BackendId(id))?;
        let backend = desired
            .services
            .get(service)?
            .backends
            .get(&BackendId(id))?;
        Some(backend.name.clone())
    }

    fn node(&self, id: u32) -> Option<String> {
        let name = self.desired.as_ref()?.node_name(id)?;
        Some(name.as_str().to_owned())
    }
}

/// Returns the name of the node in `slot`, or its id while the name is unknown. A real server has
/// no name.
pub(super) fn node_name(state: &State, slot: u32) -> Option<String> {
    if slot == NODE_LOCAL {
        return Some(LOCAL_NODE.to_owned());
    }
    let entry = state.observed.nodes.get(slot)?;
    if entry.flags & NODE_SERVER != 0 {
        return None;
    }
    Some(Names::node(state, entry.id).unwrap_or_else(|| entry.id.to_string()))
}

pub(super) fn protocol_name(number: u8) -> NameOrNumber {
    let name = match number {
        protocol::TCP => "TCP",
        protocol::UDP => "UDP",
        protocol::SCTP => "SCTP",
        protocol::ICMP => "ICMP",
        protocol::ICMPV6 => "ICMPv6",
        other => return NameOrNumber::Number(other.into()),
    };
    NameOrNumber::Name(name.to_owned())
}

/// Maps VNI and address to a pod's name. A pod without an endpoint gets its name as a backend.
pub(super) fn pod_names(state: &State) -> HashMap<(u32, IpAddr), String> {
    let mut names = HashMap::new();
    if let Some(desired) = &state.desired {
        for service in desired.services.values() {
            for backend in service.backends.values() {
                names.insert((service.vpc.0, backend.address), backend.name.clone());
            }
        }
        for ((namespace, name), endpoint) in &desired.endpoints {
            for address in &endpoint.addresses {
                names.insert((endpoint.vpc.0, *address), format!("{namespace}/{name}"));
            }
        }
    }
    names
}

/// Returns a VPC's name, or its VNI if it has no name.
pub(super) fn vpc_name(state: &State, id: VpcId) -> String {
    let known = state
        .desired
        .as_ref()
        .and_then(|desired| desired.vpcs.get(&id));
    match known {
        Some(vpc) if !vpc.name.is_empty() => vpc.name.clone(),
        _ if id == DEFAULT_NETWORK => "default".to_owned(),
        _ => id.0.to_string(),
    }
}

/// Finds a VPC by name or VNI. `None` selects the default VPC.
pub(crate) fn find_vpc(state: &State, name: Option<&str>) -> Result<VpcId, Error> {
    let Some(text) = name else {
        return Ok(DEFAULT_NETWORK);
    };
    let networks = state.desired.iter().flat_map(|desired| {
        let all = desired.networks.keys().chain(desired.vpcs.keys());
        all.copied().chain([DEFAULT_NETWORK])
    });
    let mut named = networks.filter(|id| vpc_name(state, *id) == text || id.0.to_string() == text);
    named.next().ok_or_else(|| Error::BadParameter {
        name: "vpc",
        problem: format!("this node knows no VPC \"{text}\" (see `netctl vpc ls`)"),
    })
}

/// Whether `wanted` is the service port `name`, or the Service that has this port.
pub(super) fn is_named(name: &str, wanted: &str) -> bool {
    let object = name.split_once(':').map_or(name, |(object, _)| object);
    name == wanted || object == wanted
}
