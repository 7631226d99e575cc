//! The services that both balancers have, the packets for them, and what must become of these.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use fairlead_dataplane_common::checksum;
use fairlead_dataplane_common::protocol::{IPIP, TCP, UDP};
use packet_tests::frame::{self, NETWORK, OWN_MAC, ROUTER_MAC, TRANSPORT};

use super::wrapper::{Order, Outcome};
use crate::cases::{Action, DATA, DATAGRAM, FLOWS};

/// The port of all services.
pub(super) const PORT: u16 = 80;
/// The source port of a case with one flow.
const CLIENT_PORT: u16 = 40_000;
/// Every service has all these real servers. They are behind a router.
pub(super) const SERVERS: u8 = 100;
/// The bytes that IP in IP adds.
const OUTER: usize = 20;

#[derive(Clone, Copy)]
pub(super) struct Service {
    pub(super) vip: Ipv4Addr,
    pub(super) protocol: u8,
    /// Whether Fairlead tracks every flow. Katran always does.
    pub(super) is_tracked: bool,
}

pub(super) const SERVICES: [Service; 3] = [
    Service::new(1, TCP, false),
    Service::new(2, UDP, false),
    Service::new(3, TCP, true),
];

impl Service {
    const fn new(number: u8, protocol: u8, is_tracked: bool) -> Self {
        Self {
            vip: Ipv4Addr::new(198, 18, 100, number),
            protocol,
            is_tracked,
        }
    }
}

/// The address of a real server, from 1 to [`SERVERS`].
pub(super) fn server(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, number)
}

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) service: Service,
    /// Each case has its own, so that it finds no entries of another.
    pub(super) client: Ipv4Addr,
    pub(super) order: Order,
    /// Whether every timed packet is a SYN that creates an entry.
    pub(super) begins: bool,
}

/// All cases. The last removes entries, which leaves Katran's free memory out of order.
pub(super) fn all() -> Vec<Case> {
    let [tcp, udp, tracked] = SERVICES;
    let cases = [
        ("tcp_one", tcp, Order::OneFlow, false),
        ("tcp_ordered", tcp, Order::AsBegun, false),
        ("tcp_shuffled", tcp, Order::Shuffled, false),
        ("udp_one", udp, Order::OneFlow, false),
        ("udp_ordered", udp, Order::AsBegun, false),
        ("udp_shuffled", udp, Order::Shuffled, false),
        ("tracked_one", tracked, Order::OneFlow, false),
        ("tracked_ordered", tracked, Order::AsBegun, false),
        ("tracked_shuffled", tracked, Order::Shuffled, false),
        ("syn", tracked, Order::AsBegun, true),
    ];
    let case = |((name, service, order, begins), number)| Case {
        name,
        service,
        client: Ipv4Addr::new(198, 19, 0, number),
        order,
        begins,
    };
    cases.into_iter().zip(1..).map(case).collect()
}

impl Case {
    pub(super) fn flows(&self) -> u32 {
        if self.order == Order::OneFlow {
            1
        } else {
            FLOWS
        }
    }

    pub(super) fn source_ports(&self) -> impl Iterator<Item = u16> + use<> {
        (0..self.flows()).map(|flow| CLIENT_PORT.wrapping_add(flow as u16))
    }

    /// A frame of the case. `flags` apply to TCP.
    pub(super) fn frame(&self, flags: u8) -> Vec<u8> {
        let (from, to) = ((self.client, CLIENT_PORT), (self.service.vip, PORT));
        match (self.service.protocol, flags) {
            (UDP, _) => frame::udp(from, to, &DATAGRAM),
            (_, frame::SYN) => frame::tcp(from, to, flags, &[]),
            _ => frame::tcp(from, to, flags, &DATA),
        }
    }
}

/// Fails unless all `packets` grew by an outer header, and the last is `sent` in IP in IP to a server.
pub(super) fn check(sent: &[u8], packets: u32, outcome: &Outcome) -> Result<()> {
    let (action, out) = (outcome.action, &outcome.frame);
    ensure!(
        action == Action::Tx as u32,
        "the program answered {action}, not XDP_TX"
    );
    let encapsulated = outcome.added / OUTER as u64 + 1;
    ensure!(
        encapsulated == u64::from(packets) && out.len() == sent.len() + OUTER,
        "not all of {packets} packets were encapsulated"
    );
    let (outer, inner) = out[NETWORK..].split_at(OUTER);
    let mut expected = sent[NETWORK..].to_vec();
    let port = TRANSPORT - NETWORK;
    expected[port..port + 2].copy_from_slice(&inner[port..port + 2]);
    let is_right = out[..NETWORK] == [&ROUTER_MAC[..], &OWN_MAC[..], &[8, 0][..]].concat()
        && (outer[0], outer[9]) == (0x45, IPIP)
        && usize::from(u16::from_be_bytes([outer[2], outer[3]])) == OUTER + inner.len()
        && checksum::sum(outer) == 0xffff
        && (1..=SERVERS).any(|number| outer[16..] == server(number).octets())
        && expected == inner;
    ensure!(is_right, "{sent:02x?} became {out:02x?}");
    Ok(())
}
