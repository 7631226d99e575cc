use crate::counted::counted;

counted! {
    /// A counted event other than a drop. Indexes `counters`.
    pub enum Counter;

    1 FlowTableFull "flows not tracked because the flow table was full; the service's table picked their backend",
    2 SecondChance "packets of unknown connections that were forwarded to a previous backend",
    3 Reset "TCP segments that no backend takes any more, answered with a reset",
    4 NeighbourAnswered "ARP requests and neighbour solicitations for VIPs that were answered",
    5 EchoAnswered "echo requests to VIPs that were answered",
    6 TooBigAnswered "packets larger than the path MTU to their backend, answered with an ICMP error",
    7 Decapsulated "packets that arrived in IP in IP or GUE",
    8 MssClamped "SYN packets whose maximum segment size was lowered",
    9 FlowRateExceeded as NotesTooFast "flows not tracked because their service or the node exceeded the rate of new flow entries",
    10 FlowShareFull "flows not tracked because their service has used its share of the flow table",
    11 ProbeAnswered "probes of other nodes that were answered",
    12 ProbeReplyReceived as ProbeNoted "replies to this node's own probes",
    13 EventLost "flow events that nobody read in time",
    14 OutOfReach "frames handled by TC because the driver keeps their headers out of XDP's reach",
    15 CookieSent "SYNs that were answered with a cookie",
    16 CookieAccepted "connections that a pod on this node opened from a cookie",
    17 CookieRefused "valid cookies that a pod's listener could not take: it uses MPTCP, or SACK or window scaling is off",
    18 Held "packets that were held for a sleeping service",
    19 HeldAlready "retransmitted segments whose first copy was held already",
    20 HeldDelivered "held packets that were handed back to the programs",
    21 QuicRouted "QUIC packets that went to the backend that their connection id names",
    22 QuicUnknownServer "QUIC packets with a server id that no backend has; the scheduler picked their backend",
    23 QuicUnroutable "datagrams for a QUIC service with no connection id of its format; the scheduler picked their backend",
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maps;

    #[test]
    fn numbers_are_unique_and_fit_the_counters() {
        for (index, counter) in Counter::ALL.iter().enumerate() {
            assert_eq!(*counter as usize, index + 1, "{}", counter.name());
            assert!((*counter as u32) < maps::COUNTERS_MAX);
        }
    }

    #[test]
    fn printed_name_may_differ_from_the_variant() {
        assert_eq!(Counter::FlowRateExceeded.name(), "NotesTooFast");
        assert_eq!(Counter::ProbeReplyReceived.name(), "ProbeNoted");
        assert_eq!(Counter::Reset.name(), "Reset");
    }
}
