//! Backends in the node's own network. Their requests go to the host's stack, and their replies leave from it.

use std::net::SocketAddr;

use fairlead_dataplane_common::{BackendEntry, DropReason, protocol};
use packet_tests::dual::{self, Kind, assert_checksums, ends, quoted_ends};
use packet_tests::frame::{ACK, SYN};
use packet_tests::{CLIENT, CLIENT_V6, NODE_1, NODE_1_V6, VIP, VIP_V6, Verdict, World};

const IN: &str = "tc_uplink_in";
const OUT: &str = "tc_uplink_out";
const PORT: u16 = 90;

/// The ends of a flow.
#[derive(Clone, Copy)]
struct Ends {
    client: SocketAddr,
    vip: SocketAddr,
    host: SocketAddr,
}

/// A world with a TCP and a UDP service per family, whose backend in `vpc` has the node's address.
fn world(vpc: u32) -> Option<(World, [Ends; 2])> {
    let mut world = World::open()?;
    world.add_node_v6();
    let families = [
        Ends {
            client: (CLIENT, 1000).into(),
            vip: (VIP, PORT).into(),
            host: (NODE_1, 8080).into(),
        },
        Ends {
            client: (CLIENT_V6, 1000).into(),
            vip: (VIP_V6, PORT).into(),
            host: (NODE_1_V6, 8080).into(),
        },
    ];
    for (slot, Ends { vip, host, .. }) in (30..).zip(families) {
        world.add_backend(slot, 0);
        let backend = BackendEntry {
            address: host.ip().into(),
            vpc,
            ..world.backend(slot)
        };
        world.set_backend(slot, backend);
        for protocol in [protocol::TCP, protocol::UDP] {
            world.add_service_at(vip.ip(), protocol, PORT, &[slot]);
        }
    }
    Some((world, families))
}

/// The packet as `program` passes it.
#[track_caller]
fn passed(world: &mut World, program: &'static str, frame: &[u8]) -> Vec<u8> {
    let outcome = world.run(program, frame);
    assert_eq!(outcome.verdict, Verdict::Pass);
    assert_checksums(&outcome.frame);
    outcome.frame
}

/// A packet that begins a flow, and a reply to it.
type Exchange = [fn(SocketAddr, SocketAddr) -> Vec<u8>; 2];
const EXCHANGES: [Exchange; 2] = [
    [
        |from, to| dual::tcp(from, to, SYN, b""),
        |from, to| dual::tcp(from, to, SYN | ACK, b""),
    ],
    [|from, to| dual::udp(from, to, b"data"); 2],
];

#[test]
fn host_replies_from_the_address_that_was_asked() {
    let Some((mut world, families)) = world(0) else {
        return;
    };
    for Ends { client, vip, host } in families {
        for [request, reply] in EXCHANGES {
            for asked in [host, vip, host, vip] {
                let delivered = passed(&mut world, IN, &request(client, asked));
                assert_eq!(ends(&delivered), (client, host));
                let sent = passed(&mut world, OUT, &reply(host, client));
                assert_eq!(ends(&sent), (asked, client));
            }
        }
    }
}

/// A masqueraded pod has its node's address.
#[test]
fn client_with_the_hosts_own_address_appears_at_the_vip_and_gets_its_replies() {
    let Some((mut world, families)) = world(0) else {
        return;
    };
    world.set_uplink(1500);
    for Ends { vip, host, .. } in families {
        let client = SocketAddr::new(host.ip(), 1000);
        let seen = SocketAddr::new(vip.ip(), 1000);
        for [request, reply] in EXCHANGES {
            let delivered = passed(&mut world, IN, &request(client, vip));
            assert_eq!(ends(&delivered), (seen, host));
            let returned = world.run(OUT, &reply(host, seen));
            assert_eq!(returned.verdict, Verdict::Redirect);
            assert_eq!(ends(&returned.frame), (vip, client));
            assert_checksums(&returned.frame);
        }
    }
}

#[test]
fn errors_are_translated_in_both_directions() {
    let Some((mut world, families)) = world(0) else {
        return;
    };
    for Ends { client, vip, host } in families {
        let delivered = passed(&mut world, IN, &dual::udp(client, vip, b"data"));
        let closed = dual::error(Kind::Unreachable, host, client, &delivered);
        let sent = passed(&mut world, OUT, &closed);
        assert_eq!(ends(&sent).0.ip(), vip.ip());
        assert_eq!(quoted_ends(&sent), (client, vip));

        let too_big = dual::error(Kind::TooBig, client, vip, &dual::udp(vip, client, b"data"));
        let delivered = passed(&mut world, IN, &too_big);
        assert_eq!(ends(&delivered).1.ip(), host.ip());
        assert_eq!(quoted_ends(&delivered), (host, client));
    }
}

#[test]
fn tenants_backend_with_the_nodes_address_is_not_the_host() {
    let Some((mut world, families)) = world(7) else {
        return;
    };
    for Ends { client, vip, .. } in families {
        let outcome = world.run(IN, &dual::tcp(client, vip, SYN, b""));
        assert_eq!(outcome.verdict, Verdict::Drop(DropReason::NoEndpoint));
    }
}
