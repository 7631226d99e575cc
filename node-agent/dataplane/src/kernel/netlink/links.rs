//! Network interfaces: listing, creating, deleting and watching them.

use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::{Duration, Instant};

use fairlead_plan::Mac;
use futures::{Stream, StreamExt};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkLayerType, LinkMessage,
};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth, MulticastGroup};

use super::{Error, Netlink, absent_is_fine, ask, is, subscribe};

/// The kernel notices a carrier within a second. After a longer wait, a lost packet is the smaller harm.
const CARRIER_WAIT_MAX: Duration = Duration::from_secs(2);

/// What precedes a packet's IP header on a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Framing {
    /// An Ethernet header.
    Ethernet,
    /// Nothing, as on the devices of WireGuard, Tailscale and OpenVPN.
    Bare,
    /// Anything else. The loopback, a dummy and a VRF count too, because they lead to no other machine.
    #[default]
    Other,
}

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// The index, unique in the namespace.
    pub index: u32,
    /// The name.
    pub name: String,
    /// The largest IP packet it carries, in bytes.
    pub mtu: u32,
    /// The Ethernet address; zero for a link that has none.
    pub mac: Mac,
    /// Whether it is administratively up, with or without a carrier.
    pub is_up: bool,
    /// Whether packets can arrive by it: it has a carrier, and is neither the loopback nor a dummy.
    pub can_receive: bool,
    /// The index of the link whose tagged frames it takes, if it is a VLAN's interface.
    pub vlan_of: Option<u32>,
    /// The index of the link that it lies on, such as a VLAN's or a macvlan's.
    pub parent: Option<u32>,
    /// Its packets' outermost header.
    pub framing: Framing,
    /// Whether it is one end of a veth pair.
    pub is_veth: bool,
    /// The id (nsid) that this namespace uses for the peer's network namespace.
    pub peer_namespace: Option<u32>,
    /// Whether it is a bond.
    pub is_bond: bool,
    /// The index of the bond or bridge that it is a port of.
    pub controller: Option<u32>,
}

impl Netlink {
    /// All links.
    pub async fn links(&self) -> Result<Vec<Link>, Error> {
        let listed = self.list(
            &self.handle,
            RouteNetlinkMessage::GetLink(LinkMessage::default()),
        );
        let listed = listed.await.map_err(Error::of("list links"))?.into_iter();
        let links = listed.filter_map(|message| match message {
            RouteNetlinkMessage::NewLink(message) => Some(link(message)),
            _ => None,
        });
        Ok(links.collect())
    }

    /// The link called `name`.
    pub async fn link(&self, name: &str) -> Result<Option<Link>, Error> {
        let found = self.find_link(LinkUnspec::new_with_name(name)).await;
        let found = found.map_err(Error::of(format!("look up link {name}")))?;
        Ok(found.map(link))
    }

    /// The link with this index. Listing all links would cost time for each pod.
    pub(crate) async fn link_at(&self, index: u32) -> Result<Option<Link>, Error> {
        let found = self.find_link(LinkUnspec::new_with_ifindex(index)).await;
        let found = found.map_err(Error::of(format!("look up link {index}")))?;
        Ok(found.map(link))
    }

    /// Unlike the library's own request, this one also finds a link by an alternative name.
    async fn find_link(
        &self,
        like: LinkMessageBuilder<LinkUnspec>,
    ) -> Result<Option<LinkMessage>, rtnetlink::Error> {
        match ask(&self.handle, RouteNetlinkMessage::GetLink(like.build()), 0).await {
            Err(error) if is(&error, libc::ENODEV) => Ok(None),
            replies => match replies?.pop() {
                Some(RouteNetlinkMessage::NewLink(message)) => Ok(Some(message)),
                _ => Ok(None),
            },
        }
    }

    /// Makes a veth pair: `host` here, and `peer` in the namespace behind `namespace`. Both down.
    pub async fn add_veth(
        &self,
        host: (&str, Mac),
        peer: (&str, Mac),
        namespace: BorrowedFd<'_>,
        mtu: u32,
    ) -> Result<(), Error> {
        let far = LinkMessageBuilder::<LinkUnspec>::new()
            .name(peer.0)
            .address(peer.1.to_vec())
            .mtu(mtu)
            .setns_by_fd(namespace.as_raw_fd())
            .build();
        let near = LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth)
            .name(host.0)
            .address(host.1.to_vec())
            .mtu(mtu)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(far)]))
            .build();
        let done = self.handle.link().add(near).execute().await;
        done.map_err(Error::of(format!("add veth {}", host.0)))
    }

    /// Makes a veth pair with both ends here, and down. Each end takes the index, name, MTU and address of a [`Link`].
    pub(crate) async fn add_local_veth(&self, [near, far]: [&Link; 2]) -> Result<(), Error> {
        let peer = LinkUnspec::new_with_ifindex(far.index)
            .name(far.name.as_str())
            .address(far.mac.to_vec())
            .mtu(far.mtu)
            .build();
        let pair = LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth)
            .ifindex(near.index)
            .name(near.name.as_str())
            .address(near.mac.to_vec())
            .mtu(near.mtu)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
            .build();
        let done = self.handle.link().add(pair).execute().await;
        done.map_err(Error::of(format!("add veth {}", near.name)))
    }

    /// Makes a WireGuard device, which is down and has no key. Returns false if the kernel lacks WireGuard.
    pub async fn add_wireguard(&self, name: &str) -> Result<bool, Error> {
        let link = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Wireguard);
        match self
            .handle
            .link()
            .add(link.name(name).build())
            .execute()
            .await
        {
            Ok(()) => Ok(true),
            Err(e) if is(&e, libc::EOPNOTSUPP) => Ok(false),
            Err(e) => Err(Error::of(format!("add WireGuard device {name}"))(e)),
        }
    }

    /// Brings a link up, with this MTU.
    pub async fn raise(&self, index: u32, mtu: Option<u32>) -> Result<(), Error> {
        let mut change = LinkUnspec::new_with_ifindex(index).up();
        if let Some(mtu) = mtu {
            change = change.mtu(mtu);
        }
        let done = self.handle.link().set(change.build()).execute().await;
        done.map_err(Error::of(format!("bring up link {index}")))
    }

    /// Changes a link's MTU, and leaves it up or down.
    pub async fn set_mtu(&self, index: u32, mtu: u32) -> Result<(), Error> {
        let change = LinkUnspec::new_with_ifindex(index).mtu(mtu);
        let done = self.handle.link().set(change.build()).execute().await;
        done.map_err(Error::of(format!("set the MTU of link {index}")))
    }

    /// Waits until the link `name` can send, unless it is down or gone. `namespace` is the id of its namespace,
    /// unless that is our own.
    ///
    /// If a link comes up before its carrier, it drops what it should send until a kernel worker has seen the carrier.
    pub async fn wait_until_running(
        &self,
        namespace: Option<u32>,
        name: &str,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + CARRIER_WAIT_MAX;
        while Instant::now() < deadline {
            let mut like = LinkUnspec::new_with_name(name);
            if let Some(id) = namespace {
                like = like.append_attribute(LinkAttribute::IfNetNsId(id.cast_signed()));
            }
            let flags = match self.find_link(like).await {
                Ok(message) => message.map_or(LinkFlags::empty(), |link| link.header.flags),
                Err(e) if is(&e, libc::EINVAL) => break,
                Err(e) => return Err(Error::of(format!("look up the pod's link {name}"))(e)),
            };
            if flags.contains(LinkFlags::Running) || !flags.contains(LinkFlags::Up) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Removes a link, if it is there.
    pub async fn delete_link(&self, index: u32) -> Result<(), Error> {
        let done = self.handle.link().del_ifindex(index).execute().await;
        absent_is_fine(done, libc::ENODEV).map_err(Error::of(format!("delete link {index}")))
    }
}

/// Yields an item whenever a link's address, MTU or state changes. The caller rereads the links to
/// find the change. Ends only when the socket fails.
pub fn link_changes() -> Result<impl Stream<Item = ()> + Unpin, std::io::Error> {
    Ok(subscribe(&[MulticastGroup::Link])?.map(drop))
}

fn link(message: LinkMessage) -> Link {
    let flags = message.header.flags;
    let (mut is_vlan, mut parent) = (false, None);
    let mut link = Link {
        index: message.header.index,
        name: String::new(),
        mtu: 0,
        mac: Mac::default(),
        is_up: flags.contains(LinkFlags::Up),
        can_receive: flags.contains(LinkFlags::LowerUp) && !flags.contains(LinkFlags::Loopback),
        vlan_of: None,
        parent: None,
        framing: match message.header.link_layer_type {
            LinkLayerType::Ether => Framing::Ethernet,
            LinkLayerType::None => Framing::Bare,
            _ => Framing::Other,
        },
        is_veth: false,
        peer_namespace: None,
        is_bond: false,
        controller: None,
    };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::Address(address) => {
                link.mac = address.try_into().unwrap_or_default();
            }
            LinkAttribute::LinkNetNsId(number) => link.peer_namespace = number.try_into().ok(),
            LinkAttribute::Controller(index) => link.controller = Some(index),
            LinkAttribute::Link(index) => parent = Some(index),
            LinkAttribute::LinkInfo(infos) => {
                let mut kinds = infos.iter().filter_map(|info| match info {
                    LinkInfo::Kind(kind) => Some(kind),
                    _ => None,
                });
                let kind = kinds.next();
                link.is_veth = kind == Some(&InfoKind::Veth);
                link.is_bond = kind == Some(&InfoKind::Bond);
                link.can_receive &= kind != Some(&InfoKind::Dummy);
                if matches!(kind, Some(InfoKind::Dummy | InfoKind::Vrf)) {
                    link.framing = Framing::Other;
                }
                is_vlan = kind == Some(&InfoKind::Vlan);
            }
            // The other attributes are not needed.
            _ => {}
        }
    }
    // A veth names its peer there.
    let is_below = |index: &u32| *index != link.index && !link.is_veth;
    link.parent = parent.filter(|index| is_below(index) && link.peer_namespace.is_none());
    link.vlan_of = link.parent.filter(|_| is_vlan);
    link
}
