//! The dataplane's figures for the doctor.

use std::collections::BTreeMap;

use fairlead_dataplane_common::{Counter, DropReason};
use fairlead_views::status::AgentStatus;
use fairlead_views::vitals::Table;

use super::metrics::tables::planned;
use crate::Error;
use crate::state::State;

const UNTRACKED: [Counter; 3] = [
    Counter::FlowTableFull,
    Counter::FlowShareFull,
    Counter::FlowRateExceeded,
];

/// Fill levels and totals. Reading them walks no map of flows.
#[derive(Debug)]
pub struct Gauges {
    /// The tables that limit a cluster's size.
    pub tables: Vec<Table>,
    /// The lowest MTU of the uplinks.
    pub mtu: Option<u32>,
    /// Dropped packets, by reason.
    pub drops: BTreeMap<&'static str, u64>,
    /// Flows that were not tracked, by counter.
    pub untracked: BTreeMap<&'static str, u64>,
}

pub(crate) fn gauges(state: &State, status: &AgentStatus) -> Result<Gauges, Error> {
    let readers = &state.loaded.tables;
    let tables = planned(state)?.into_iter();
    let tables = tables.map(|(name, used, capacity)| Table {
        name: name.to_owned(),
        used: used as u64,
        capacity: capacity.into(),
    });
    let (mut drops, mut untracked) = (BTreeMap::new(), BTreeMap::new());
    for reason in DropReason::ALL {
        let stats = readers.stats_of_drops(*reason as u32)?;
        drops.insert(reason.name(), stats.packets);
    }
    for counter in UNTRACKED {
        untracked.insert(counter.name(), readers.count_of(counter)?);
    }
    Ok(Gauges {
        tables: tables.collect(),
        mtu: status.uplinks.iter().map(|up| up.mtu).min(),
        drops,
        untracked,
    })
}
