use crate::counted::counted;

counted! {
    /// The reason why a packet was dropped. Indexes `drops`.
    pub enum DropReason;

    1 Malformed "a header is cut short or contradicts itself",
    2 IpOptions "IP options or extension headers on a packet that has to be rewritten, or that may be for a volume's port",
    // 3 was Fragment, before fragments were followed.
    4 NoBackend "the service has no backend",
    5 UnknownPort "the VIP has no service at this port",
    6 UnsupportedProtocol "a protocol that is neither balanced nor masqueraded",
    7 UnknownVni "encapsulated for a network this node does not have",
    8 UnknownPeer "encapsulated by a host that is no node of the cluster, and not named as a tunnel's source",
    9 UnknownBackend "encapsulated for a backend this node does not have",
    10 NoEndpoint "no pod of this node has the destination address",
    11 NoRoute "a cluster address that no node holds, or a route that leads nowhere",
    12 Spoofed "the source is not the address of the pod that sent it",
    13 SnatExhausted "no port is left to masquerade a connection to this destination",
    14 EncapsulationFailed "the kernel refused to add or remove the outer headers",
    15 RewriteFailed "the kernel refused to change a header",
    16 UnsupportedFamily "sent by a pod, in a protocol it has no address of",
    17 FamilyMismatch "for a backend that has no address of the packet's family",
    18 NoLocalBackend "passed on by another node for a backend that is not on this one",
    19 TooBig "larger than the path MTU to its backend, and of a kind that gets no ICMP error",
    20 ForeignError "an ICMP error that quotes no packet of a service's",
    21 SourceNotAllowed "the client's address is in none of the service's source ranges, or the port is a volume's and the sender is not its other copy",
    22 FragmentUnknown "a later fragment of a packet whose first was not seen",
    23 NatExhausted "no port or entry is left to translate a connection to this backend",
    24 ForeignTunnel "in IP in IP or GUE, and for no VIP of this node's",
    // 25 was NotPassedOn: the stack now takes packets whose neighbour is unresolved.
    26 HopLimit "its hop limit ended here",
    27 NotTranslated "a reset or an answer in a connection that is not translated here",
    28 PolicyIngress "no policy lets the sender reach it",
    29 PolicyEgress "no policy lets the sender send there",
    30 PolicyUnknown "to or from a pod whose policies are not known yet",
    31 Congested "marked as congested (ECN) in a tunnel, but the inner packet is not ECN-capable",
    32 SourceBlocked "the source is in a block list of the service or of the node",
    33 SourceNotListed "the source is in none of the allow lists of the service or of the node",
    34 ConnectionRateExceeded "the source opens more connections per second than its rate limit allows",
    35 PacketRateExceeded "the source sends more packets per second than its rate limit allows",
    36 InvalidSyn "a SYN that would get a cookie has FIN or RST too, a wrong header length, or a multicast source",
    39 SctpNeedsPort "SCTP that would need another port, as for masquerading or nat",
    40 ServersFull "every server of the service has reached its limit of connections",
    44 HoldFull "the service sleeps, and it or the node holds as many packets as it may",
    45 HoldTooLarge "the service sleeps, and the packet is too large to be held",
    46 HoldExpired "the service has not woken in time",
    54 NoKey "for another node while encryption is on, and that node or this one has no key",
    55 NotEncrypted "from another node in plain, while encryption is in force",
}

impl DropReason {
    /// The reason with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|reason| *reason as u32 == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maps;

    #[test]
    fn numbers_are_unique_and_fit_the_counters() {
        assert!(DropReason::ALL.is_sorted_by(|one, next| (*one as u32) < *next as u32));
        for reason in DropReason::ALL {
            assert!((*reason as u32) < maps::DROP_REASONS_MAX);
            assert_eq!(DropReason::from_number(*reason as u32), Some(*reason));
        }
        for retired in [0, 3, 25] {
            assert_eq!(DropReason::from_number(retired), None);
        }
    }
}
