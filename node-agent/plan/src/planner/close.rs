//! Selects the backends that this node's sockets prefer by topology hints (KEP-2433, KEP-3015).

use std::collections::BTreeSet;

use fairlead_types::BackendId;

use super::Planner;
use crate::desired::{Backend, Service};

/// The backends that get the connections opened on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PreferredBackends {
    /// All backends, without preference.
    All,
    /// These backends. The service's table serves only this node's connections, so it omits the
    /// others.
    Alone(BTreeSet<BackendId>),
    /// These backends, stored in the local list. Packets from outside use the table, which must be
    /// the same on all nodes.
    Listed(BTreeSet<BackendId>),
}

impl Planner<'_> {
    /// Follows kube-proxy: hints apply only if every backend that takes new connections has them,
    /// and at least one is close to this node. Node hints take precedence over zone hints.
    pub(super) fn close(&self, service: &Service) -> PreferredBackends {
        let Some((name, node)) = self.desired.own() else {
            return PreferredBackends::All;
        };
        if service.internal_local || !service.prefers_close() {
            return PreferredBackends::All;
        }
        let is_taking = |(id, backend): &(&BackendId, &Backend)| {
            self.is_picked(**id, backend) && !self.desired.is_silent(backend)
        };
        let taking = || service.backends.iter().filter(is_taking);
        let closest = |is_hinted: fn(&Backend) -> bool, is_close: &dyn Fn(&Backend) -> bool| {
            let close = taking().filter(|(_, backend)| is_close(backend));
            let close: BTreeSet<BackendId> = close.map(|(id, _)| *id).collect();
            (!close.is_empty() && taking().all(|(_, backend)| is_hinted(backend))).then_some(close)
        };
        let of_node = || {
            closest(|backend| !backend.for_nodes.is_empty(), &|backend| {
                backend.for_nodes.contains(name)
            })
        };
        let of_zone = || {
            closest(|backend| !backend.for_zones.is_empty(), &|backend| {
                backend.for_zones.contains(&node.zone)
            })
        };
        match of_node().or_else(of_zone) {
            Some(close) if close.len() < taking().count() => {
                if !service.is_external() || service.external_local {
                    PreferredBackends::Alone(close)
                } else if service.forwarding.may_pass_on() {
                    // dr needs the local list for this node's own backends.
                    PreferredBackends::All
                } else {
                    PreferredBackends::Listed(close)
                }
            }
            _ => PreferredBackends::All,
        }
    }
}
