//! XDP answers SYNs with cookies, and the segment that returns one begins its connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use fairlead_dataplane_common::{
    Counter, DropReason, LUT_MOVING, SERVICE_COOKIES, SERVICE_SOURCE_RANGES, SERVICE_TRACK, mac,
    protocol,
};
use fairlead_plan::tables::guards::Image;
use fairlead_plan::tables::sources::Sources;
use fairlead_types::balancing::SynCookies;
use fairlead_types::floods::Guard;
use packet_tests::frame::{self, ACK, FIN, ROUTER_MAC, RST, SYN};
use packet_tests::{Client, Service, VIP, Verdict, World, dual, frame_v6};

const XDP: &str = "xdp_ingress";
const PORT: u16 = 90;
/// Backends on another node, and the IPv4 pod on this one.
const OLD: u32 = 20;
const NEW: u32 = 21;
const HERE: u32 = 1;

/// A service at [`PORT`] that uses cookies.
fn service(table: &[u32]) -> Service<'_> {
    Service {
        protocol: protocol::TCP,
        port: PORT,
        table,
        flags: SERVICE_COOKIES,
        ..Service::default()
    }
}

/// A world with `service` and its slot. With a `threshold` of 0, all SYNs get cookies.
fn world(service: &Service<'_>, threshold: u32) -> Option<(World, u32)> {
    let mut world = World::open()?;
    world.set_uplink(1_500);
    world.add_backend(OLD, 1);
    world.add_backend(NEW, 1);
    let slot = world.add(service);
    let guard = Guard {
        syn_cookies: Some(if threshold == 0 {
            SynCookies::Always
        } else {
            SynCookies::Auto
        }),
        syn_cookie_threshold: threshold,
        ..Guard::default()
    };
    let image = Image::new(
        &BTreeMap::from([(slot, &guard)]),
        &BTreeMap::new(),
        &Sources::default(),
    );
    world.tables.guards.write(&image).unwrap();
    Some((world, slot))
}

fn transport(client: Client) -> usize {
    match client {
        Client::V4 => frame::TRANSPORT,
        Client::V6 => frame_v6::TRANSPORT,
    }
}

/// Sends a SYN, and returns the ACK of its SYN-ACK, with `error` added to the cookie.
fn handshake(world: &mut World, client: Client, port: u16, error: u32) -> Vec<u8> {
    let reply = world.run(XDP, &client.tcp(port, PORT, SYN)).frame;
    let tcp = &reply[transport(client)..];
    let cookie = u32::from_be_bytes(tcp[4..8].try_into().unwrap());
    let mut ack = client.tcp(port, PORT, ACK);
    let numbers = [
        &tcp[8..12],
        &cookie.wrapping_add(1 + error).to_be_bytes()[..],
    ]
    .concat();
    ack[transport(client) + 4..][..8].copy_from_slice(&numbers);
    ack
}

#[test]
fn syn_ack_offers_the_options_that_the_client_has() {
    let Some((mut world, _)) = world(&service(&[NEW]), 0) else {
        return;
    };
    let both = [1, 3, 3, 7, 1, 1, 4, 2];
    // Each case: the SYN's options, the SYN-ACK's after its MSS, and the cookie's lowest six bits.
    let cases: [(&str, &[u8], [u8; 8], u8); 9] = [
        ("none", &[], [1; 8], 0),
        (
            "Linux",
            &[
                2, 4, 5, 180, 4, 2, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 1, 3, 3, 10,
            ],
            both,
            0x3f,
        ),
        (
            "Windows",
            &[2, 4, 5, 120, 1, 3, 3, 8, 1, 1, 4, 2],
            both,
            0x2b,
        ),
        (
            "an odd offset",
            &[1, 2, 4, 4, 196, 4, 2, 0],
            [1, 1, 1, 1, 1, 1, 4, 2],
            0x11,
        ),
        ("only an MSS", &[2, 4, 5, 180], [1; 8], 0x30),
        (
            "Windows' length in another order",
            &[2, 4, 5, 120, 1, 1, 4, 2, 1, 3, 3, 8],
            both,
            0x2b,
        ),
        (
            "Linux's length without SACK",
            &[
                2, 4, 5, 180, 1, 1, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 1, 3, 3, 10,
            ],
            [1, 3, 3, 7, 1, 1, 1, 1],
            0x3e,
        ),
        ("a length of 0", &[9, 0, 4, 2], [1; 8], 0),
        ("an option beyond the header", &[1, 1, 3, 3], [1; 8], 0),
    ];
    for (client, segment_size) in [(Client::V4, 1_410_u16), (Client::V6, 1_390)] {
        let (from, to) = dual::ends(&client.tcp(7, PORT, SYN));
        for (case, options, offered, bits) in cases {
            let outcome = world.run(XDP, &dual::tcp_with_options(from, to, SYN, options));
            let what = format!("{case}, {client:?}");
            assert_eq!(outcome.verdict, Verdict::Transmit, "{what}");
            assert_eq!(outcome.frame[..6], ROUTER_MAC, "{what}");
            assert_eq!(dual::ends(&outcome.frame), (to, from), "{what}");
            dual::assert_checksums(&outcome.frame);
            let tcp = &outcome.frame[transport(client)..];
            assert_eq!(tcp[7] & 0x3f, bits, "{what}");
            assert_eq!(tcp[8..14], [0, 0, 0, 2, 0x80, SYN | ACK], "{what}");
            assert_eq!(
                tcp[20..],
                [&[2, 4][..], &segment_size.to_be_bytes(), &offered].concat(),
                "{what}"
            );
        }
    }
    assert_eq!((world.counter(Counter::CookieSent), world.flows()), (18, 0));
}

#[test]
fn cookies_begin_above_the_threshold() {
    let Some((mut world, _)) = world(&service(&[NEW]), 2) else {
        return;
    };
    let syn = Client::V4.tcp(7, PORT, SYN);
    assert_eq!(world.run(XDP, &syn).named(), Some(world.backend(NEW).id));
    assert_eq!(world.counter(Counter::CookieSent), 0);
    for _ in 0..100 {
        world.run(XDP, &syn);
    }
    assert!(world.counter(Counter::CookieSent) > 0);
}

#[test]
fn some_syns_get_no_cookie() {
    let Some((mut world, slot)) = world(&service(&[NEW]), 0) else {
        return;
    };
    let (syn, vip) = (Client::V4.tcp(7, PORT, SYN), SocketAddr::from((VIP, PORT)));
    let mut passed_on = syn.clone();
    passed_on[6..12].copy_from_slice(&mac::of_node(2));
    assert_eq!(world.run(XDP, &passed_on).verdict, Verdict::Pass);
    let mut too_long = syn.clone();
    too_long[frame::TRANSPORT + 12] = 0xf0;
    for invalid in [
        too_long,
        Client::V4.tcp(7, PORT, SYN | FIN),
        Client::V6.tcp(7, PORT, SYN | RST),
        dual::tcp(([224, 0, 0, 1], 7).into(), vip, SYN, &[]),
    ] {
        assert_eq!(
            world.run(XDP, &invalid).verdict,
            Verdict::Drop(DropReason::InvalidSyn)
        );
    }
    world.change(
        slot,
        &Service {
            flags: SERVICE_COOKIES | SERVICE_SOURCE_RANGES,
            ..service(&[NEW])
        },
    );
    assert_eq!(
        world.run(XDP, &syn).verdict,
        Verdict::Drop(DropReason::SourceNotAllowed)
    );
    world.change(slot, &service(&[]));
    assert_eq!(world.run(XDP, &syn).frame[frame::TRANSPORT + 13], RST | ACK);
    assert_eq!(world.counter(Counter::CookieSent), 0);
}

#[test]
fn valid_cookie_at_a_moving_slot_goes_to_the_new_owner() {
    let Some((mut world, _)) = world(
        &Service {
            base: &[OLD],
            ..service(&[NEW | LUT_MOVING])
        },
        0,
    ) else {
        return;
    };
    for client in Client::ALL {
        for (port, error, owner) in [(7, 0, NEW), (8, 1 << 20, OLD)] {
            let ack = handshake(&mut world, client, port, error);
            let id = Some(world.backend(owner).id);
            for segment in [ack.clone(), ack, client.tcp(port, PORT, ACK)] {
                assert_eq!(
                    world.run(XDP, &segment).named(),
                    id,
                    "{client:?}, port {port}"
                );
            }
        }
    }
}

#[test]
fn valid_cookie_gets_no_second_chance() {
    let Some((mut world, _)) = world(
        &Service {
            base: &[OLD],
            ..service(&[HERE | LUT_MOVING])
        },
        0,
    ) else {
        return;
    };
    for (port, error, chances) in [(7, 0, 0), (8, 1 << 20, 1)] {
        let mut ack = handshake(&mut world, Client::V4, port, error);
        ack[6..12].copy_from_slice(&mac::of_node(2));
        assert_eq!(world.run("tc_uplink_in", &ack).verdict, Verdict::Redirect);
        assert_eq!(world.counter(Counter::SecondChance), chances);
    }
}

#[test]
fn connection_from_a_cookie_counts_once() {
    for more_flags in [0, SERVICE_TRACK] {
        let mut service = service(&[HERE]);
        service.flags |= more_flags;
        let Some((mut world, _)) = world(&service, 0) else {
            return;
        };
        let ack = handshake(&mut world, Client::V4, 7, 0);
        for _ in 0..2 {
            assert_eq!(world.run("xdp_ingress", &ack).verdict, Verdict::Pass);
            assert_eq!(world.run("tc_uplink_in", &ack).verdict, Verdict::Redirect);
        }
        assert_eq!(world.backend_stats(HERE).connections, 1, "{more_flags:#x}");
    }
}
