//! How full each table is. The numbers come from the agent's copy of the maps and from the last sweep.

use std::collections::BTreeSet;

use aya::maps::{IterableMap, MapData};
use fairlead_dataplane_common::maps as names;
use fairlead_metrics::{Page, Type};
use fairlead_plan::capacity::TableSizes;

use crate::state::State;
use crate::{Error, maps};

/// A table's name, entries and capacity.
type Fill = (&'static str, usize, u32);

pub(super) fn write(page: &mut Page, state: &State) -> Result<(), Error> {
    let mut tables = planned(state)?;
    tables.extend(learned(state)?);
    let mut family = page.family("fairlead_table_entries", Type::Gauge, "Entries in use.");
    for (table, entries, _) in &tables {
        family.sample(&[("table", *table)], entries);
    }
    let help = "The most entries that fit.";
    let mut family = page.family("fairlead_table_capacity_entries", Type::Gauge, help);
    for (table, _, capacity) in &tables {
        family.sample(&[("table", *table)], capacity);
    }
    Ok(())
}

/// The tables that the agent fills from its desired state.
pub(crate) fn planned(state: &State) -> Result<Vec<Fill>, Error> {
    let (observed, tables) = (&state.observed, &state.loaded.tables);
    let (growing, policies) = (TableSizes::used_in(observed), &observed.policies);
    let frontends = observed.frontends(observed.active()).iter().count();
    let rules = policies.rules.values().map(|rules| rules.len()).sum();
    let tiers = policies.tiers.values().map(|table| table.len()).sum();
    // Slot 0 of `services`, `backends` and `nodes` is never given out.
    #[rustfmt::skip]
    let all = vec![
        (names::SERVICES, growing.services as usize, names::SERVICES_MAX - 1),
        (names::FRONTENDS, frontends, names::FRONTENDS_MAX),
        (names::BACKENDS, growing.backends as usize, names::BACKENDS_MAX - 1),
        (names::LUT, growing.lut as usize, names::LUT_SLOTS),
        (names::VIP_PREFIXES, observed.vip_prefixes.len(), names::VIP_PREFIXES_MAX),
        (names::SOURCE_RANGES, observed.source_ranges.len(), names::SOURCE_RANGES_MAX),
        (names::QUIC_SERVERS, observed.quic_servers.len(), names::QUIC_SERVERS_MAX),
        (names::GUARDS, observed.guards.len() as usize, names::GUARD_IMAGE_MAX),
        (names::NODES, observed.nodes.count(), names::NODES_MAX - 1),
        (names::ROUTES, observed.routes.len(), names::ROUTES_MAX),
        (names::NEXT_HOPS, next_hops(state), names::NEXT_HOPS_MAX),
        (names::ENDPOINTS, tables.reachable_pods()?.len(), names::PODS_MAX),
        (names::VPCS, observed.vpcs.len(), names::VPCS_MAX),
        (names::FLOATING, observed.floating.len(), names::FLOATING_MAX),
        (names::IDENTITIES, policies.identities.len(), names::IDENTITIES_MAX),
        (names::POLICIES, rules, names::POLICIES_MAX),
        (names::POLICY_TIERS, tiers, names::POLICY_TIERS_MAX),
        (names::POLICY_BLOCKS, policies.blocks.len(), names::POLICY_BLOCKS_MAX),
    ];
    Ok(all)
}

/// The tables that the programs fill from the traffic.
fn learned(state: &State) -> Result<[Fill; 4], Error> {
    let (tables, swept) = (&state.loaded.tables, &state.swept);
    let nat_max = capacity(tables.nat.map(), names::NAT)?;
    let affinity_max = capacity(tables.affinity.map(), names::AFFINITY)?;
    let snat_max = capacity(tables.snat_in.map(), names::SNAT_IN)?;
    Ok([
        (names::FLOWS, swept.flows, state.loaded.flow_capacity_max()),
        (names::NAT, swept.translations, nat_max),
        (names::AFFINITY, swept.affinities, affinity_max),
        ("snat", swept.masqueraded, snat_max),
    ])
}

/// The map keeps the hops of removed routes until they are overwritten, so only the routes tell which are in use.
fn next_hops(state: &State) -> usize {
    let routes = state.observed.routes.values();
    let ranges = routes.map(|route| (route.node, route.count));
    let distinct = BTreeSet::from_iter(ranges);
    distinct.iter().map(|(_, count)| *count as usize).sum()
}

fn capacity(map: &MapData, name: &'static str) -> Result<u32, maps::Error> {
    let info = map.info().map_err(maps::Error::of("describe", name))?;
    Ok(info.max_entries())
}
