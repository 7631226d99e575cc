//! Asks the host's firewall what it refuses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_dataplane_common::protocol;

use super::Dataplane;
use crate::Error;
use crate::host::firewall::{self, Knock};
use crate::kernel::netlink::Netlink;
use crate::kernel::socket_diag::SocketDiag;
use crate::kernel::sys::Injector;

/// The host's firewall, as clients meet it.
#[derive(Debug)]
pub struct HostFirewall {
    netlink: Netlink,
    injector: Arc<Injector>,
}

impl HostFirewall {
    /// Prepares the knocks, in this thread's network namespace.
    pub fn open() -> Result<Self, Error> {
        Ok(Self {
            netlink: Netlink::open().map_err(Error::Socket)?,
            injector: Arc::new(Injector::load().map_err(Error::Probe)?),
        })
    }

    /// The ports at which the host has a socket, each with whether it is of TCP.
    pub fn listening(&self) -> Result<Vec<(bool, u16)>, Error> {
        let listeners = SocketDiag::open().and_then(|diag| diag.listeners());
        let listeners = listeners.map_err(Error::Socket)?.into_iter();
        Ok(Vec::from_iter(
            listeners.map(|(kind, port)| (kind == protocol::TCP, port)),
        ))
    }

    /// The knocks that it refuses, each with the name of its interface. A knock arrives where the route to its client
    /// leaves, so that it passes a strict `rp_filter`. It is left out if there is no such route.
    pub async fn refused(&self, knocks: &[Knock]) -> Result<Vec<(Knock, String)>, Error> {
        if knocks.is_empty() {
            return Ok(Vec::new());
        }
        let (mut by_client, mut routed) = (BTreeMap::new(), Vec::new());
        for client in BTreeSet::from_iter(knocks.iter().map(|knock| knock.from)) {
            if let Ok((hop, _)) = self.netlink.next_hop(client).await
                && let Some(link) = self.netlink.link_at(hop.interface).await?
                && link.can_receive
            {
                by_client.insert(client, link);
            }
        }
        for knock in knocks {
            routed.extend(
                by_client
                    .get(&knock.from)
                    .map(|link| (*knock, link.clone())),
            );
        }
        let injector = Arc::clone(&self.injector);
        let refused = tokio::task::spawn_blocking(move || firewall::refused(&injector, routed));
        let refused = refused.await.map_err(|_| Error::Panicked)?;
        let refused = refused.map_err(Error::Probe)?.into_iter();
        Ok(refused.map(|(knock, link)| (knock, link.name)).collect())
    }
}

impl Dataplane {
    /// The addresses of some pod in the default VPC. Empty if the node has none.
    pub fn any_pods_addresses(&self) -> Vec<IpAddr> {
        self.pods.any_addresses()
    }
}
