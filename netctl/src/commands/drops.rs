//! `netctl drop` and `netctl counter`.

use anyhow::bail;
use fairlead_views::{
    NameOrNumber,
    drops::{Counter, DroppedPacket, Drops, Sample},
    frame::End,
    merge::{self, OnNode},
    query,
};
use serde::Serialize;

use crate::{
    hex,
    names::{endpoint, labelled},
    output::{self, Output},
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const DROPS: &[Column<DropRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("REASON", |row| cell(&row.reason)),
    column("SERVICE", |row| cell(&row.service)),
    column("PACKETS", |row| cell(&row.packets)),
    wide("BYTES", |row| cell(&row.bytes)),
    column("VPC", |row| cell(&row.vpc)),
    column("LAST PACKET", |row| cell(&row.last_packet)),
    column("MEANING", |row| cell(&row.description)),
];

const COUNTERS: &[Column<OnNode<Counter>>] = &[
    column("NODE", |row| cell(&row.node)),
    column("COUNTER", |row| cell(&row.body.counter)),
    column("COUNT", |row| cell(&row.body.count)),
    column("MEANING", |row| cell(&row.body.description)),
];

/// The drops of one node, reason and service.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DropRow {
    reason: String,
    description: String,
    packets: u64,
    /// `None` if the reason is split by service, because bytes are counted only per reason.
    bytes: Option<u64>,
    node: String,
    last: Option<DroppedPacket>,
    service: Option<String>,
    vpc: Option<String>,
    last_packet: Option<String>,
}

/// Lists dropped packets by node, reason and service. `all` includes reasons that never occurred.
pub(crate) async fn list(source: &Source, all: bool, output: Output) -> anyhow::Result<()> {
    let rows = by_service(source.view(&query::Drops {}).await?, all);
    print_rows(output, DROPS, &rows, "No packet was dropped.")
}

/// Splits each reason into one row per service, and one for packets without a known service.
fn by_service(replies: Vec<OnNode<Vec<Drops>>>, all: bool) -> Vec<DropRow> {
    let mut rows = Vec::new();
    for OnNode { body: drops, node } in merge::by_node(replies) {
        let is_whole = drops.services.is_empty();
        let row = |service, packets, last: Option<DroppedPacket>| DropRow {
            reason: drops.reason.clone(),
            description: drops.description.clone(),
            packets,
            bytes: is_whole.then_some(drops.bytes),
            node: node.clone(),
            service,
            vpc: last.as_ref().map(|packet| packet.vpc.clone()),
            last_packet: last.as_ref().and_then(ends),
            last,
        };
        let mut rest = drops.packets;
        for part in drops.services {
            rest = rest.saturating_sub(part.packets);
            rows.push(row(part.service, part.packets, part.last));
        }
        if rest > 0 || (all && is_whole) {
            rows.push(row(None, rest, drops.last));
        }
    }
    rows
}

/// Formats a packet's innermost addresses as `source > destination`.
fn ends(packet: &DroppedPacket) -> Option<String> {
    let text = |End { address, port }| match port {
        Some(port) => endpoint(address, port),
        None => address.to_owned(),
    };
    let [source, destination] = packet.frame.ends()?.map(text);
    let source = labelled(packet.source_name.as_deref(), source);
    let destination = labelled(packet.destination_name.as_deref(), destination);
    Some(format!("{source} > {destination}"))
}

/// Shows the last packet that each node dropped for `reason`, per service.
pub(crate) async fn show(
    source: &Source,
    reason: &str,
    service: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let query = query::Samples {
        reason: Some(reason.to_owned()),
        service: service.map(|name| source.qualified(name)),
    };
    let samples: Vec<_> = merge::by_node(source.view(&query).await?).collect();
    if !output.is_for_people() {
        return output::document(output, &samples);
    }
    if samples.is_empty() {
        bail!("no packet was dropped for {reason} (see `netctl drop ls`)");
    }
    let texts: Vec<String> = samples.iter().map(describe).collect();
    output::write(&texts.join("\n"))
}

fn describe(OnNode { body: sample, node }: &OnNode<Sample>) -> String {
    let packet = &sample.packet;
    let age = match packet.age_seconds {
        Some(age) => format!("{age} s ago"),
        None => "some time ago".to_owned(),
    };
    let interface = match &packet.interface {
        NameOrNumber::Name(name) => name.clone(),
        NameOrNumber::Number(number) => format!("interface {number}"),
    };
    let service = match &sample.service {
        Some(service) => format!(", for {service}"),
        None => String::new(),
    };
    let ends = match ends(packet) {
        Some(ends) => format!("{ends}\n"),
        None => String::new(),
    };
    let length = packet.length;
    let of = if packet.frame.length < length {
        format!("the first of {length} bytes, ")
    } else {
        String::new()
    };
    format!(
        "{}: {}\n{age} on {node}, by {interface}{service}, in VPC {}\n{ends}{of}{}",
        sample.reason,
        sample.description,
        packet.vpc,
        hex::frame(&packet.frame)
    )
}

/// Lists the counters of events other than drops. `all` includes those that are zero.
pub(crate) async fn counters(source: &Source, all: bool, output: Output) -> anyhow::Result<()> {
    let counters = merge::by_node(source.view(&query::Counters {}).await?);
    let rows: Vec<_> = counters.filter(|row| all || row.body.count != 0).collect();
    print_rows(output, COUNTERS, &rows, "Nothing was counted.")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::examples::reply;

    /// An encapsulated packet.
    fn packet() -> Value {
        json!({"vpc": "shop", "sourceName": "shop/web", "destinationName": null, "frame": {"layers": [
            {"name": "Ethernet", "fields": {"source": "02:00:00:00:00:01", "destination": "02:00:00:00:00:02"}},
            {"name": "IPv4", "fields": {"source": "198.18.0.1", "destination": "198.18.0.2"}},
            {"name": "IPv6", "fields": {"source": "2001:db8::1", "destination": "2001:db8::2"}},
            {"name": "TCP", "fields": {"sourcePort": "4000", "destinationPort": "80"}},
        ]}})
    }

    #[test]
    fn drops_are_split_by_service_with_a_remainder() {
        let reply = reply::<query::Drops>(json!([
            {"reason": "NoBackend", "packets": 5, "bytes": 300, "last": null,
             "services": [{"service": "a/b", "packets": 3, "last": packet()}]},
            {"reason": "Malformed", "packets": 2, "bytes": 80, "services": [], "last": null},
            {"reason": "Spoofed", "packets": 0, "bytes": 0, "services": [], "last": null},
        ]));
        let seen = |all| -> Vec<String> {
            by_service(vec![reply.clone()], all)
                .iter()
                .map(|row| {
                    let row = json!(row);
                    format!(
                        "{} {} {} {} {} {}",
                        row["reason"],
                        row["service"],
                        row["packets"],
                        row["bytes"],
                        row["vpc"],
                        row["lastPacket"]
                    )
                })
                .collect()
        };
        assert_eq!(
            seen(false),
            [
                "\"NoBackend\" \"a/b\" 3 null \"shop\" \"shop/web [2001:db8::1]:4000 > [2001:db8::2]:80\"",
                "\"NoBackend\" null 2 null null null",
                "\"Malformed\" null 2 80 null null",
            ]
        );
        assert_eq!(seen(true).len(), 4);
    }

    #[test]
    fn sample_tells_when_where_and_what() {
        let sample = json!({
            "reason": "NoBackend", "description": "the service has no backend", "ageSeconds": 3,
            "interface": "eth0", "service": "a/b:http", "vpc": "shop", "length": 200,
            "frame": {"length": 2, "layers": [{"name": "cut short", "fields": {"bytes": "2"}}], "bytes": "0800"},
        });
        let mut samples = merge::by_node(vec![reply::<query::Samples>(json!([sample]))]);
        assert_eq!(
            describe(&samples.next().unwrap()),
            "\
NoBackend: the service has no backend
3 s ago on node-1, by eth0, for a/b:http, in VPC shop
the first of 200 bytes, 2 bytes:
  cut short  bytes 2
  0000  08 00                                             ..
"
        );
    }
}
