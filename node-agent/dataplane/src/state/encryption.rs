//! Steers other nodes' packets into this node's WireGuard devices.

use fairlead_dataplane_common::{CONFIG_ENCRYPTION, NODE_SERVER, NodeEntry};
use fairlead_plan::desired::Scope;
use fairlead_plan::encryption::{OtherCopies, Tunnels, other_copies, plan_other_copies};

use super::State;
use crate::Error;

impl State {
    /// Whether the maps hold a state with encryption, which may be a former agent's.
    pub(crate) fn has_encryption(&self) -> bool {
        self.observed.config.more_flags & CONFIG_ENCRYPTION != 0
    }

    /// Records the devices, and writes the nodes' entries that depend on them.
    pub(crate) fn set_tunnels(&mut self, tunnels: Tunnels) -> Result<(), Error> {
        if self.local.tunnels == tunnels && !self.is_unsure {
            return Ok(());
        }
        self.local.tunnels = tunnels;
        if let Some(desired) = self.desired.clone() {
            self.settle()?;
            self.enter(&desired, Scope::Everything, self.observed.generation)?;
        }
        Ok(())
    }

    /// Changes the copies that may reach the volumes' ports, and returns them. A former agent's stay until then.
    pub(crate) fn change_other_copies(
        &mut self,
        change: impl FnOnce(&mut OtherCopies),
    ) -> Result<OtherCopies, Error> {
        let mut copies = other_copies(&self.observed.source_ranges);
        change(&mut copies);
        let actions = plan_other_copies(&self.observed, &copies);
        self.execute(&actions)?;
        Ok(copies)
    }

    /// Tells users whether packets for a node are encrypted. `None` while encryption is off, and for a real server.
    pub(crate) fn encryption_of(&self, entry: &NodeEntry) -> Option<String> {
        if !self.has_encryption() || entry.flags & NODE_SERVER != 0 {
            return None;
        }
        Some(match (entry.tunnel(), self.encryption_fault) {
            (None, None) => "not yet".to_owned(),
            (None, Some(fault)) => format!("not yet: {fault}"),
            (Some(0), fault) => format!("dropped: {}", fault.unwrap_or("no key")),
            (Some(_), _) => "WireGuard".to_owned(),
        })
    }
}
