//! Keeps routes in routing tables of the kernel, for a host's own FRR or BIRD to announce.
//!
//! The routes are blackholes in tables that no rule consults, so they never affect a packet.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use fairlead_proto_bgp::{Table, TableStatus};
use futures::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::{
    Handle,
    packet_route::{
        AddressFamily,
        route::{RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType},
    },
};

use crate::{Invalid, files::Files, route};

/// Marks our routes. iproute2 knows no program with this number.
const PROTOCOL: u8 = 250;

/// A table's id, and a prefix in it.
type Entry = (u32, IpNet);

/// Finds the first fault, for the table's status.
fn check_table(table: &Table) -> Result<(), Invalid> {
    if !is_spare(table.id) {
        return Err(Invalid::new(
            "id",
            "must not be 0, 253, 254 or 255, which the kernel routes by",
        ));
    }
    table
        .prefixes
        .iter()
        .try_for_each(|prefix| route::read_prefix(prefix).map(drop))
}

/// Makes the kernel hold exactly `tables`, and empties those of earlier calls. Other programs' routes stay.
pub(crate) async fn sync(files: &Files, tables: &[Table]) -> io::Result<Vec<TableStatus>> {
    let ids = BTreeSet::from_iter(
        tables
            .iter()
            .map(|table| table.id)
            .filter(|id| is_spare(*id)),
    );
    let noted = fs::read_to_string(files.tables()).unwrap_or_default();
    let noted = BTreeSet::<u32>::from_iter(noted.lines().filter_map(|line| line.parse().ok()));
    if tables.is_empty() && noted.is_empty() {
        return Ok(Vec::new());
    }
    let ours = &ids | &noted;
    if ours != noted {
        note(files, &ours)?;
    }
    let (connection, netlink, _) = rtnetlink::new_connection_with_strict_check()?;
    tokio::spawn(connection);
    let mut held = list(&netlink).await.map_err(io::Error::other)?;
    held.retain(|(id, _)| ours.contains(id));
    let (mut wanted, mut statuses) = (BTreeSet::new(), Vec::new());
    for table in tables {
        let mut status = TableStatus {
            id: table.id,
            ..TableStatus::default()
        };
        if let Err(invalid) = check_table(table) {
            status.error = invalid.to_string();
        }
        for prefix in valid_prefixes(table) {
            let entry = (table.id, prefix);
            let is_missing = wanted.insert(entry) && !held.contains(&entry);
            if is_missing && let Err(error) = netlink.route().add(message(entry)).execute().await {
                status.error = format!("cannot add {prefix}: {error}");
            } else {
                status.prefixes.push(route::write_prefix(prefix));
            }
        }
        statuses.push(status);
    }
    for entry in &held - &wanted {
        netlink
            .route()
            .del(message(entry))
            .execute()
            .await
            .map_err(io::Error::other)?;
    }
    if ours != ids {
        note(files, &ids)?;
    }
    Ok(statuses)
}

fn is_spare(id: u32) -> bool {
    !matches!(id, 0 | 253..=255)
}

fn valid_prefixes(table: &Table) -> Vec<IpNet> {
    let prefixes = table.prefixes.iter().filter(|_| is_spare(table.id));
    prefixes
        .filter_map(|prefix| route::read_prefix(prefix).ok())
        .collect()
}

fn note(files: &Files, ids: &BTreeSet<u32>) -> io::Result<()> {
    let lines = Vec::from_iter(ids.iter().map(u32::to_string)).join("\n");
    files.write(&files.tables(), lines.as_bytes())
}

/// The kernel filters by the protocol, which matters on a host with the whole internet in its main table.
async fn list(netlink: &Handle) -> Result<BTreeSet<Entry>, rtnetlink::Error> {
    let mut entries = BTreeSet::new();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let dump = netlink.route().dump().match_family(family);
        let ours = dump.match_protocol(RouteProtocol::from(PROTOCOL));
        let routes: Vec<_> = ours.execute().try_collect().await?;
        entries.extend(routes.iter().filter_map(entry_of));
    }
    Ok(entries)
}

fn entry_of(route: &RouteMessage) -> Option<Entry> {
    let mut table = u32::from(route.header.table);
    let mut address = match route.header.address_family {
        AddressFamily::Inet => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        AddressFamily::Inet6 => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        _ => return None,
    };
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Table(id) => table = *id,
            RouteAttribute::Destination(RouteAddress::Inet(ipv4)) => address = (*ipv4).into(),
            RouteAttribute::Destination(RouteAddress::Inet6(ipv6)) => address = (*ipv6).into(),
            _other => {}
        }
    }
    Some((
        table,
        IpNet::new(address, route.header.destination_prefix_length).ok()?,
    ))
}

fn message((table, prefix): Entry) -> RouteMessage {
    let mut route = RouteMessage::default();
    route.header.address_family = match prefix {
        IpNet::V4(_) => AddressFamily::Inet,
        IpNet::V6(_) => AddressFamily::Inet6,
    };
    route.header.destination_prefix_length = prefix.prefix_len();
    route.header.protocol = RouteProtocol::from(PROTOCOL);
    route.header.kind = RouteType::BlackHole;
    route.attributes.extend([
        RouteAttribute::Table(table),
        RouteAttribute::Destination(prefix.addr().into()),
    ]);
    route
}
