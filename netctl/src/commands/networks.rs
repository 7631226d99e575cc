//! `netctl vpc`, `subnet`, `route`, `endpoint` and `nat`.

use std::net::IpAddr;

use anyhow::bail;
use fairlead_views::{
    merge::{self, OnNode},
    network::{Block, Endpoint, Nat, NatKind, Route, RouteLookup, Subnet, Vpc},
    query,
};
use serde::Serialize;

use crate::{
    objects::{FLOATING_IPS, FloatingIp},
    output::Output,
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const VPCS: &[Column<Vpc>] = &[
    column("NAME", |row| cell(&row.name)),
    column("VNI", |row| cell(&row.vni)),
    column("SUBNETS", |row| cell(&row.subnets)),
    column("CIDRS", |row| cell(&row.cidrs)),
    column("MASQUERADED", |row| cell(&row.masquerade)),
    wide("BUT NOT TO", |row| cell(&row.unmasqueraded)),
    column("ROUTES", |row| cell(&row.routes)),
];

const SUBNETS: &[Column<Subnet>] = &[
    column("VPC", |row| cell(&row.vpc)),
    column("NAME", |row| cell(&row.name)),
    column("CIDRS", |row| cell(&row.cidrs)),
    column("BLOCKS", |row| cell(&row.block_count)),
];

const BLOCKS: &[Column<BlockRow>] = &[
    column("VPC", |row| cell(&row.vpc)),
    column("SUBNET", |row| cell(&row.subnet)),
    column("BLOCK", |row| cell(&row.block.cidr)),
    column("NODE", |row| cell(&row.block.node)),
];

const ROUTES: &[Column<Route>] = &[
    column("VPC", |row| cell(&row.vpc_name)),
    column("DESTINATION", |row| cell(&row.prefix)),
    column("TO", |row| cell(&row.kind)),
    column("NODE", |row| cell(&row.node)),
    column("HOPS", |row| cell(&row.hops)),
    column("FROM", |row| cell(&row.origin)),
];

const LOOKUPS: &[Column<LookupRow>] = &[
    column("SEEN FROM", |row| cell(&row.from)),
    column("VPC", |row| cell(&row.lookup.vpc)),
    column("ROUTE", |row| cell(&row.lookup.prefix)),
    column("TO", |row| cell(&row.lookup.kind)),
    column("NODE", |row| cell(&row.lookup.node)),
    wide("HOPS", |row| cell(&row.lookup.hops)),
    wide("FROM", |row| cell(&row.lookup.origin)),
    column("PATH", |row| cell(&row.lookup.path)),
    column("MTU", |row| cell(&row.lookup.mtu)),
    column("WHY", |row| cell(&row.lookup.reason)),
];

const ENDPOINTS: &[Column<OnNode<Endpoint>>] = &[
    column("VPC", |row| cell(&row.body.vpc_name)),
    column("ADDRESS", |row| cell(&row.body.address)),
    column("POD", |row| cell(&row.body.name)),
    column("NODE", |row| cell(&row.node)),
    wide("INTERFACE", |row| cell(&row.body.interface)),
    wide("MAC", |row| cell(&row.body.mac)),
];

const NAT: &[Column<Nat>] = &[
    column("VPC", |row| cell(&row.vpc)),
    column("KIND", |row| cell(&row.kind)),
    column("NAME", |row| cell(&row.name)),
    column("ADDRESSES", |row| cell(&row.addresses)),
    column("POD", |row| cell(&row.pod)),
    wide("POD ADDRESS", |row| cell(&row.pod_address)),
    column("NODE", |row| cell(&row.node)),
];

/// A block with the names of its VPC and subnet.
#[derive(Serialize)]
struct BlockRow {
    #[serde(flatten)]
    block: Block,
    vpc: String,
    subnet: String,
}

/// A route lookup with the node that made it.
#[derive(Serialize)]
struct LookupRow {
    #[serde(flatten)]
    lookup: RouteLookup,
    from: String,
}

/// Lists all VPCs, or the one with this name or VNI.
pub(crate) async fn vpcs(
    source: &Source,
    name: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let rows = merge::distinct(&source.view(&query::Vpcs {}).await?);
    let rows = select(rows, name, matches_vpc, "VPC", "vpc")?;
    print_rows(output, VPCS, &rows, "No node has been told of a VPC.")
}

/// Whether `name` is the VPC's name or VNI.
pub(super) fn matches_vpc(vpc: &Vpc, name: &str) -> bool {
    vpc.name == name || vpc.vni.to_string() == name
}

/// Lists all subnets, or the blocks of the named one.
pub(crate) async fn subnets(
    source: &Source,
    name: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let rows = merge::distinct(&source.view(&query::Subnets {}).await?);
    let rows = select(rows, name, |row, name| row.name == name, "subnet", "subnet")?;
    if name.is_none() {
        return print_rows(output, SUBNETS, &rows, "No VPC has a subnet.");
    }
    let mut blocks = Vec::new();
    for subnet in rows {
        blocks.extend(subnet.blocks.into_iter().map(|block| BlockRow {
            block,
            vpc: subnet.vpc.clone(),
            subnet: subnet.name.clone(),
        }));
    }
    let empty = "No node has a part of it yet: no pod has asked for an address.";
    print_rows(output, BLOCKS, &blocks, empty)
}

/// Lists the routes of all VPCs, or of one.
pub(crate) async fn routes(
    source: &Source,
    vpc: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let vpc = vpc.map(str::to_owned);
    let rows = merge::routes(source.view(&query::Routes { vpc }).await?);
    print_rows(output, ROUTES, &rows, "The maps hold no such route.")
}

/// Explains the route to `address` from each node.
pub(crate) async fn route(
    source: &Source,
    address: IpAddr,
    vpc: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let query = query::Route {
        address: Some(address.to_string()),
        vpc: vpc.map(str::to_owned),
    };
    let replies = source.view(&query).await?;
    let rows: Vec<_> = replies
        .into_iter()
        .map(merge::route_lookup)
        .map(|reply| LookupRow {
            lookup: reply.body,
            from: reply.node,
        })
        .collect();
    print_rows(output, LOOKUPS, &rows, "No node has answered.")
}

/// Lists the endpoints of all pods, or of the pod with this name or address.
pub(crate) async fn endpoints(
    source: &Source,
    name: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let rows = merge::by_node(source.view(&query::Endpoints {}).await?).collect();
    let matches = |row: &OnNode<Endpoint>, name: &str| {
        let own = row.body.name.as_deref();
        own.is_some_and(|own| own == name || own == source.qualified(name))
            || name.parse() == Ok(row.body.address)
    };
    let rows = select(rows, name, matches, "pod", "endpoint")?;
    let empty = "No node has a pod with an address of its own.";
    print_rows(output, ENDPOINTS, &rows, empty)
}

/// Lists all NAT gateways and floating IPs, or the one with this name or address.
pub(crate) async fn nat(source: &Source, name: Option<&str>, output: Output) -> anyhow::Result<()> {
    let mut rows = merge::distinct(&source.view(&query::Nat {}).await?);
    let objects = source.objects(FLOATING_IPS).await?;
    rows.iter_mut().for_each(|row| name_floating(row, &objects));
    let matches = |row: &Nat, name: &str| {
        row.name == name || name.parse().is_ok_and(|ip| row.addresses.contains(&ip))
    };
    let rows = select(
        rows,
        name,
        matches,
        "NAT gateway or floating address",
        "nat",
    )?;
    let empty = "There is no NAT gateway and no floating address.";
    print_rows(output, NAT, &rows, empty)
}

/// Gives a floating IP the name of its API object. Agents know only the address.
fn name_floating(row: &mut Nat, objects: &[FloatingIp]) {
    let object = objects.iter().find(|object| {
        let address = object.spec.address.parse();
        address.is_ok_and(|address| row.addresses.contains(&address))
    });
    if let Some(object) = object.filter(|_| row.kind == NatKind::Floating) {
        row.name.clone_from(&object.metadata.name);
    }
}

/// If there is a `name`, keeps the rows that match it, and fails if none does.
fn select<T>(
    mut rows: Vec<T>,
    name: Option<&str>,
    matches: impl Fn(&T, &str) -> bool,
    what: &str,
    command: &str,
) -> anyhow::Result<Vec<T>> {
    let Some(name) = name else {
        return Ok(rows);
    };
    rows.retain(|row| matches(row, name));
    if rows.is_empty() {
        bail!("no node knows a {what} {name:?} (see `netctl {command} ls`)");
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::examples::reply;

    #[test]
    fn absent_name_is_an_error_that_says_where_to_look() {
        let rows = reply::<query::Vpcs>(json!([{"name": "shop", "vni": 7}])).body;
        let found = select(rows.clone(), Some("7"), matches_vpc, "VPC", "vpc");
        assert_eq!(found.unwrap(), rows);
        let error = select(rows, Some("bank"), matches_vpc, "VPC", "vpc").unwrap_err();
        assert_eq!(
            error.to_string(),
            "no node knows a VPC \"bank\" (see `netctl vpc ls`)"
        );
    }

    #[test]
    fn floating_ip_gets_its_objects_name_in_any_notation() {
        let object = |name: &str, address: &str| {
            let object = json!({"metadata": {"name": name}, "spec": {"address": address}});
            serde_json::from_value(object).unwrap()
        };
        let objects = [
            object("shop-web", "198.18.0.210"),
            object("shop-six", "2001:DB8::0210"),
        ];
        for (kind, address, expected) in [
            ("floating", "198.18.0.210", "shop-web"),
            ("floating", "2001:db8::210", "shop-six"),
            ("floating", "198.18.0.211", "as nodes say"),
            ("gateway", "198.18.0.210", "as nodes say"),
        ] {
            let rows = json!([{"kind": kind, "name": "as nodes say", "addresses": [address]}]);
            let mut row = reply::<query::Nat>(rows).body.remove(0);
            name_floating(&mut row, &objects);
            assert_eq!(row.name, expected, "{kind} {address}");
        }
    }
}
