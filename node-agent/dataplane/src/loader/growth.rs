//! Replaces the arrays of services and backends with larger ones, without losing a packet.
//!
//! A map cannot be resized, and a program is bound to its maps. So the agent creates larger arrays,
//! loads the programs again, copies the arrays' contents, and swaps the new programs into the links.
//! Both sets of programs see equal tables, and share all maps of connections.
//!
//! The pins change before the links. If the agent exits between the two, the next one adopts the
//! larger maps and replaces the programs, as after any restart.
//!
//! Programs write the flow table, so it needs the further steps of [`flows`].

pub(super) mod flows;
mod replacement;

use std::sync::Arc;

use fairlead_dataplane_common::maps;
use fairlead_plan::capacity::TableSizes;

use self::replacement::Replacement;
use super::error::Error;
use super::open_maps::open_sized;
use super::pins::pins_in;
use super::sizes::Sizes;
use super::succession::Folder;
use super::{Loaded, Programs, footprint, possible_cpus};
use crate::hooks::links;
use crate::kernel::sys;
use crate::maps::Tables;
use crate::object;

/// A decision to enlarge some maps.
#[derive(Clone)]
pub(crate) struct Growth {
    folder: Folder,
    from: Sizes,
    to: Sizes,
}

/// Larger maps that are still empty, and programs that use them.
pub(crate) struct Enlarged {
    growth: Growth,
    programs: Programs,
    tables: Tables,
    bytes: u64,
    replacements: Vec<Replacement>,
}

/// A switch to larger maps that has not reached all pins and links yet.
pub(super) struct Switch {
    replacements: Vec<Replacement>,
    /// The programs that are being replaced.
    _programs: Programs,
}

impl Growth {
    /// Creates the larger maps and loads the programs. This is the slow part, and it changes nothing
    /// on the node. The calling thread must be in the node's network namespace.
    pub(crate) fn load(self) -> Result<Enlarged, Error> {
        let cells = self.new_cells();
        self.try_load()
            .map_err(Box::new)
            .map_err(|source| match cells {
                Some(cells) => Error::FlowGrowth { cells, source },
                None => Error::Growth(source),
            })
    }

    /// The size of the new flow table, if there is one.
    fn new_cells(&self) -> Option<u32> {
        Some(self.to.get(maps::FLOW_CELLS)).filter(|cells| *cells > self.from.get(maps::FLOW_CELLS))
    }

    fn try_load(self) -> Result<Enlarged, Error> {
        let larger = self.to.iter();
        let larger =
            larger.filter(|(name, size)| maps::ALL.contains(name) && *size > self.from.get(name));
        let larger: Vec<&'static str> = larger.map(|(name, _)| name).collect();
        let directory = self.folder.maps();
        let kept = pins_in(&directory, maps::ALL).filter(|(name, _)| !larger.contains(name));
        let former = match self.new_cells() {
            Some(_) => self.folder.maps(),
            None => self.folder.former(),
        };
        let pins = kept
            .chain(self.folder.own_pins(&self.to))
            .chain(flows::former_pin(&former, &self.to));
        let mut ebpf = open_sized(object::embedded()?, &self.to, pins)?;
        let bytes = footprint::of_object(&ebpf, possible_cpus()?)?;
        let replacements = larger
            .iter()
            .map(|name| Replacement::new(name, &directory, &ebpf))
            .collect::<Result<_, _>>()?;
        let tables = Tables::take(&mut ebpf)?;
        let mut programs = Programs { ebpf };
        programs.load_all()?;
        Ok(Enlarged {
            growth: self,
            programs,
            tables,
            bytes,
            replacements,
        })
    }
}

impl Loaded {
    /// Enlarges the maps now, unless they have the `needed` slots. The attached programs then see
    /// every write to [`Self::tables`].
    pub(crate) fn reserve(&mut self, needed: TableSizes) -> Result<(), Error> {
        match self.growth_before(needed)? {
            Some(growth) => self.switch_to(growth.load()?),
            None => Ok(()),
        }
    }

    /// The growth that must happen before the `needed` slots are written. Finishes an interrupted one first.
    pub(crate) fn growth_before(&mut self, needed: TableSizes) -> Result<Option<Growth>, Error> {
        self.finish_switch()?;
        let is_too_small = self.sizes.raised_to(needed).is_some();
        Ok(self.growth_for(needed).filter(|_| is_too_small))
    }

    /// The growth that leaves headroom beyond the `used` slots. `None` if there is enough.
    pub(crate) fn growth_for(&self, used: TableSizes) -> Option<Growth> {
        Some(Growth {
            to: self.sizes.raised_to(used.with_headroom())?,
            from: self.sizes.clone(),
            folder: self.location.folder(),
        })
    }

    /// Whether the maps have changed since `growth` was planned.
    pub(crate) fn has_overtaken(&self, growth: &Growth) -> bool {
        growth.from != self.sizes
    }

    /// Fills the larger maps and puts them into service. Does nothing if the maps have grown since
    /// `enlarged` was planned.
    pub(crate) fn switch_to(&mut self, mut enlarged: Enlarged) -> Result<(), Error> {
        if self.switch.is_some() || self.has_overtaken(&enlarged.growth) {
            return self.finish_switch();
        }
        for replacement in &mut enlarged.replacements {
            replacement.fill()?;
        }
        if enlarged.growth.new_cells().is_some() {
            enlarged.tables.flows.stand_by(&self.tables.flows);
            let replacements = std::mem::take(&mut enlarged.replacements);
            flows::exchange_pins(&self.location.folder(), &replacements)?;
            self.former = Some(self.tables.flows.clone());
        } else {
            // These handles share their locks with any sweep that is running.
            enlarged.tables.flows = self.tables.flows.clone();
            enlarged.tables.swept = self.tables.swept.clone();
        }
        self.tables = enlarged.tables;
        self.sizes = enlarged.growth.to;
        self.bytes.send_replace(enlarged.bytes);
        self.switch = Some(Switch {
            replacements: enlarged.replacements,
            _programs: std::mem::replace(&mut self.programs, enlarged.programs),
        });
        self.finish_switch()
    }

    /// Moves the pins and links to the larger maps. After a failure, the next call tries again.
    fn finish_switch(&mut self) -> Result<(), Error> {
        let Some(switch) = &self.switch else {
            return Ok(());
        };
        let folder = self.location.folder();
        for replacement in &switch.replacements {
            replacement.pin(&folder.maps())?;
        }
        self.readers = None;
        // If another version is serving, the takeover attaches the programs.
        if self.predecessor.is_none() {
            // An uplink that was removed must not keep the node from applying its state.
            let mut uplinks = self.location.uplinks.clone();
            uplinks.retain(|name| links::interface_index(name).is_ok());
            let with_xdp = self.xdp.values();
            let with_xdp =
                with_xdp.filter(|(name, xdp)| xdp.is_attached() && uplinks.contains(name));
            let with_xdp: Vec<String> = with_xdp.map(|(name, _)| name.clone()).collect();
            self.attach(&uplinks, &with_xdp)?;
            sys::wait_for_programs();
            self.programs.pin(&folder.programs())?;
            self.release_former()?;
        }
        if let Some(mut switch) = self.switch.take() {
            for replacement in &mut switch.replacements {
                replacement.add_counts()?;
            }
        }
        let (bytes, flow_capacity) = (*self.bytes.borrow(), self.tables.flows.capacity());
        if self.sizes.former_cells().is_none() {
            tracing::info!(bytes, flow_capacity, "the maps were enlarged");
        }
        Ok(())
    }

    /// A second set of handles to the maps, for reads that do not hold the state's lock. Ask again
    /// for each read: the handles do not follow a growth.
    pub(crate) fn readers(&mut self) -> Result<Arc<Tables>, Error> {
        if let Some(readers) = &self.readers {
            return Ok(Arc::clone(readers));
        }
        let mut opened = Tables::open(object::embedded()?, &self.location.folder().maps())?;
        // Only this handle knows of entries that are still in a former table.
        opened.flows = self.tables.flows.clone();
        Ok(Arc::clone(self.readers.insert(Arc::new(opened))))
    }
}
