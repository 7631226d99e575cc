//! A volume's port is open only to the node that has the other copy.

use std::net::{Ipv4Addr, Ipv6Addr};

use fairlead_dataplane_common::DropReason::{IpOptions, NotEncrypted, SourceNotAllowed};
use fairlead_dataplane_common::protocol::{DECRYPTED_MARK, DESTINATION_OPTIONS, FRAGMENT, TCP};
use fairlead_dataplane_common::{
    Address, CONFIG_ENCRYPTED_ONLY, CONFIG_ENCRYPTION, CONFIG_REPLICATION, DropReason,
    SourceRangeKey, mac,
};
use packet_tests::frame::{NETWORK, SYN, TRANSPORT, fix_ip, ipv4, tcp, udp, vxlan};
use packet_tests::{
    CLIENT, CLIENT_V6, NODE_1, NODE_1_V6, NODE_2, NODE_3, POD_1, POD_2, Verdict, World, frame_v6,
};

const IN: &str = "tc_uplink_in";
const FROM_POD: &str = "tc_from_pod";
const PEER_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xc0, 0, 0, 0, 0, 2);

/// Node 2 has the other copy at port 28000, node 3 at 28001, and [`PEER_V6`] at 28002.
fn world() -> Option<World> {
    let mut world = World::open()?;
    world.set_uplink(1500);
    let peers: [Address; 3] = [NODE_2.into(), NODE_3.into(), PEER_V6.into()];
    for (port, peer) in (28_000..).zip(peers) {
        for (id, address) in [(0, peer), (port, peer), (port, Address::UNSPECIFIED)] {
            world.allow_source(SourceRangeKey::REPLICATION | id, address, 128);
        }
    }
    Some(world)
}

fn set_flags(world: &mut World, flags: u32) {
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.more_flags = flags;
    config.other_address = NODE_1_V6.into();
    world.tables.config.set(0, &config, 0).unwrap();
}

fn syn(from: Ipv4Addr, port: u16) -> Vec<u8> {
    tcp((from, 40_000), (NODE_1, port), SYN, b"data")
}

fn from_overlay(packet: &[u8]) -> Vec<u8> {
    vxlan(NODE_3, NODE_1, 0, mac::of_node(1), packet)
}

/// Each frame passes on a node without copies. On a node with copies, it is dropped if it has a reason.
fn check(program: &'static str, cases: &[(&str, Vec<u8>, Option<DropReason>)]) {
    let Some(mut world) = world() else { return };
    for flags in [0, CONFIG_REPLICATION] {
        set_flags(&mut world, flags);
        for (case, frame, reason) in cases {
            let reason = reason.filter(|_| flags != 0);
            let expected = reason.map_or(Verdict::Pass, Verdict::Drop);
            assert_eq!(world.run(program, frame).verdict, expected, "{case}");
        }
    }
}

#[test]
fn only_the_other_copy_reaches_a_volumes_port() {
    let refused = Some(SourceNotAllowed);
    let datagram = udp((CLIENT, 40_000), (NODE_1, 28_000), b"data");
    let cases = [
        ("peer", syn(NODE_2, 28_000), None),
        ("stranger", syn(CLIENT, 28_000), refused),
        ("another volume's peer", syn(NODE_3, 28_000), refused),
        ("port without a volume", syn(CLIENT, 28_003), None),
        ("UDP", datagram, None),
        ("remote pod", from_overlay(&syn(POD_2, 28_000)), refused),
        ("forged peer", from_overlay(&syn(NODE_2, 28_000)), refused),
    ];
    check(IN, &cases);
}

#[test]
fn local_pod_reaches_no_volumes_port() {
    let cases = [
        ("volume", syn(POD_1, 28_000), Some(SourceNotAllowed)),
        ("port without a volume", syn(POD_1, 28_003), None),
    ];
    check(FROM_POD, &cases);
}

#[test]
fn ipv4_fragments_and_options_hide_no_port() {
    let first = |from| {
        let mut frame = syn(from, 28_000);
        frame[NETWORK + 6] = 0x20;
        fix_ip(&mut frame);
        frame
    };
    let padded = [&[1; 4][..], &syn(NODE_3, 28_000)[TRANSPORT..]].concat();
    let mut options = ipv4(NODE_3, NODE_1, TCP, &padded);
    options[NETWORK] += 1;
    let cases = [
        ("peer's fragment", first(NODE_2), None),
        ("fragment", first(NODE_3), Some(SourceNotAllowed)),
        ("options", options, Some(IpOptions)),
    ];
    check(IN, &cases);
}

#[test]
fn ipv6_extension_headers_hide_no_port() {
    let plain = |from| frame_v6::tcp((from, 40_000), (NODE_1_V6, 28_002), SYN, b"data");
    let behind = |first, headers: &[u8]| {
        let payload = [headers, &plain(CLIENT_V6)[frame_v6::TRANSPORT..]].concat();
        frame_v6::ipv6(CLIENT_V6, NODE_1_V6, first, &payload)
    };
    let options = [TCP, 0, 1, 4, 0, 0, 0, 0];
    let fragment = |next| [next, 0, 0, 1, 0, 0, 0, 7];
    let both = [fragment(DESTINATION_OPTIONS), options].concat();
    let (refused, hidden) = (Some(SourceNotAllowed), Some(IpOptions));
    let cases = [
        ("peer", plain(PEER_V6), None),
        ("stranger", plain(CLIENT_V6), refused),
        ("fragment", behind(FRAGMENT, &fragment(TCP)), refused),
        ("options", behind(DESTINATION_OPTIONS, &options), hidden),
        ("both", behind(FRAGMENT, &both), hidden),
    ];
    check(IN, &cases);
}

#[test]
fn with_encryption_only_the_peers_tunnel_reaches_the_port() {
    let Some(mut world) = world() else { return };
    let flags = CONFIG_REPLICATION | CONFIG_ENCRYPTION | CONFIG_ENCRYPTED_ONLY;
    set_flags(&mut world, flags);
    let (peer, refused) = (syn(NODE_2, 28_000), || Verdict::Drop(SourceNotAllowed));
    assert_eq!(world.run(IN, &peer).verdict, Verdict::Drop(NotEncrypted));
    assert_eq!(world.run(IN, &syn(CLIENT, 28_000)).verdict, refused());
    for (case, frame, expected) in [
        ("another node", syn(NODE_3, 28_000), refused()),
        ("forged peer", from_overlay(&peer), refused()),
        ("peer", peer, Verdict::Pass),
    ] {
        let decrypted = world.run_marked(DECRYPTED_MARK, IN, &frame);
        assert_eq!(decrypted.verdict, expected, "{case}");
    }
}
