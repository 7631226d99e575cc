//! The OPEN message and its capabilities.

use std::{collections::HashMap, net::Ipv4Addr, panic::catch_unwind};

use bytes::Bytes;
use netgauze_bgp_pkt::{
    BgpMessage,
    capabilities::{
        BgpCapability, ExtendedNextHopEncoding, ExtendedNextHopEncodingCapability,
        FourOctetAsCapability, GracefulRestartAddressFamily, GracefulRestartCapability,
        MultiProtocolExtensionsCapability,
    },
    notification::{BgpNotificationMessage, OpenMessageError},
    open::{BgpOpenMessage, BgpOpenMessageParameter},
    wire::deserializer::BgpParsingContext,
};
use netgauze_iana::address_family::{AddressFamily, AddressType};
use netgauze_parse_utils::{reader::SliceReader, traits::ParseFromWithOneInput};

use super::{Fault, short_as};
use crate::config::Terms;

const FAMILIES: [AddressType; 2] = [AddressType::Ipv4Unicast, AddressType::Ipv6Unicast];

/// A router's OPEN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Open {
    pub(crate) peer_as: u32,
    pub(crate) id: Ipv4Addr,
    pub(crate) hold_seconds: u16,
    pub(crate) takes_ipv4: bool,
    pub(crate) takes_ipv6: bool,
    /// RFC 6793.
    pub(crate) has_long_as: bool,
    /// RFC 8950.
    pub(crate) takes_ipv4_via_ipv6: bool,
    /// RFC 4724.
    pub(crate) helps_restart: bool,
    /// The whole message, from which a successor learns the same.
    pub(crate) frame: Bytes,
}

/// Our OPEN, for a session over the given family.
pub(crate) fn ours(terms: &Terms, is_ipv6: bool, is_restart: bool) -> BgpMessage {
    let mut capabilities = Vec::from(FAMILIES.map(|family| {
        BgpCapability::MultiProtocolExtensions(MultiProtocolExtensionsCapability::new(family))
    }));
    capabilities.push(BgpCapability::RouteRefresh);
    capabilities.push(BgpCapability::FourOctetAs(FourOctetAsCapability::new(
        terms.local_as,
    )));
    if is_ipv6 {
        let capability = ExtendedNextHopEncodingCapability::new(vec![ipv4_via_ipv6()]);
        capabilities.push(BgpCapability::ExtendedNextHopEncoding(capability));
    }
    if terms.restart_seconds > 0 {
        // Forwarding never depends on the speaker. Without RFC 8538's flag, a NOTIFICATION removes the routes at once.
        let families =
            Vec::from(FAMILIES.map(|family| GracefulRestartAddressFamily::new(true, family)));
        let capability =
            GracefulRestartCapability::new(is_restart, false, terms.restart_seconds, families);
        capabilities.push(BgpCapability::GracefulRestartCapability(capability));
    }
    BgpMessage::Open(BgpOpenMessage::new(
        short_as(terms.local_as),
        terms.hold_seconds,
        terms.id,
        vec![BgpOpenMessageParameter::new_capabilities(capabilities)],
    ))
}

/// `frame` is a whole message of the type OPEN.
pub(super) fn decode(frame: &[u8]) -> Result<Open, Fault> {
    // A panic in the codec must not end the other routers' sessions.
    let parsed = catch_unwind(|| {
        // RFC 5492 §3: capabilities that are not understood are ignored.
        let mut lenient = BgpParsingContext::new(
            true,
            HashMap::new(),
            HashMap::new(),
            false,
            false,
            false,
            false,
        );
        BgpMessage::parse(&mut SliceReader::new(frame), &mut lenient).map_err(|error| {
            Fault::new(
                format!("the router sent a malformed OPEN: {error}"),
                error.into(),
            )
        })
    });
    let Some(BgpMessage::Open(open)) = parsed.ok().transpose()? else {
        let error = OpenMessageError::Unspecific {
            value: Box::default(),
        };
        let reply = BgpNotificationMessage::OpenMessageError(error);
        return Err(Fault::new("the router sent a malformed OPEN", reply));
    };
    let capabilities = open.capabilities();
    let families = Vec::from_iter(
        capabilities
            .iter()
            .filter_map(|capability| match capability {
                BgpCapability::MultiProtocolExtensions(family) => Some(family.address_type()),
                _ => None,
            }),
    );
    let has = |is_it: fn(&BgpCapability) -> bool| capabilities.iter().copied().any(is_it);
    Ok(Open {
        peer_as: open.my_asn4(),
        id: open.bgp_id(),
        hold_seconds: open.hold_time(),
        // A router without RFC 4760 names no family.
        takes_ipv4: families.is_empty() || families.contains(&AddressType::Ipv4Unicast),
        takes_ipv6: families.contains(&AddressType::Ipv6Unicast),
        has_long_as: has(|one| matches!(one, BgpCapability::FourOctetAs(_))),
        takes_ipv4_via_ipv6: has(
            |one| matches!(one, BgpCapability::ExtendedNextHopEncoding(list) if list.encodings().contains(&ipv4_via_ipv6())),
        ),
        helps_restart: has(|one| matches!(one, BgpCapability::GracefulRestartCapability(_))),
        frame: Bytes::copy_from_slice(frame),
    })
}

impl Open {
    /// RFC 4271 §6.2, RFC 6286 §2.2 and RFC 7607.
    pub(crate) fn check(&self, terms: &Terms) -> Result<(), Fault> {
        let (theirs, value) = (self.peer_as, Box::<[u8]>::default());
        let (reason, error) = match terms.peer_as {
            Some(wanted) if theirs != wanted => (
                format!("the router is in AS {theirs}, but the peer's AS is set to {wanted}"),
                OpenMessageError::BadPeerAs { value },
            ),
            None if theirs == 0 || theirs == terms.local_as => (
                format!("the router is in AS {theirs}, which is not external: set the peer's AS"),
                OpenMessageError::BadPeerAs { value },
            ),
            Some(_) if terms.is_internal() && self.id == terms.id => (
                format!(
                    "the router has this node's router id {}: set another",
                    self.id
                ),
                OpenMessageError::BadBgpIdentifier { value },
            ),
            Some(_) | None => return Ok(()),
        };
        Err(Fault::new(
            reason,
            BgpNotificationMessage::OpenMessageError(error),
        ))
    }
}

fn ipv4_via_ipv6() -> ExtendedNextHopEncoding {
    ExtendedNextHopEncoding::new(AddressType::Ipv4Unicast, AddressFamily::IPv6)
}
