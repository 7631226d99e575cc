use crate::counted::counted;

counted! {
    /// A counted event other than a drop. Indexes `counters`.
    pub enum Counter;

    1 FlowTableFull "flows that were not noted because the table is full, and went by the plain pick",
    2 SecondChance "packets of connections unknown here that were passed to who had them before",
    3 Reset "segments that nobody takes any more, and whose senders were told so by a reset",
    4 NeighbourAnswered "ARP requests and neighbour solicitations for VIPs that were answered",
    5 EchoAnswered "echo requests to VIPs that were answered",
    6 TooBigAnswered "packets too big for the way to their backend whose senders were told so",
    7 Decapsulated "packets that arrived in IP in IP or GUE",
    8 MssClamped "SYN packets whose maximum segment size was lowered",
    9 NotesTooFast "flows that were not noted because their service, or all, had begun as many in that moment as may be",
    10 FlowShareFull "flows that were not noted because their service has its share of the table",
    11 ProbeAnswered "probes of other nodes that were answered",
    12 ProbeNoted "answers to this node's own probes",
    13 EventLost "flow events that nobody read in time",
    14 OutOfReach "frames whose headers the driver holds where XDP does not reach them, and that TC took",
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
}
