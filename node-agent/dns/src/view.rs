//! The view `dns`, which `netctl dns` prints.

use std::{str::FromStr, sync::PoisonError, time::Instant};

use fairlead_views::dns::{Reply, Summary, Zone};
use hickory_proto::{
    op::Query,
    rr::{Name, Record, RecordType},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{config::Config, server::Resolver};

/// The agent's request: a lookup if it has a name, otherwise the summary. The agent has already
/// resolved the VPC's name to its VNI.
#[derive(Deserialize)]
struct Asked {
    name: Option<String>,
    #[serde(rename = "type", default = "address_type")]
    kind: String,
    #[serde(default)]
    vpc: u32,
    /// Asks for the names that pods miss instead.
    #[serde(default)]
    misses: bool,
}

fn address_type() -> String {
    "A".to_owned()
}

pub(crate) async fn of(
    resolver: &Resolver,
    config: &Config,
    asked: &[u8],
) -> Result<Value, String> {
    let asked: Asked =
        serde_json::from_slice(asked).map_err(|error| format!("malformed request: {error}"))?;
    match &asked.name {
        Some(name) => Ok(json!(look_up(resolver, name, &asked).await?)),
        None if asked.misses => Ok(json!(resolver.misses.list(Instant::now()))),
        None => Ok(json!(summary(resolver, config))),
    }
}

fn summary(resolver: &Resolver, config: &Config) -> Summary {
    let zones = resolver
        .zones
        .read()
        .unwrap_or_else(PoisonError::into_inner);
    let sizes = zones.sizes().map(|(vpc, namespaces, services)| Zone {
        vpc,
        namespaces,
        services,
    });
    let cluster = zones.cluster();
    let listen = config.listen.iter().map(|one| one.address);
    let upstreams = resolver.upstream.servers();
    Summary {
        domain: cluster.map(|cluster| cluster.domain.clone()),
        addresses: cluster.map(|cluster| cluster.addresses.clone()),
        listen: listen.collect(),
        upstreams,
        zones: sizes.collect(),
        cached: resolver.upstream.cached(),
        counters: resolver.counters.view(),
    }
}

async fn look_up(resolver: &Resolver, name: &str, asked: &Asked) -> Result<Reply, String> {
    let mut name = Name::from_ascii(name).map_err(|error| format!("name: {error}"))?;
    name.set_fqdn(true);
    let kind = RecordType::from_str(&asked.kind.to_ascii_uppercase())
        .map_err(|_| format!("type: {:?} is no type of records", asked.kind))?;
    let reply = resolver.look_up(asked.vpc, Query::query(name, kind)).await;
    let texts =
        |records: &[Record]| -> Vec<String> { records.iter().map(ToString::to_string).collect() };
    Ok(Reply {
        // `dig` prints the code in upper case.
        status: format!("{:?}", reply.code).to_ascii_uppercase(),
        authoritative: reply.is_authoritative,
        answers: texts(&reply.answers),
        authorities: texts(&reply.authorities),
    })
}
