//! The UPDATE messages that we send.

use std::net::IpAddr;

use ipnet::IpNet;
use netgauze_bgp_pkt::{
    BgpMessage,
    community::{
        Community, ExtendedCommunity, LargeCommunity, NonTransitiveTwoOctetExtendedCommunity,
    },
    nlri::{Ipv4Unicast, Ipv4UnicastAddress, Ipv6Unicast, Ipv6UnicastAddress},
    path_attribute::{
        As2PathSegment, As4Path, As4PathSegment, AsPath, AsPathSegmentType::AsSequence,
        Communities, ExtendedCommunities, LargeCommunities, LocalPreference, MpReach, MpUnreach,
        MultiExitDiscriminator, NextHop, Origin, PathAttribute, PathAttributeValue as Value,
    },
    update::BgpUpdateMessage,
};

use super::short_as;
use crate::route::Attributes;

/// These take at most 2,176 bytes of a message's 4,096, and the longest attributes 1,750.
pub(crate) const PREFIXES_MAX: usize = 128;

/// RFC 8326.
const GRACEFUL_SHUTDOWN: u32 = 0xffff_0000;
/// Link bandwidth is in bytes per second.
const BYTES_PER_MBIT: f32 = 125_000.0;

/// The facts of a session that its announcements depend on.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    pub(crate) local_as: u32,
    pub(crate) is_internal: bool,
    pub(crate) has_long_as: bool,
}

/// `prefixes` are of one family. Only IPv4 prefixes may have an IPv4 next hop.
pub(crate) fn announcement(
    sender: Sender,
    next_hop: IpAddr,
    prefixes: &[IpNet],
    route: &Attributes,
) -> BgpMessage {
    let (mut ipv4, ipv6) = split(prefixes);
    let mut values = Vec::new();
    // RFC 7606 §5.1: this attribute comes first. The others follow in the order of their codes.
    if let IpAddr::V6(address) = next_hop {
        // On an unnumbered link, routers expect the link-local address in both places.
        let next_hop_local = address.is_unicast_link_local().then_some(address);
        values.push(Value::MpReach(if ipv6.is_empty() {
            let nlri = std::mem::take(&mut ipv4).into();
            MpReach::Ipv4Unicast {
                next_hop,
                next_hop_local,
                nlri,
            }
        } else {
            MpReach::Ipv6Unicast {
                next_hop_global: address,
                next_hop_local,
                nlri: ipv6.into(),
            }
        }));
    }
    let (path, long_path) = paths(sender);
    values.extend([Value::Origin(Origin::IGP), Value::AsPath(path)]);
    if let IpAddr::V4(address) = next_hop {
        values.push(Value::NextHop(NextHop::new(address)));
    }
    values.extend(
        route
            .med
            .map(MultiExitDiscriminator::new)
            .map(Value::MultiExitDiscriminator),
    );
    if sender.is_internal {
        let preference = if route.graceful_shutdown {
            0
        } else {
            route.local_preference.unwrap_or(100)
        };
        values.push(Value::LocalPreference(LocalPreference::new(preference)));
    }
    let shutdown = route.graceful_shutdown.then_some(GRACEFUL_SHUTDOWN);
    let communities = Vec::from_iter(
        route
            .communities
            .iter()
            .copied()
            .chain(shutdown)
            .map(Community::new),
    );
    if !communities.is_empty() {
        values.push(Value::Communities(Communities::new(communities)));
    }
    if route.weight > 0 {
        let bandwidth = NonTransitiveTwoOctetExtendedCommunity::LinkBandwidth {
            global_admin: short_as(sender.local_as),
            local_admin: (route.weight as f32 * BYTES_PER_MBIT).to_bits(),
        };
        let extended = vec![ExtendedCommunity::NonTransitiveTwoOctet(bandwidth)];
        values.push(Value::ExtendedCommunities(ExtendedCommunities::new(
            extended,
        )));
    }
    values.extend(long_path.map(Value::As4Path));
    if !route.large_communities.is_empty() {
        let large = route.large_communities.iter();
        let large = Vec::from_iter(
            large.map(|&[global, first, second]| LargeCommunity::new(global, first, second)),
        );
        values.push(Value::LargeCommunities(LargeCommunities::new(large)));
    }
    update(Vec::new(), values, ipv4)
}

/// `prefixes` are of the given family. Without any, this is its End-of-RIB marker (RFC 4724 §2).
pub(crate) fn withdrawal(is_ipv6: bool, prefixes: &[IpNet]) -> BgpMessage {
    let (ipv4, ipv6) = split(prefixes);
    let unreachable =
        is_ipv6.then(|| Value::MpUnreach(MpUnreach::Ipv6Unicast { nlri: ipv6.into() }));
    update(ipv4, Vec::from_iter(unreachable), Vec::new())
}

/// AS_PATH, and AS4_PATH if the router cannot read our AS there (RFC 6793 §4.2.2).
fn paths(sender: Sender) -> (AsPath, Option<As4Path>) {
    let own = (!sender.is_internal).then_some(sender.local_as);
    let long = Vec::from_iter(own.map(|number| As4PathSegment::new(AsSequence, vec![number])));
    if sender.has_long_as {
        return (AsPath::as4_path_segments(long), None);
    }
    let short =
        Vec::from_iter(own.map(|number| As2PathSegment::new(AsSequence, vec![short_as(number)])));
    let is_cut = own.is_some_and(|number| u16::try_from(number).is_err());
    (
        AsPath::as2_path_segments(short),
        is_cut.then(|| As4Path::new(long)),
    )
}

fn update(
    withdrawn: Vec<Ipv4UnicastAddress>,
    values: Vec<Value>,
    reachable: Vec<Ipv4UnicastAddress>,
) -> BgpMessage {
    let attributes = Vec::from_iter(values.into_iter().map(|value| {
        let may_be_long = match &value {
            // Some routers recognise an End-of-RIB marker by its length.
            Value::MpUnreach(MpUnreach::Ipv6Unicast { nlri }) => !nlri.is_empty(),
            other => matches!(
                other,
                Value::MpReach(_) | Value::Communities(_) | Value::LargeCommunities(_)
            ),
        };
        let is_optional = value.can_be_optional().unwrap_or(true);
        let is_transitive = value.can_be_transitive().unwrap_or(true);
        PathAttribute::from(is_optional, is_transitive, false, may_be_long, value)
            .expect("the flags are the attribute's own")
    }));
    BgpMessage::Update(BgpUpdateMessage::new(withdrawn, attributes, reachable))
}

fn split(prefixes: &[IpNet]) -> (Vec<Ipv4UnicastAddress>, Vec<Ipv6UnicastAddress>) {
    const CHECKED: &str = "routes hold only unicast prefixes";
    let (mut ipv4, mut ipv6) = (Vec::new(), Vec::new());
    for prefix in prefixes {
        match *prefix {
            IpNet::V4(net) => ipv4.push(Ipv4UnicastAddress::new(
                None,
                Ipv4Unicast::from_net(net).expect(CHECKED),
            )),
            IpNet::V6(net) => ipv6.push(Ipv6UnicastAddress::new(
                None,
                Ipv6Unicast::from_net(net).expect(CHECKED),
            )),
        }
    }
    (ipv4, ipv6)
}
