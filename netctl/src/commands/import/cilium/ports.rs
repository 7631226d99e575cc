//! Reads the ports of a rule of Cilium.

use anyhow::Result;
use fairlead_api::traffic_policy::{Action, Protocol};
use serde_json::{Map, Value};

use super::icmp;
use crate::commands::import::{
    fields::Fields,
    imported::Loss,
    policy::{Port, loss_of, port_text},
};

/// The ports that can be said. `None` if the rule is for all.
pub(super) fn read(rule: &mut Fields, action: Action) -> Result<Option<Vec<Port>>> {
    let types = icmp::read(rule, action)?;
    let loss = loss_of(action);
    let entries = rule.each("toPorts", |it| {
        Ok(it.attempt(loss, |it| entry(it, loss)).unwrap_or_default())
    })?;
    match (types, entries.is_empty()) {
        (Some(_), false) => Err(rule.fault(
            "icmps",
            "Cilium refuses it together with toPorts: write two rules",
        )),
        (None, false) => Ok(Some(entries.concat())),
        (types, true) => Ok(types),
    }
}

fn entry(entry: &mut Fields, loss: Loss) -> Result<Vec<Port>> {
    let has_filter = |value: Value| !value.is_null() && value != Value::Array(Vec::new());
    let mut filters: Map<String, Value> = entry.take("rules")?;
    let queries = filters.remove("dns").unwrap_or_default();
    let queries = queries.as_array().map_or(&[][..], Vec::as_slice);
    if !queries.is_empty() && !queries.iter().any(|it| it["matchPattern"] == "*") {
        entry.lose(
            Loss::Opened,
            &entry.fault("rules.dns", "Fairlead does not filter a pod's queries"),
        );
    }
    if let Some(key) = filters
        .into_iter()
        .find_map(|(key, it)| has_filter(it).then_some(key))
    {
        let why = "Fairlead's policies do not look into requests: to allow the whole port, remove the field";
        return Err(entry.fault(&format!("rules.{key}"), why));
    }
    for key in [
        "listener",
        "originatingTLS",
        "serverNames",
        "terminatingTLS",
    ] {
        if has_filter(entry.take(key)?) {
            return Err(entry.fault(
                key,
                "Fairlead's policies use no proxy: to allow the whole port, remove the field",
            ));
        }
    }
    let ports = entry.each("ports", |it| {
        Ok(it.attempt(loss, ports).unwrap_or_default())
    })?;
    if ports.is_empty() {
        return Err(entry.fault("ports", "is empty"));
    }
    Ok(ports.concat())
}

fn ports(fields: &mut Fields) -> Result<Vec<Port>> {
    let protocols = match fields
        .take::<String>("protocol")?
        .to_ascii_uppercase()
        .as_str()
    {
        "" | "ANY" => vec![Protocol::Tcp, Protocol::Udp, Protocol::Sctp],
        word => vec![Protocol::parse(word).ok_or_else(|| {
            fields.fault("protocol", "Fairlead's rules name only TCP, UDP and SCTP")
        })?],
    };
    let text = port_text(
        &fields
            .take::<Option<Value>>("port")?
            .ok_or_else(|| fields.fault("port", "is missing"))?,
    );
    let last: Option<u16> = fields.number("endPort")?;
    let port = |protocol| match (text.parse(), last) {
        (Ok(0), None) => Ok(Port::all(protocol)),
        (Ok(first), Some(last)) => Port::range(protocol, first, last),
        _ => Port::parse(protocol, &text.to_ascii_lowercase()),
    };
    let ports = protocols.into_iter().map(port).collect::<Result<_>>();
    ports.map_err(|error| fields.fault("port", &error.to_string()))
}
