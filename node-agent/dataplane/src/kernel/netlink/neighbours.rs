//! The neighbour tables (ARP and NDP): changing, listing and watching entries.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use fairlead_plan::Mac;
use futures::{Stream, StreamExt};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::{MulticastGroup, NeighbourMessageBuilder};

use super::routes::NextHop;
use super::{Error, Netlink, absent_is_fine, subscribe};

/// An entry of the neighbour table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The interface and IP address.
    pub hop: NextHop,
    /// The MAC address. `None` if resolution is pending or failed, or if the entry was removed.
    pub mac: Option<Mac>,
    /// Whether the kernel uses the entry without confirming it again.
    pub fresh: bool,
    /// Whether the entry is static, so that the kernel never probes it.
    pub is_fixed: bool,
    /// The time since a reply or a connection's traffic last confirmed the neighbour.
    pub heard_ago: Duration,
}

impl Netlink {
    /// Adds a permanent neighbour entry, replacing any existing one.
    pub async fn set_neighbour(&self, hop: NextHop, mac: Mac) -> Result<(), Error> {
        let message = entry(hop, NeighbourState::Permanent).link_layer_address(&mac);
        let done = self
            .handle
            .neighbour()
            .replace(message.build())
            .execute()
            .await;
        done.map_err(Error::of(format!("set neighbour {}", hop.address)))
    }

    /// Makes the kernel probe a resolved neighbour. The known MAC address stays in use meanwhile.
    pub async fn ask_neighbour(&self, hop: NextHop) -> Result<(), Error> {
        let message = entry(hop, NeighbourState::Probe).build();
        let done = self.handle.neighbour().replace(message).execute().await;
        done.map_err(Error::of(format!("ask neighbour {}", hop.address)))
    }

    /// Removes a neighbour entry, if there is one.
    pub async fn remove_neighbour(&self, hop: NextHop) -> Result<(), Error> {
        let neighbours = self.handle.neighbour();
        let done = neighbours
            .del_neigh(hop.interface, hop.address)
            .execute()
            .await;
        absent_is_fine(done, libc::ENOENT)
            .map_err(Error::of(format!("remove neighbour {}", hop.address)))
    }

    /// The neighbour tables of both families.
    pub async fn neighbours(&self) -> Result<Vec<Neighbour>, Error> {
        self.filtered_neighbours(None).await
    }

    /// The entries of some links. The kernel leaves out the others, of which each pod has one or two.
    pub(crate) async fn neighbours_on(
        &self,
        interfaces: BTreeSet<u32>,
    ) -> Result<Vec<Neighbour>, Error> {
        let mut all = Vec::new();
        for interface in interfaces {
            all.extend(self.filtered_neighbours(Some(interface)).await?);
        }
        Ok(all)
    }

    async fn filtered_neighbours(&self, interface: Option<u32>) -> Result<Vec<Neighbour>, Error> {
        let mut all = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut message = NeighbourMessage::default();
            message.header.family = family;
            message
                .attributes
                .extend(interface.map(NeighbourAttribute::IfIndex));
            let listed = self.list(&self.handle, RouteNetlinkMessage::GetNeighbour(message));
            let listed = listed.await.map_err(Error::of("list neighbours"))?;
            all.extend(listed.iter().filter_map(|message| match message {
                RouteNetlinkMessage::NewNeighbour(message) => neighbour(message),
                _ => None,
            }));
        }
        Ok(all)
    }
}

/// Follows changes of the neighbour tables. Ends only when the socket fails.
pub fn neighbour_changes() -> Result<impl Stream<Item = Neighbour> + Unpin, std::io::Error> {
    Ok(subscribe(&[MulticastGroup::Neigh])?.filter_map(|message| {
        let change = match message {
            NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewNeighbour(message)) => {
                neighbour(&message)
            }
            NetlinkPayload::InnerMessage(RouteNetlinkMessage::DelNeighbour(message)) => {
                neighbour(&message).map(|gone| Neighbour {
                    mac: None,
                    fresh: false,
                    ..gone
                })
            }
            _ => None,
        };
        std::future::ready(change)
    }))
}

fn entry(hop: NextHop, state: NeighbourState) -> NeighbourMessageBuilder {
    NeighbourMessageBuilder::new()
        .ifindex(hop.interface)
        .destination(hop.address)
        .state(state)
}

fn neighbour(message: &NeighbourMessage) -> Option<Neighbour> {
    /// The kernel counts these ages in hundredths of a second (`USER_HZ`).
    const TICK: Duration = Duration::from_millis(10);
    let mut address = None;
    let mut mac = None;
    let mut heard_ago = Duration::MAX;
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(v4)) => {
                address = Some(IpAddr::V4(*v4));
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(v6)) => {
                address = Some(IpAddr::V6(*v6));
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes[..].try_into().ok(),
            NeighbourAttribute::CacheInfo(ages) => heard_ago = TICK * ages.confirmed,
            // Statistics and the like.
            _ => {}
        }
    }
    let state = message.header.state;
    let fresh = matches!(
        state,
        NeighbourState::Reachable | NeighbourState::Permanent | NeighbourState::NoArp
    );
    let usable = fresh
        || matches!(
            state,
            NeighbourState::Stale | NeighbourState::Delay | NeighbourState::Probe
        );
    Some(Neighbour {
        hop: NextHop {
            interface: message.header.ifindex,
            address: address?,
        },
        mac: mac.filter(|_| usable),
        fresh,
        is_fixed: matches!(state, NeighbourState::Permanent | NeighbourState::NoArp),
        heard_ago,
    })
}
