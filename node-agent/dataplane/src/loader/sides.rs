//! Keeps the programs on exactly the [side interfaces](crate::host::sides).

use std::collections::BTreeSet;

use super::{Error, Loaded};
use crate::hooks::links::{self, Hook};

impl Loaded {
    /// Attaches the programs to the `wanted` interfaces, and takes them off former ones. Returns those that have them,
    /// or will get them at the takeover.
    pub(crate) fn follow_sides(&mut self, wanted: BTreeSet<u32>) -> Result<BTreeSet<u32>, Error> {
        let known = self.sides.replace(wanted.clone());
        if self.predecessor.is_some() || known.as_ref() == Some(&wanted) {
            return Ok(wanted);
        }
        // A former uplink's filters are where a side's will be.
        let attached = self
            .leave_former_uplinks()
            .and_then(|_| self.attach_sides());
        attached.inspect_err(|_| self.sides = None)?;
        Ok(self.sides.clone().unwrap_or_default())
    }

    /// Attaches the programs again if another tool has removed some, as by deleting a qdisc.
    pub(super) fn restore_sides(&mut self) -> Result<(), Error> {
        let mut hooks = self.sides.iter().flatten().copied().flat_map(Hook::of_side);
        match hooks.all(|hook| links::programs_at(&hook).is_ok_and(|ids| !ids.is_empty())) {
            true => Ok(()),
            false => self.attach_sides(),
        }
    }

    /// Puts the current programs on the side interfaces. Until those are known, it keeps the last agent's.
    ///
    /// An interface that refuses the programs is left out, and is tried again at the next change of a link.
    pub(super) fn attach_sides(&mut self) -> Result<(), Error> {
        let attached = self.links.sides()?;
        let mut kept = self.sides.clone().unwrap_or_else(|| attached.clone());
        for uplink in &self.location.uplinks {
            if let Ok(ifindex) = links::interface_index(uplink) {
                kept.remove(&ifindex);
            }
        }
        let mut unwanted = &attached - &kept;
        for &ifindex in &kept {
            if let Err(error) = self.put_all(&Hook::of_side(ifindex)) {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(ifindex, error, "an interface runs no programs");
                unwanted.insert(ifindex);
            }
        }
        for ifindex in unwanted {
            for hook in Hook::of_side(ifindex) {
                self.links.detach(&hook)?;
            }
            if let Some(sides) = &mut self.sides {
                sides.remove(&ifindex);
            }
        }
        Ok(())
    }
}
