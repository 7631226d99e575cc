//! Enlarges the flow table when the sweeps find it filling.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use fairlead_dataplane_common::FlowCount;
use fairlead_dataplane_common::maps::{FLOW_COUNTS, RECENT_COUNTS};
use fairlead_plan::flow_demand::FlowDemand;
use fairlead_plan::local::FlowLimits;
use fairlead_plan::sweep::Swept;

use super::State;
use super::shared::lock;
use crate::loader::Growth;
use crate::maps::Tables;
use crate::{Error, maps};

/// The pause after a failure, because each attempt may take seconds of CPU time.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// What one sweep leaves for the next.
#[derive(Debug)]
pub(crate) struct FlowGrowth {
    demand: FlowDemand,
    failed: Option<Instant>,
}

impl FlowGrowth {
    /// Begins with the entries that the programs have counted in `tables`.
    pub(super) fn read(tables: &Tables, limits: FlowLimits) -> Result<Self, Error> {
        let count = tables.flow_counts.get(FlowCount::OF_ALL);
        let count = count.map_err(maps::Error::of("read", FLOW_COUNTS))?;
        Ok(Self {
            demand: FlowDemand::at_start(count.flows, limits.service_share_percent),
            failed: None,
        })
    }

    /// Enlarges the table if `swept` calls for that, and ends any growth that an earlier agent began. Does not
    /// hold the state's lock while the kernel verifies the programs, or while the entries move.
    pub(crate) fn follow(&mut self, state: &Mutex<State>, swept: &Swept) -> Result<(), Error> {
        let growth = self.plan(&lock(state), swept)?;
        if self.failed.is_some_and(|at| at.elapsed() < RETRY_PAUSE) {
            return Ok(());
        }
        grow(state, growth).inspect_err(|_| self.failed = Some(Instant::now()))
    }

    fn plan(&mut self, state: &State, swept: &Swept) -> Result<Option<Growth>, Error> {
        let (loaded, limits) = (&state.loaded, state.local.flow_limits);
        let marks = loaded.tables.recent_counts.get(&FlowCount::OF_ALL, 0);
        let marks = marks.map_err(maps::Error::of("read", RECENT_COUNTS))?;
        let demand = FlowDemand::of(swept, marks, limits.service_share_percent);
        let before = std::mem::replace(&mut self.demand, demand);
        let capacity = loaded.tables.flows.capacity();
        let larger = demand.growth(before, capacity, loaded.flow_capacity_max());
        Ok(larger.and_then(|cells| loaded.growth_of_flows(cells)))
    }
}

fn grow(state: &Mutex<State>, growth: Option<Growth>) -> Result<(), Error> {
    if let Some(growth) = growth {
        let enlarged = growth.load()?;
        lock(state).loaded.switch_to(enlarged)?;
    }
    let (end, flows) = {
        let loaded = &lock(state).loaded;
        (loaded.end_of_flow_growth(), loaded.tables.flows.clone())
    };
    if let Some(end) = end {
        flows.move_in().map_err(Error::Sweep)?;
        let without_former = end.load()?;
        lock(state).loaded.switch_to(without_former)?;
    }
    Ok(())
}
