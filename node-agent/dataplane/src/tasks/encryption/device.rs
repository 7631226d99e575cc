//! One WireGuard device. Its name holds its generation, and the kernel holds its key and peers. A restarted agent
//! therefore needs no record, and a reboot destroys the key.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use fairlead_dataplane_common::protocol::wireguard_mtu;
use fairlead_plan::desired::Desired;
use fairlead_plan::encryption::{Tunnel, Tunnels, plan_peers, port};
use fairlead_types::NodeName;

use super::{Keeper, replication};
use crate::Error;
use crate::kernel::netlink::{Link, Netlink};
use crate::kernel::wireguard::{PREFIX, WireGuard};
use crate::state::State;
use crate::state::shared::with_state;

/// The devices, by generation.
pub(super) async fn list(netlink: &Netlink) -> Result<BTreeMap<u64, Link>, Error> {
    let links = netlink.links().await?.into_iter();
    let own = links.filter_map(|link| Some((link.name.strip_prefix(PREFIX)?.parse().ok()?, link)));
    Ok(own.collect())
}

/// The devices that a former agent has left ready. Without them, the first state would drop packets for a moment.
pub(crate) async fn adopt(netlink: &Netlink) -> Result<Tunnels, Error> {
    let read = |(generation, link): (u64, Link)| {
        // The first turn reports a device that cannot be read.
        let device = WireGuard::open().ok()?.device(link.index).ok()?;
        let tunnel = Tunnel {
            ifindex: link.index,
            public_key: device.public_key.filter(|_| link.is_up)?,
            peers: device
                .peers
                .values()
                .filter_map(|peer| peer.address)
                .collect(),
        };
        Some((generation, tunnel))
    };
    Ok(list(netlink).await?.into_iter().filter_map(read).collect())
}

/// Removes all devices, and with them the keys and the routes.
pub(crate) async fn remove_all(netlink: &Netlink) -> Result<(), Error> {
    replication::remove_routes(netlink).await?;
    for link in list(netlink).await?.values() {
        netlink.delete_link(link.index).await?;
    }
    Ok(())
}

impl Keeper {
    /// Completes the device of a generation, and returns it with the nodes that owe it a handshake. `None` if the kernel
    /// lacks WireGuard. A device that `is_known` has its program already.
    pub(super) async fn keep_device(
        &self,
        desired: &Desired,
        generation: u64,
        mut link: Option<Link>,
        is_known: bool,
    ) -> Result<Option<(Tunnel, Vec<NodeName>)>, Error> {
        let name = format!("{PREFIX}{generation}");
        if link.is_none() {
            if !self.netlink.add_wireguard(&name).await? {
                return Ok(None);
            }
            link = self.netlink.link(&name).await?;
        }
        let link = link.ok_or(Error::WireGuard(io::ErrorKind::NotFound.into()))?;
        let ifindex = link.index;
        if !is_known {
            let attach = move |state: &mut State| Ok(state.loaded.attach_tunnel(ifindex)?);
            with_state(Arc::clone(&self.state), attach).await?;
        }
        let desired = desired.clone();
        let configured =
            tokio::task::spawn_blocking(move || configure(&desired, generation, ifindex));
        let configured = configured
            .await
            .map_err(|_| Error::Panicked)?
            .map_err(Error::WireGuard)?;
        // The device binds its port now, and greets the peers that ask for it.
        let (address, mtu) = self.underlay;
        let mtu = wireguard_mtu(mtu, address.is_ipv4());
        if !link.is_up || link.mtu != mtu {
            self.netlink.raise(ifindex, Some(mtu)).await?;
        }
        Ok(Some(configured))
    }
}

fn configure(
    desired: &Desired,
    generation: u64,
    ifindex: u32,
) -> io::Result<(Tunnel, Vec<NodeName>)> {
    let (socket, port) = (WireGuard::open()?, port(generation));
    let mut device = socket.device(ifindex)?;
    if device.public_key.is_none() {
        socket.make_key(ifindex)?;
        device = socket.device(ifindex)?;
    }
    let public_key = device
        .public_key
        .ok_or_else(|| io::Error::other("the device took no key"))?;
    if device.port != port {
        socket.listen(ifindex, port)?;
    }
    let plan = plan_peers(desired, generation, &public_key, &device.peers);
    socket.change_peers(ifindex, port, &plan.changes)?;
    let tunnel = Tunnel {
        ifindex,
        public_key,
        peers: plan.addresses,
    };
    Ok((tunnel, plan.unanswered))
}
