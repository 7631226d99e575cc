//! Reads the ICMP types of a rule of Cilium.
//!
//! Source: Cilium's `pkg/policy/api/icmp.go`.

use anyhow::Result;
use fairlead_api::traffic_policy::Action;
use serde_json::Value;

use crate::commands::import::{
    fields::Fields,
    policy::{Port, loss_of, port_text},
};

const IPV4_NAMES: &[(&str, u8)] = &[
    ("EchoReply", 0),
    ("DestinationUnreachable", 3),
    ("Redirect", 5),
    ("Echo", 8),
    ("EchoRequest", 8),
    ("RouterAdvertisement", 9),
    ("RouterSelection", 10),
    ("TimeExceeded", 11),
    ("ParameterProblem", 12),
    ("Timestamp", 13),
    ("TimestampReply", 14),
    ("Photuris", 40),
    ("ExtendedEchoRequest", 42),
    ("ExtendedEchoReply", 43),
];
const IPV6_NAMES: &[(&str, u8)] = &[
    ("DestinationUnreachable", 1),
    ("PacketTooBig", 2),
    ("TimeExceeded", 3),
    ("ParameterProblem", 4),
    ("EchoRequest", 128),
    ("EchoReply", 129),
    ("MulticastListenerQuery", 130),
    ("MulticastListenerReport", 131),
    ("MulticastListenerDone", 132),
    ("RouterSolicitation", 133),
    ("RouterAdvertisement", 134),
    ("NeighborSolicitation", 135),
    ("NeighborAdvertisement", 136),
    ("RedirectMessage", 137),
];

/// The types that can be said. `None` if the rule has none.
pub(super) fn read(rule: &mut Fields, action: Action) -> Result<Option<Vec<Port>>> {
    let entries = rule.each("icmps", |entry| {
        let types = entry.each("fields", |it| {
            Ok(it.attempt(loss_of(action), |it| one(it, action)).flatten())
        })?;
        if types.is_empty() {
            return Err(entry.fault("fields", "is empty: list the types, such as 8"));
        }
        Ok(types)
    })?;
    Ok((!entries.is_empty()).then(|| entries.into_iter().flatten().flatten().collect()))
}

fn one(fields: &mut Fields, action: Action) -> Result<Option<Port>> {
    let (is_v6, names) = match fields.take::<String>("family")?.as_str() {
        "" | "IPv4" => (false, IPV4_NAMES),
        "IPv6" => (true, IPV6_NAMES),
        _ => return Err(fields.fault("family", "must be IPv4 or IPv6")),
    };
    let given = port_text(&fields.take::<Value>("type")?);
    let named = names.iter().find(|(name, _)| *name == given);
    let kind = named.map(|(_, kind)| *kind).or(given.parse().ok());
    let kind = kind.ok_or_else(|| fields.fault("type", "write a number from 0 to 255"))?;
    Port::icmp(fields, action, is_v6, Some(kind), None)
}
