//! The network around the node: a filter of source addresses, and 1:1 NAT.

use std::net::IpAddr;

use tokio::sync::watch;

use super::Dataplane;
use crate::SourceFilter;

impl Dataplane {
    /// Subscribes to the filter of source addresses that probes have found, if any.
    pub fn source_filter(&self) -> watch::Receiver<Option<SourceFilter>> {
        self.source_probing.found.clone()
    }

    /// Names the address that 1:1 NAT turns into the node's own of the same family. The node then serves
    /// its frontends at that own address too. Call it before the first [`Self::apply`].
    pub fn set_external_address(&self, external: IpAddr) {
        let mut own = self.config.addresses();
        let own = own.find(|own| own.is_ipv4() == external.is_ipv4());
        self.state().surroundings.translation = own.map(|own| (external, own));
    }
}
