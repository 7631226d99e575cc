//! Probes between nodes. A request for this node is answered with its mark, a reply to its own request is recorded,
//! and everything else passes unchanged.

use fairlead_dataplane_common::{Counter, Probe, ProbeEntry, mac};
use packet_tests::frame::OWN_MAC;
use packet_tests::{NODE_2_MAC, Verdict, World};

const XDP: &str = "xdp_ingress";
const TC: &str = "tc_uplink_in";
const OWN: u32 = 1;
const OTHER: u32 = 2;
const STRANGER: u32 = 3;
const NONCE: u32 = 0x1234_5678;
/// None; VLAN 100; VLAN 100 in service VLAN 7.
const TAGS: [&[u8]; 3] = [
    &[],
    &[0x81, 0, 0, 100],
    &[0x88, 0xa8, 0, 7, 0x81, 0, 0, 100],
];

/// A request from [`OTHER`] to this node.
fn request() -> Probe {
    Probe::request(OTHER, OWN, NODE_2_MAC, NONCE)
}

/// A reply from [`OTHER`] to this node.
fn reply() -> Probe {
    Probe::request(OWN, OTHER, OWN_MAC, NONCE).reply()
}

/// The frame with tags, padded as cards pad it (IEEE 802.3 §4.2.3.3).
fn sent(frame: &[u8], tags: &[u8]) -> Vec<u8> {
    let mut sent = [&frame[..12], tags, &frame[12..]].concat();
    sent.resize(60, 0);
    sent
}

/// A node that has sent a probe to [`OTHER`].
fn world() -> Option<World> {
    let mut world = World::open()?;
    let entry = ProbeEntry {
        nonce: NONCE,
        has_reply: 0,
    };
    world.tables.probes.insert(&OTHER, &entry, 0).unwrap();
    Some(world)
}

fn has_reply(world: &World) -> bool {
    world.tables.probes.get(&OTHER, 0).unwrap().has_reply == 1
}

#[test]
fn request_is_answered_by_a_frame_with_this_nodes_mark() {
    let Some(mut world) = world() else { return };
    for tags in TAGS {
        let outcome = world.run(XDP, &sent(&request().frame(OWN_MAC), tags));
        assert_eq!(outcome.verdict, Verdict::Transmit, "{tags:x?}");
        let expected = request().reply().frame(NODE_2_MAC);
        assert_eq!(expected[6..12], mac::of_node(OWN));
        assert_eq!(outcome.frame, sent(&expected, tags), "{tags:x?}");
    }
    let whole = world.run(XDP, &request().frame(OWN_MAC));
    assert_eq!(whole.verdict, Verdict::Transmit, "that is not filled up");
    assert_eq!(world.counter(Counter::ProbeAnswered), 4);
    assert!(!has_reply(&world));
}

#[test]
fn reply_to_the_last_probe_is_recorded_and_consumed() {
    for tags in TAGS {
        let Some(mut world) = world() else { return };
        let frame = sent(&reply().frame(OWN_MAC), tags);
        let passed = world.run(XDP, &frame);
        assert_eq!((passed.verdict, passed.frame), (Verdict::Pass, frame));
        // The kernel takes the outer tag off before TC.
        let inner = tags.get(4..).unwrap_or_default();
        let outcome = world.run(TC, &sent(&reply().frame(OWN_MAC), inner));
        assert_eq!(outcome.verdict, Verdict::TakenIn, "{tags:x?}");
        assert!(has_reply(&world), "{tags:x?}");
        assert_eq!(world.counter(Counter::ProbeReplyReceived), 1);
    }
}

#[test]
fn what_is_no_probe_for_this_node_passes_as_it_is() {
    let Some(mut world) = world() else { return };
    let request = request();
    let reply = reply();
    let with_source = |frame: &[u8], source: [u8; 6]| {
        let mut frame = frame.to_vec();
        frame[6..12].copy_from_slice(&source);
        frame
    };
    let (asked, answered) = (request.frame(OWN_MAC), reply.frame(OWN_MAC));
    let group = [0x01, 0, 0x5e, 0, 0, 1];
    let magic_be = (Probe::MAGIC + 1).to_be();
    let cases = [
        (
            "a request for another node",
            Probe::request(OTHER, STRANGER, NODE_2_MAC, NONCE)
                .frame(OWN_MAC)
                .to_vec(),
        ),
        (
            "a request with a source of its port's",
            with_source(&asked, NODE_2_MAC),
        ),
        (
            "a request with another node's mark",
            with_source(&asked, mac::of_node(STRANGER)),
        ),
        (
            "a request whose answer would go to many",
            Probe::request(OTHER, OWN, group, NONCE)
                .frame(OWN_MAC)
                .to_vec(),
        ),
        (
            "of another version",
            Probe {
                magic_be,
                ..request
            }
            .frame(OWN_MAC)
            .to_vec(),
        ),
        (
            "of no kind",
            Probe {
                kind_be: 3_u16.to_be(),
                ..request
            }
            .frame(OWN_MAC)
            .to_vec(),
        ),
        ("cut short", asked[..Probe::FRAME_BYTES - 1].to_vec()),
        ("without anything", asked[..14].to_vec()),
        (
            "an answer to an earlier question",
            Probe {
                nonce: NONCE - 1,
                ..reply
            }
            .frame(OWN_MAC)
            .to_vec(),
        ),
        (
            "an answer of a node that was not asked",
            Probe::request(OWN, STRANGER, OWN_MAC, NONCE)
                .reply()
                .frame(OWN_MAC)
                .to_vec(),
        ),
        (
            "an answer to another node",
            Probe::request(STRANGER, OTHER, OWN_MAC, NONCE)
                .reply()
                .frame(OWN_MAC)
                .to_vec(),
        ),
        (
            "an answer with a source of its port's",
            with_source(&answered, NODE_2_MAC),
        ),
    ];
    for (description, frame) in cases {
        if description.starts_with("an answer") {
            let outcome = world.run(TC, &frame);
            assert_eq!(outcome.verdict, Verdict::Pass, "{description}");
        }
        for tags in TAGS {
            let tagged = [&frame[..12], tags, &frame[12..]].concat();
            let outcome = world.run(XDP, &tagged);
            assert_eq!(
                outcome.verdict,
                Verdict::Pass,
                "{description}, tags {tags:x?}"
            );
            assert_eq!(outcome.frame, tagged, "{description}, tags {tags:x?}");
        }
    }
    assert!(!has_reply(&world));
    assert_eq!(world.counter(Counter::ProbeAnswered), 0);
    assert_eq!(world.counter(Counter::ProbeReplyReceived), 0);
}
