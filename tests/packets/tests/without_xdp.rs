//! Uplinks without XDP, and frames whose headers XDP does not reach: TC does the same work.

use fairlead_dataplane_common::{Counter, Probe, ProbeEntry, mac, protocol};
use packet_tests::frame::{self, ACK, NETWORK, OVERHEAD, OWN_MAC, SYN, arp, assert_checksums, tcp};
use packet_tests::{
    CLIENT, CLIENT_V6, Client, NODE_2_MAC, Outcome, VIP, VIP_V6, Verdict, World, frame_v6,
};

const XDP: &str = "xdp_ingress";
const TC: &str = "tc_uplink_in";
const ASKER_MAC: [u8; 6] = [0x02, 0, 0, 0, 2, 0x10];
const REQUEST: u8 = 1;

/// A node that announces both VIPs, and forwards port 91 to node 2 by dr.
fn world() -> Option<World> {
    let mut world = World::open()?;
    world.set_uplink(1500);
    world.announce(VIP.into());
    world.announce(VIP_V6.into());
    world.set_adjacent(1, true);
    for slot in [
        world.add_service(protocol::TCP, 91, &[2]),
        world.add_service_at(VIP_V6.into(), protocol::TCP, 91, &[12]),
    ] {
        world.allow_dr(slot, &[]);
    }
    Some(world)
}

/// A neighbour solicitation for the IPv6 VIP.
fn solicitation() -> Vec<u8> {
    let source_option = [&[1, 1][..], &ASKER_MAC].concat();
    let body = [&[0; 4][..], &VIP_V6.octets(), &source_option].concat();
    let group = "ff02::1:ff00:1".parse().unwrap();
    let mut frame = frame_v6::icmp(135, 0, CLIENT_V6, group, &body);
    frame[6..12].copy_from_slice(&ASKER_MAC);
    frame[NETWORK + 7] = 255;
    frame
}

#[test]
fn tc_answers_and_passes_on_what_xdp_would() {
    let requests = [
        ("ARP for a VIP", arp(REQUEST, ASKER_MAC, CLIENT, VIP)),
        ("a neighbour solicitation for a VIP", solicitation()),
        ("an echo request for a VIP", frame::echo(8, CLIENT, VIP, 7)),
        (
            "the same in IPv6",
            frame_v6::echo(frame_v6::ECHO_REQUEST, CLIENT_V6, VIP_V6, 7),
        ),
        (
            "another node's probe",
            Probe::request(2, 1, NODE_2_MAC, 9).frame(OWN_MAC).to_vec(),
        ),
        (
            "a packet for a node that takes frames as they are",
            Client::V4.tcp(40_000, 91, ACK),
        ),
        ("the same in IPv6", Client::V6.tcp(40_000, 91, ACK)),
        (
            "a segment for a service without backends",
            Client::V4.tcp(40_000, 84, SYN),
        ),
    ];
    let Some(mut by_xdp) = world() else { return };
    let Some(mut by_tc) = world() else { return };
    for (description, request) in requests {
        let expected = by_xdp.run(XDP, &request);
        assert_eq!(expected.verdict, Verdict::Transmit, "{description}");
        let outcome = by_tc.run(TC, &request);
        assert_eq!(outcome.verdict, Verdict::Redirect, "{description}");
        assert_eq!(outcome.frame, expected.frame, "{description}");
        for counter in Counter::ALL {
            let counted = (by_xdp.counter(*counter), by_tc.counter(*counter));
            assert_eq!(counted.0, counted.1, "{description}: {}", counter.name());
        }
    }
}

#[test]
fn tc_takes_in_the_reply_to_this_nodes_probe() {
    let Some(mut world) = world() else { return };
    let entry = ProbeEntry {
        nonce: 9,
        has_reply: 0,
    };
    world.tables.probes.insert(&2, &entry, 0).unwrap();
    let reply = Probe::request(1, 2, OWN_MAC, 9).reply().frame(OWN_MAC);
    assert_eq!(world.run(TC, &reply).verdict, Verdict::TakenIn);
    assert_eq!(world.tables.probes.get(&2, 0).unwrap().has_reply, 1);
}

#[test]
fn frame_that_was_passed_on_leaves_as_it_is() {
    let Some(mut world) = world() else { return };
    let passed_on = world.run(TC, &Client::V4.tcp(40_000, 91, ACK)).frame;
    assert_eq!(passed_on[6..12], mac::of_node(1));
    let outcome = world.run("tc_uplink_out", &passed_on);
    assert_eq!((outcome.verdict, outcome.frame), (Verdict::Pass, passed_on));
}

#[test]
fn merged_packet_goes_by_the_length_of_its_segments() {
    let Some(mut world) = world() else { return };
    // Two segments to a backend that is reached in VXLAN.
    let merged = tcp((CLIENT, 40_000), (VIP, 82), ACK, &[7; 2 * 1460]);
    let Outcome { verdict, frame } = world.run_merged(1460, TC, &merged);
    assert_eq!(verdict, Verdict::Redirect);
    assert_checksums(&frame);
    let [high, low] = [frame[NETWORK + 26], frame[NETWORK + 27]];
    let fits = 1500 - OVERHEAD as u16;
    assert_eq!(
        u16::from_be_bytes([high, low]),
        fits,
        "the sender is told what would"
    );
    assert_eq!(world.counter(Counter::TooBigAnswered), 1);

    // A merged packet of any length is forwarded if each of its segments fits.
    let outcome = world.run_merged(
        1460,
        TC,
        &tcp((CLIENT, 40_000), (VIP, 91), ACK, &[7; 2 * 1460]),
    );
    assert_eq!(outcome.verdict, Verdict::Redirect);
    assert_eq!(outcome.frame[..6], NODE_2_MAC);
    assert_eq!(world.counter(Counter::TooBigAnswered), 1);
}

#[test]
fn frame_whose_headers_are_out_of_xdps_reach_is_left_to_tc() {
    let frames = [
        Client::V4.tcp(40_000, 91, ACK),
        Client::V6.tcp(40_000, 91, ACK),
        arp(REQUEST, ASKER_MAC, CLIENT, VIP),
    ];
    let Some(mut world) = world() else { return };
    for frame in frames {
        for reached in [14, 20, 40] {
            let outcome = world.run_scattered(reached, XDP, &frame);
            assert_eq!(
                outcome.verdict,
                Verdict::Pass,
                "{reached} bytes are reached"
            );
            assert_eq!(outcome.frame, frame);
            assert_eq!(world.run(TC, &frame).verdict, Verdict::Redirect);
        }
    }
}
