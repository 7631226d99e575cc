//! The values that the loader fixes in the programs.

use std::path::Path;

use aya::EbpfLoader;
use fairlead_dataplane_common::{maps, recent};

use super::error::{Error, files};
use super::sizes::Sizes;
use crate::kernel::{jiffies, sys};

/// The programs' constants. [`maps`] documents them by name.
pub(crate) struct Constants {
    host_netns: u64,
    flow_capacity: u32,
    former_capacity: u32,
    nat_capacity: u32,
    periods_per_jiffy: u32,
    has_history: u32,
}

impl Constants {
    /// The constants for a flow table of `flow_capacity` cells. The calling thread must be in the
    /// node's network namespace.
    pub(crate) fn new(flow_capacity: u32, has_history: bool) -> Result<Self, Error> {
        let hz = jiffies::per_second().map_err(files("read", Path::new("the kernel's clock")))?;
        Ok(Self {
            host_netns: sys::own_netns_cookie().map_err(Error::Namespace)?,
            flow_capacity,
            former_capacity: 0,
            nat_capacity: u32::MAX,
            periods_per_jiffy: recent::periods_per_jiffy(hz),
            has_history: has_history.into(),
        })
    }

    /// [`Self::new`] for maps of these `sizes`.
    pub(super) fn of(sizes: &Sizes) -> Result<Self, Error> {
        Ok(Self {
            former_capacity: sizes.former_cells().unwrap_or(0),
            nat_capacity: sizes.nat_limit().unwrap_or(u32::MAX),
            ..Self::new(sizes.get(maps::FLOW_CELLS), sizes.has_history())?
        })
    }

    /// A loader that sets these constants.
    pub(crate) fn loader(&self) -> EbpfLoader<'_> {
        let mut loader = EbpfLoader::new();
        // An object lacks the constants that none of its programs reads.
        loader
            .override_global(maps::HOST_NETNS, &self.host_netns, false)
            .override_global(maps::FLOW_CAPACITY, &self.flow_capacity, false)
            .override_global(maps::FORMER_CAPACITY, &self.former_capacity, false)
            .override_global(maps::NAT_CAPACITY, &self.nat_capacity, false)
            .override_global(maps::HAS_HISTORY, &self.has_history, false)
            .override_global(maps::PERIODS_PER_JIFFY, &self.periods_per_jiffy, false);
        loader
    }
}
