//! Keeps the programs on exactly the configured uplinks, and decides which of them run XDP.

use std::collections::{BTreeMap, BTreeSet};

use super::{Error, Loaded};
use crate::hooks::links::{self, Hook};
use crate::hooks::xdp::{self, Reason, Xdp};

impl Loaded {
    /// Gives an uplink TC's programs again if it has lost them, as when a network daemon makes a bond or a bridge anew.
    /// Takes them off an interface that no longer has an uplink's name. One uplink's failure does not delay the others.
    ///
    /// XDP [comes later](Reason::New).
    pub(crate) fn follow_uplinks(&mut self) -> Result<(), Error> {
        // The takeover will attach the programs.
        if self.predecessor.is_some() {
            return Ok(());
        }
        let mut outcome = Ok(());
        for (ifindex, name) in self.leave_former_uplinks()? {
            let hooks = [Hook::Ingress { ifindex }, Hook::Egress { ifindex }];
            let has_program = |hook| links::programs_at(hook).is_ok_and(|ids| !ids.is_empty());
            if !self.xdp.contains_key(&ifindex) || !hooks.iter().all(has_program) {
                tracing::info!(uplink = name, "an uplink gets its programs again");
                outcome = outcome.and(self.put_all(&hooks));
                self.xdp.insert(ifindex, (name, Xdp::Absent(Reason::New)));
            }
        }
        outcome.and(self.restore_sides())
    }

    /// Detaches the programs from the interfaces that were uplinks, for this agent or for an earlier one. Returns the
    /// names of the uplinks that exist, by index.
    pub(super) fn leave_former_uplinks(&mut self) -> Result<BTreeMap<u32, String>, Error> {
        let mut present = BTreeMap::new();
        for name in &self.location.uplinks {
            match links::interface_index(name) {
                Ok(ifindex) => drop(present.insert(ifindex, name.clone())),
                Err(error) if error.is_interface_gone() => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.xdp.retain(|ifindex, _| present.contains_key(ifindex));
        let kept = BTreeSet::from_iter(present.keys().copied());
        self.links.retain_uplinks(&kept)?;
        Ok(present)
    }

    pub(super) fn put_all(&self, hooks: &[Hook<'_>]) -> Result<(), Error> {
        for hook in hooks {
            self.links.put(hook, self.programs.fd(hook.program())?)?;
        }
        Ok(())
    }

    /// Attaches XDP to an uplink if possible, and records the result. Otherwise TC does the work.
    pub(super) fn attach_xdp(&mut self, uplink: &str) -> Result<(), Error> {
        let ifindex = links::interface_index(uplink)?;
        let hook = Hook::Xdp { ifindex };
        let xdp = match self.reason_against_xdp(uplink, ifindex)? {
            None => Xdp::Attached,
            Some(reason) => {
                self.links.detach(&hook)?;
                Xdp::Absent(reason)
            }
        };
        tracing::info!(uplink, %xdp, "whether an uplink runs XDP");
        self.xdp.insert(ifindex, (uplink.to_owned(), xdp));
        Ok(())
    }

    /// Tries to attach XDP to an uplink. Returns the reason if the uplink cannot use it.
    fn reason_against_xdp(&self, uplink: &str, ifindex: u32) -> Result<Option<Reason>, Error> {
        let hook = Hook::Xdp { ifindex };
        if !self.location.xdp {
            return Ok(Some(Reason::Configured));
        }
        if self.links.has_given_up_xdp(ifindex) {
            return Ok(Some(Reason::Silent));
        }
        if let Err(error) = self.links.put(&hook, self.programs.fd(hook.program())?) {
            return match error.refusal() {
                Some(refusal) => Ok(Some(Reason::of(refusal))),
                None => Err(error.into()),
            };
        }
        let kept = xdp::keep_tags(ifindex, uplink);
        Ok(kept
            .err()
            .map(|error| Reason::TagsTakenOff(error.to_string())))
    }

    /// Each uplink's name and XDP status, by index. Empty while another version is serving.
    pub fn xdp(&self) -> &BTreeMap<u32, (String, Xdp)> {
        &self.xdp
    }

    /// Detaches XDP from an uplink until [`Self::try_xdp`]. With `for_good`, XDP stays off even
    /// across agent restarts.
    pub(crate) fn leave_xdp_out(
        &mut self,
        ifindex: u32,
        reason: Reason,
        for_good: bool,
    ) -> Result<(), Error> {
        let Some((uplink, xdp)) = self.xdp.get_mut(&ifindex) else {
            return Ok(());
        };
        tracing::warn!(uplink, %reason, for_good, "XDP is taken off an uplink, TC does its work");
        *xdp = Xdp::Absent(reason);
        self.links.detach(&Hook::Xdp { ifindex })?;
        if for_good {
            self.links.give_up_xdp(ifindex)?;
        }
        Ok(())
    }

    /// Reattaches XDP to an uplink if possible.
    pub(crate) fn try_xdp(&mut self, ifindex: u32) -> Result<(), Error> {
        match self.xdp.get(&ifindex).cloned() {
            Some((uplink, _)) => self.attach_xdp(&uplink),
            None => Ok(()),
        }
    }
}
