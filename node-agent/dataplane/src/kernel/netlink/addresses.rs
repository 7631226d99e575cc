//! IP addresses of interfaces: adding, removing, listing and watching them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::{Stream, StreamExt};
use ipnetwork::IpNetwork;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressProtocol, AddressScope,
};
use rtnetlink::{AddressMessageBuilder, MulticastGroup};

use super::{Error, Netlink, absent_is_fine, subscribe};

/// Marks the addresses of virtual routers, as `IFA_PROTO`. It is VRRP's number among IP's protocols.
const VIP_PROTOCOL: AddressProtocol = AddressProtocol::Other(112);

/// An address on a link.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkAddress {
    /// The link's index.
    pub link: u32,
    /// The address, with the length of its subnet.
    pub address: IpNetwork,
    /// Only IPv4 has labels. The default is the link's name.
    pub label: Option<String>,
    /// Whether [`Netlink::add_vip`] has added it.
    pub is_vip: bool,
}

impl Netlink {
    /// Adds an address to a link if it is missing. IPv6 addresses skip duplicate address detection,
    /// so they are usable at once.
    pub async fn add_address(&self, index: u32, address: IpNetwork) -> Result<(), Error> {
        let message = usable_at_once(index, address).build();
        let done = self.handle.address().replace(message).execute().await;
        done.map_err(Error::of(format!("add address {address} to link {index}")))
    }

    /// Adds a virtual router's address. An IPv6 one is usable at once, and is deprecated, so that the
    /// host's own connections do not come from an address that may move.
    pub async fn add_vip(&self, vip: &LinkAddress) -> Result<(), Error> {
        let LinkAddress { link, address, .. } = *vip;
        let mut message = usable_at_once(link, address).protocol(VIP_PROTOCOL);
        if let Some(label) = &vip.label {
            message = message.label(label);
        }
        if address.is_ipv6() {
            message = message.lifetimes(0, u32::MAX);
        }
        let done = self.handle.address().add(message.build()).execute().await;
        done.map_err(Error::of(format!("add address {address} to link {link}")))
    }

    /// Removes an address, if it is there.
    pub async fn remove_address(&self, one: &LinkAddress) -> Result<(), Error> {
        let LinkAddress { link, address, .. } = *one;
        let addresses = self.handle.address();
        let request = addresses.del_ip(link, address.ip(), address.prefix());
        let done = request.execute().await;
        let operation = format!("remove address {address} from link {link}");
        absent_is_fine(done, libc::EADDRNOTAVAIL).map_err(Error::of(operation))
    }

    /// All addresses of all links.
    pub async fn link_addresses(&self) -> Result<BTreeSet<LinkAddress>, Error> {
        let listed = self.address_messages().await?;
        Ok(listed.iter().filter_map(link_address).collect())
    }

    /// The host's addresses of global scope, on all links.
    pub async fn addresses(&self) -> Result<BTreeSet<IpAddr>, Error> {
        let listed = self.address_messages().await?;
        let global = (listed.iter()).filter(|it| it.header.scope == AddressScope::Universe);
        Ok(global.filter_map(own_address).collect())
    }

    /// The addresses that may be the host's own, each with its link's index. They have global scope, and are not
    /// secondary, temporary (RFC 8981), deprecated or a virtual router's.
    pub async fn primary_addresses(&self) -> Result<Vec<(u32, IpAddr)>, Error> {
        // For IPv6, `Secondary` means temporary.
        let lesser = AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated;
        let listed = self.address_messages().await?;
        let primary = listed.iter().filter(|it| {
            it.header.scope == AddressScope::Universe && !it.header.flags.intersects(lesser)
        });
        let own = primary.filter_map(link_address).filter(|it| !it.is_vip);
        Ok(own.map(|it| (it.link, it.address.ip())).collect())
    }

    async fn address_messages(&self) -> Result<Vec<AddressMessage>, Error> {
        let every = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        let listed = self.list(&self.handle, every).await;
        let listed = listed.map_err(Error::of("list addresses"))?;
        let messages = listed.into_iter().filter_map(|message| match message {
            RouteNetlinkMessage::NewAddress(message) => Some(message),
            _ => None,
        });
        Ok(messages.collect())
    }
}

/// Yields an item whenever the host's addresses change, like [`link_changes`](super::link_changes)
/// for links.
pub fn address_changes() -> Result<impl Stream<Item = ()> + Unpin, std::io::Error> {
    let groups = [MulticastGroup::Ipv4Ifaddr, MulticastGroup::Ipv6Ifaddr];
    Ok(subscribe(&groups)?.map(drop))
}

fn usable_at_once(link: u32, address: IpNetwork) -> AddressMessageBuilder<IpAddr> {
    let mut message = AddressMessageBuilder::<IpAddr>::new()
        .ifindex(link)
        .address(address.ip(), address.prefix());
    if address.is_ipv6() {
        message.get_mut().header.flags |= AddressHeaderFlags::NoDad;
    }
    message
}

fn link_address(message: &AddressMessage) -> Option<LinkAddress> {
    let attributes = &message.attributes;
    Some(LinkAddress {
        link: message.header.index,
        address: IpNetwork::new(own_address(message)?, message.header.prefix_len).ok()?,
        label: attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Label(label) => Some(label.clone()),
            _ => None,
        }),
        is_vip: attributes.contains(&AddressAttribute::Protocol(VIP_PROTOCOL)),
    })
}

/// The local address in a message. On a point-to-point link, the message also holds the peer's.
fn own_address(message: &AddressMessage) -> Option<IpAddr> {
    let mut found = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(own) => return Some(*own),
            AddressAttribute::Address(address) => found = Some(*address),
            // Labels, flags and the like.
            _ => {}
        }
    }
    found
}
