//! Prepares the uplinks for SCTP, on a node that may send some.

use fairlead_dataplane_common::protocol;
use fairlead_plan::desired::{Desired, Scope, Service};

use super::State;
use crate::host::sctp;

impl State {
    /// Turns the uplinks' offloads for SCTP off if a service in `scope` has that protocol. With
    /// [`Scope::Everything`], an SCTP socket is reason enough.
    pub(super) fn follow_sctp(&self, desired: &Desired, scope: &Scope) {
        let is_sctp = |service: &Service| service.protocol == protocol::SCTP;
        let is_used = match scope {
            Scope::Everything => {
                sctp::is_loaded() || desired.services.values().any(|one| is_sctp(one))
            }
            Scope::Services(touched) => {
                let mut services = touched.services.iter();
                services.any(|id| desired.services.get(id).is_some_and(|one| is_sctp(one)))
            }
        };
        if is_used {
            for (uplink, _) in self.loaded.xdp().values() {
                sctp::send_whole_through(uplink);
            }
        }
    }
}
