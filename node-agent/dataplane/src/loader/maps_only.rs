//! Maps without programs, for measuring many nodes on one machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use aya::EbpfLoader;
use fairlead_dataplane_common::maps;
use fairlead_plan::capacity::{Capacities, TableSizes};
use tokio::sync::watch;

use super::error::Error;
use super::sizes::Sizes;
use super::{Loaded, Location, Programs, mount};
use crate::hooks::links::{Links, Tc};
use crate::maps::Tables;
use crate::object;

/// The large maps (megabytes each) that only the programs fill.
const FILLED_BY_PROGRAMS: [&str; 26] = [
    maps::REPLIES,
    maps::NEWCOMERS,
    maps::SNAT_OUT,
    maps::SNAT_IN,
    maps::SOCKET_ORIGINS,
    maps::FLOW_TAGS,
    maps::FLOW_CELLS,
    maps::FLOW_HEADS,
    maps::FLOW_SPILLS,
    maps::FLOWS,
    maps::RECENT,
    maps::RECENT_COUNTS,
    maps::NAT,
    maps::AFFINITY,
    maps::FRAGMENTS,
    maps::POLICY_FLOWS,
    maps::POLICY_COUNTS,
    maps::CONFLICTS,
    maps::HELD,
    maps::HELD_COUNTS,
    maps::BACKEND_STATS,
    maps::REQUESTS,
    maps::SERVICE_DROPS,
    maps::DROP_SAMPLES,
    maps::SERVICE_STATS,
    maps::DROPS,
];

impl Loaded {
    /// Creates maps without loading programs. The maps that only programs fill are pinned in the
    /// bpffs directory `shared`, and shared by all callers that pass it. All other maps are new.
    pub(crate) fn maps_only(shared: &Path) -> Result<Self, Error> {
        mount(shared)?;
        let mut loader = EbpfLoader::new();
        for name in FILLED_BY_PROGRAMS {
            loader.map_pin_path(name, shared.join(name));
        }
        let loaded = loader.load(object::embedded()?);
        let mut ebpf = loaded.map_err(|error| Error::Load(Box::new(error)))?;
        let tables = Tables::take(&mut ebpf)?;
        Ok(Self {
            tables,
            location: Location {
                bpffs: shared.to_owned(),
                uplinks: Vec::new(),
                cgroup: PathBuf::new(),
                tc: Tc::Links,
                xdp: false,
                capacities: Capacities::LARGE,
                version: maps::SCHEMA_VERSION,
            },
            programs: Programs { ebpf },
            links: Links::new(shared.to_owned(), Tc::Links),
            xdp: BTreeMap::new(),
            sides: None,
            predecessor: None,
            // The object declares these sizes, and they never grow.
            sizes: Sizes::of(Capacities {
                has_history: false,
                tables: TableSizes {
                    guards: 1,
                    ..TableSizes::MAX
                },
                ..Capacities::LARGE
            }),
            bytes: watch::Sender::default(),
            switch: None,
            former: None,
            readers: None,
        })
    }
}
