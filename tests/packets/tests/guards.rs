//! Block lists, allow lists and rate limits, of services and of the node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use fairlead_dataplane_common::guard::NODE_SLOT;
use fairlead_dataplane_common::{CONFIG_NODE_GUARD, DropReason, SERVICE_GUARDED, protocol};
use fairlead_plan::tables::guards::Image;
use fairlead_plan::tables::sources::Sources;
use fairlead_types::floods::{Guard, Prefix};
use packet_tests::frame::{self, ACK, SYN};
use packet_tests::{CLIENT, CLIENT_V6, Client, NODE_1, Service, VIP, Verdict, World, dual};

const HOOKS: [&str; 2] = ["xdp_ingress", "tc_uplink_in"];
const REMOTE: u32 = 20;
const PORT: u16 = 90;

/// A world with a guarded service at [`PORT`], and that service's slot.
fn guarded() -> Option<(World, u32)> {
    let mut world = World::open()?;
    world.add_backend(REMOTE, 1);
    let slot = world.add(&Service {
        protocol: protocol::TCP,
        port: PORT,
        table: &[REMOTE],
        flags: SERVICE_GUARDED,
        ..Service::default()
    });
    Some((world, slot))
}

fn guard(block: &str, allow: &str, exempt: &str) -> Guard {
    let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    Guard {
        block_lists: names(block),
        allow_lists: names(allow),
        exempt_lists: names(exempt),
        ..Guard::default()
    }
}

/// Writes one guard. The list `clients` holds both clients, and `others` holds neither.
fn write(world: &mut World, slot: u32, guard: &Guard, cluster: &str) {
    let list = |text: &str| Sources::from_iter(Prefix::parse_lines(text).unwrap());
    let clients = list(&format!("{CLIENT}\n{CLIENT_V6}"));
    let others = list("198.18.2.0/24\n2001:db8:2::/48");
    let lists = BTreeMap::from([("clients", &clients), ("others", &others)]);
    let image = Image::new(&BTreeMap::from([(slot, guard)]), &lists, &list(cluster));
    world.tables.guards.write(&image).unwrap();
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.more_flags = if slot == NODE_SLOT {
        CONFIG_NODE_GUARD
    } else {
        0
    };
    world.tables.config.set(0, &config, 0).unwrap();
}

fn reason(world: &mut World, hook: &'static str, frame: &[u8]) -> Option<DropReason> {
    match world.run(hook, frame).verdict {
        Verdict::Drop(reason) => Some(reason),
        _ => None,
    }
}

#[test]
fn lists_of_the_service_or_the_node_decide_who_reaches_it() {
    let Some((mut world, slot)) = guarded() else {
        return;
    };
    let (blocked, unlisted) = (
        Some(DropReason::SourceBlocked),
        Some(DropReason::SourceNotListed),
    );
    for (guard, expected) in [
        (guard("others missing", "", ""), None),
        (guard("others clients", "", ""), blocked),
        (guard("clients", "clients", "others"), blocked),
        (guard("clients", "others", "clients"), None),
        (guard("others", "others clients", ""), None),
        (guard("", "others", ""), unlisted),
        (guard("", "missing", ""), unlisted),
    ] {
        for owner in [slot, NODE_SLOT] {
            write(&mut world, owner, &guard, "");
            for (hook, flags) in HOOKS
                .into_iter()
                .flat_map(|hook| [(hook, SYN), (hook, ACK)])
            {
                for client in Client::ALL {
                    let found = reason(&mut world, hook, &client.tcp(1_000, PORT, flags));
                    assert_eq!(found, expected, "{guard:?} of {owner}, {hook}, {client:?}");
                }
            }
        }
    }
    assert_eq!(world.service_drops(slot, DropReason::SourceBlocked), 32);
}

#[test]
fn guard_of_the_node_spares_replies_and_the_cluster() {
    let Some((mut world, _)) = guarded() else {
        return;
    };
    let frames = [
        frame::tcp((CLIENT, 40_000), (NODE_1, 22), SYN, &[]),
        frame::tcp((CLIENT, 6_444), (NODE_1, 40_000), SYN | ACK, &[]),
        frame::udp((CLIENT, 53), (NODE_1, 40_000), &[1]),
        frame::echo(8, CLIENT, NODE_1, 7),
    ];
    let (blocked, unlisted) = (
        Some(DropReason::SourceBlocked),
        Some(DropReason::SourceNotListed),
    );
    for (guard, cluster, expected) in [
        (
            guard("clients", "", ""),
            "",
            [blocked, None, blocked, blocked],
        ),
        (guard("", "others", ""), "", [unlisted, None, None, None]),
        (guard("clients", "others", ""), "198.18.0.0/16", [None; 4]),
    ] {
        write(&mut world, NODE_SLOT, &guard, cluster);
        for hook in HOOKS {
            let found = frames
                .each_ref()
                .map(|frame| reason(&mut world, hook, frame));
            assert_eq!(found, expected, "{guard:?}, {hook}");
        }
    }
}

#[test]
fn source_beyond_its_rate_loses_only_its_own_packets_of_that_kind() {
    let Some((mut world, slot)) = guarded() else {
        return;
    };
    let limits = Guard {
        connections_per_second: 2,
        packets_per_second: 5,
        ..Guard::default()
    };
    write(&mut world, slot, &limits, "");
    let neighbour = SocketAddr::from(([198, 18, 1, 77], 1_000));
    for hook in HOOKS {
        for (flags, burst, expected) in [
            (SYN, 2, DropReason::ConnectionRateExceeded),
            (ACK, 5, DropReason::PacketRateExceeded),
        ] {
            for client in Client::ALL {
                let frame = client.tcp(1_000, PORT, flags);
                let first_drop =
                    (0..10_000).find_map(|sent| Some((sent, reason(&mut world, hook, &frame)?)));
                let (sent, found) = first_drop.expect("the limit is reached");
                assert!(sent >= burst, "{hook}, {client:?}: {sent}");
                assert_eq!(found, expected);
            }
            let frame = dual::tcp(neighbour, (VIP, PORT).into(), flags, &[]);
            assert_eq!(reason(&mut world, hook, &frame), None, "{hook}");
        }
    }
}
