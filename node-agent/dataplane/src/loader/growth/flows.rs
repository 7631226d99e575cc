//! Replaces the flow table and `recent` with larger ones, without losing a flow entry.
//!
//! 1. The agent loads programs that know both the larger table and the
//!    [former one](fairlead_dataplane_common::flow_table#growth).
//! 2. One rename puts the larger table's pins in `maps/`, and the former one's in `former/`.
//! 3. The new programs replace the old ones. Until the last has, the larger table
//!    [takes no entry](Flows::stand_by).
//! 4. The agent moves the entries.
//! 5. It loads the programs without the former table, and removes `former/`.
//!
//! An agent that finds a smaller table in `former/` goes on from step 3. `maps/` is complete at all times.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use fairlead_dataplane_common::maps;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use super::Growth;
use super::replacement::Replacement;
use crate::kernel::sys;
use crate::loader::Loaded;
use crate::loader::error::{Error, files, of};
use crate::loader::pins::{copy_pins, open_pinned};
use crate::loader::sizes::Sizes;
use crate::loader::succession::{Folder, remove_directory};
use crate::maps::Flows;
use crate::maps::entries::Entries;

impl Loaded {
    /// The cells that the flow table can grow to.
    pub(crate) fn flow_capacity_max(&self) -> u32 {
        self.sizes.cells_max()
    }

    /// The growth to a flow table of `cells`, which must be a multiple of its present size. `None` if
    /// another change of the programs has not ended.
    pub(crate) fn growth_of_flows(&self, cells: u32) -> Option<Growth> {
        let growth = self.change_of_flows(cells, self.tables.flows.capacity());
        growth.filter(|_| self.sizes.former_cells().is_none())
    }

    /// The change that gives up the former table, if there is one. [`Flows::move_in`] must come first.
    pub(crate) fn end_of_flow_growth(&self) -> Option<Growth> {
        self.sizes.former_cells()?;
        self.change_of_flows(self.tables.flows.capacity(), 0)
    }

    fn change_of_flows(&self, cells: u32, former_cells: u32) -> Option<Growth> {
        let is_settled = self.switch.is_none() && self.predecessor.is_none();
        is_settled.then(|| Growth {
            folder: self.location.folder(),
            from: self.sizes.clone(),
            to: self.sizes.with_flows(cells, former_cells),
        })
    }

    /// Whether [`Self::tables`] can read every flow entry. Finishes an interrupted switch to a larger table first.
    pub(crate) fn has_all_flows(&mut self) -> Result<bool, Error> {
        if self.former.is_some() {
            self.finish_switch()?;
        }
        Ok(self.former.is_none())
    }

    /// Lets the entries leave the former table, or unpins that table if the programs no longer know it.
    /// Call it once the programs are at all their hooks.
    pub(in crate::loader) fn release_former(&mut self) -> Result<(), Error> {
        if let Some(former) = self.former.take() {
            sys::wait_for_programs();
            self.tables.flows.succeed(former);
        }
        match self.sizes.former_cells() {
            Some(_) => Ok(()),
            None => remove_directory(&self.location.folder().former()),
        }
    }
}

/// The pin in `directory` that the programs use as the former table, if `sizes` has one.
pub(in crate::loader) fn former_pin(
    directory: &Path,
    sizes: &Sizes,
) -> Option<(&'static str, PathBuf)> {
    let pin = (maps::FORMER_CELLS, directory.join(maps::FLOW_CELLS));
    sizes.former_cells().and(Some(pin))
}

/// The former table that an earlier agent left in `folder`, beside a table of `cells`. A table that is
/// incomplete or no smaller is left from before step 2 or after step 4, and has no entries of its own.
pub(in crate::loader) fn open_former(folder: &Folder, cells: u32) -> Result<Option<Flows>, Error> {
    let directory = folder.former();
    let open = |name| open_pinned(&directory, name);
    let (Some(tags), Some(spills), Some(former), Some(heads), Some(overflow)) = (
        open(maps::FLOW_TAGS)?,
        open(maps::FLOW_SPILLS)?,
        open(maps::FLOW_CELLS)?,
        open(maps::FLOW_HEADS)?,
        open(maps::FLOWS)?,
    ) else {
        return Ok(None);
    };
    let capacity = former.info().map_err(of(maps::FLOW_CELLS))?.max_entries();
    if capacity >= cells {
        return Ok(None);
    }
    Entries::of(overflow.fd().as_fd())
        .and_then(|overflow| Flows::of(&tags, &spills, former, heads, overflow, capacity))
        .map(Some)
        .map_err(files("open the flow table in", &directory))
}

/// Replaces several pins of `maps/` at once, and leaves the earlier ones in `former/`. The programs
/// could not be loaded with arrays of two different tables.
pub(super) fn exchange_pins(folder: &Folder, replacements: &[Replacement]) -> Result<(), Error> {
    let (current, next) = (folder.maps(), folder.former());
    remove_directory(&next)?;
    copy_pins(&current, &next)?;
    for replacement in replacements {
        replacement.pin(&next)?;
    }
    let flags = RenameFlags::RENAME_EXCHANGE;
    renameat2(AT_FDCWD, &next, AT_FDCWD, &current, flags)
        .map_err(|errno| files("rename to", &current)(errno.into()))
}
