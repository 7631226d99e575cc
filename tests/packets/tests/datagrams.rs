//! Datagram flows need no entry at a stable slot, and still keep their backend when it moves.

use fairlead_dataplane_common::recent::{Mark, RecentCount};
use fairlead_dataplane_common::{
    BACKEND_DRAINING, BACKEND_EMPTY, BACKEND_SILENT, Counter, FlowCount, LUT_MOVING, LUT_SETTLING,
    SERVICE_DATAGRAMS, SERVICE_DR, SERVICE_SOURCE_HASH, protocol,
};
use packet_tests::{CAPACITIES, Client, Service, Verdict, World};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
/// Backends of node 2.
const OLD: u32 = 20;
const NEW: u32 = 21;
/// The pod of this node.
const HERE: u32 = 1;
const PORT: u16 = 90;

fn service(table: &[u32]) -> Service<'_> {
    Service {
        protocol: protocol::UDP,
        port: PORT,
        table,
        base: &[OLD],
        flags: SERVICE_DATAGRAMS | SERVICE_DR,
        ..Service::default()
    }
}

/// A world with a service whose one stable slot is [`OLD`]'s.
fn world() -> Option<(World, u32)> {
    let mut world = World::open()?;
    world.set_adjacent(1, true);
    world.add_backend(OLD, 1);
    world.add_backend(NEW, 1);
    let slot = world.add(&service(&[OLD]));
    Some((world, slot))
}

/// The slot of the backend that a datagram from `port` names.
fn send(world: &mut World, port: u16) -> Option<u32> {
    let outcome = world.run(XDP, &Client::V4.udp(port, PORT));
    outcome.named().map(|id| id - 100)
}

/// Makes the marks of the flow from `port` one period older.
fn age(world: &mut World, port: u16) {
    let key = packet_tests::key_of(&Client::V4.flow(protocol::UDP, port, PORT));
    let recent = &mut world.tables.recent;
    let indices = [0, 1].map(|half| Mark::of(key, half, CAPACITIES.flows).index);
    let [even, odd] = indices.map(|index| recent.get(&index, 0).unwrap());
    for (index, word) in indices.into_iter().zip([odd, even]) {
        recent.set(index, &word.wrapping_sub(1 << 56), 0).unwrap();
    }
}

#[test]
fn stable_slot_counts_flows_and_keeps_no_entry() {
    let Some((mut world, _)) = world() else {
        return;
    };
    for (hook, port) in [(XDP, 1), (IN, 2)] {
        for client in Client::ALL {
            for _ in 0..3 {
                let outcome = world.run(hook, &client.udp(port, PORT));
                assert_eq!(outcome.named(), Some(100 + OLD), "never by dr");
            }
        }
    }
    assert_eq!(world.flows(), 0);
    let counted = world.backend_stats(OLD);
    assert_eq!((counted.connections, counted.packets), (4, 12));
}

#[test]
fn moving_slot_keeps_old_flows_and_gives_new_ones_to_its_owner() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    let cases = [(XDP, 0, 0), (IN, 0, 10), (XDP, SERVICE_SOURCE_HASH, 20)];
    for (hook, hashing, first) in cases {
        let mut check = |table: u32, flows: &[(u16, u32)]| {
            let table = [table];
            let mut service = service(&table);
            service.flags |= hashing;
            world.change(slot, &service);
            for (port, backend) in flows {
                for client in Client::ALL {
                    let outcome = world.run(hook, &client.udp(first + port, PORT));
                    let what = format!("{hook}, {client:?}, port {port}, {table:x?}");
                    assert_eq!(outcome.named(), Some(100 + backend), "{what}");
                }
            }
        };
        check(OLD, &[(1, OLD)]);
        check(NEW | LUT_MOVING, &[(1, OLD), (2, NEW), (1, OLD), (2, NEW)]);
        check(NEW | LUT_SETTLING, &[(1, OLD), (2, NEW), (3, NEW)]);
    }
    // Each case has both families. The third flow of each has no entry.
    assert_eq!(world.flows(), 3 * 2 * 2);
    assert_eq!(world.backend_stats(OLD).connections, 3 * 2);
    assert_eq!(world.backend_stats(NEW).connections, 3 * 2 * 2);
}

#[test]
fn old_flow_stays_with_its_backend_until_that_is_gone() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    for port in 1..=3 {
        send(&mut world, port);
    }
    world.change(slot, &service(&[NEW | LUT_MOVING]));
    world.set_state(OLD, BACKEND_DRAINING);
    assert_eq!(send(&mut world, 1), Some(OLD));
    world.set_backend_flags(OLD, BACKEND_SILENT);
    assert_eq!([1, 2].map(|port| send(&mut world, port)), [Some(OLD); 2]);
    world.set_state(OLD, BACKEND_EMPTY);
    assert_eq!([1, 2, 3].map(|port| send(&mut world, port)), [Some(NEW); 3]);
}

#[test]
fn new_flow_gets_no_backend_while_all_drain() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    send(&mut world, 1);
    world.change(slot, &service(&[LUT_MOVING]));
    let picks = [1, 2, 2].map(|port| send(&mut world, port));
    assert_eq!(picks, [Some(OLD), None, None]);
}

#[test]
fn flow_that_sends_in_every_period_is_old_and_an_idle_one_is_new() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    let (busy, idle) = (1, 2);
    send(&mut world, idle);
    for _ in 0..3 {
        send(&mut world, busy);
        age(&mut world, busy);
        age(&mut world, idle);
    }
    send(&mut world, busy);
    assert_eq!(world.backend_stats(OLD).connections, 2);
    world.change(slot, &service(&[NEW | LUT_MOVING]));
    let picks = [busy, idle].map(|port| send(&mut world, port));
    assert_eq!(picks, [Some(OLD), Some(NEW)]);
}

#[test]
fn flows_without_capacity_for_an_entry_keep_their_backends() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    send(&mut world, 1);
    world.change(slot, &service(&[NEW | LUT_MOVING]));
    world.limit_tracking(0, 75);
    let full = FlowCount {
        flows: CAPACITIES.flows,
        ..FlowCount::default()
    };
    world
        .tables
        .flow_counts
        .set(FlowCount::OF_ALL, full)
        .unwrap();
    let picks = [1, 2, 1, 2].map(|port| send(&mut world, port));
    assert_eq!(picks, [OLD, NEW, OLD, NEW].map(Some));
    assert_eq!(world.flows(), 0);
}

#[test]
fn flood_takes_only_its_share_of_the_filter() {
    let Some((mut world, flooded)) = world() else {
        return;
    };
    let other = |table| Service {
        port: PORT + 1,
        ..service(table)
    };
    let slot = world.add(&other(&[OLD]));
    world.limit_tracking(0, 50);
    let counts = |world: &World| world.tables.recent_counts.get(&FlowCount::OF_ALL, 0);
    // A new period resets the counts, so the flood is repeated if one began meanwhile.
    let refused = (0..2).find_map(|round| {
        send(&mut world, 1 + round);
        let period = counts(&world).unwrap().period;
        let none = RecentCount {
            period,
            ..RecentCount::default()
        };
        let new = CAPACITIES.flows - 40;
        let before = world.counter(Counter::FlowShareFull);
        let written = &mut world.tables.recent_counts;
        written
            .set(FlowCount::OF_ALL, &RecentCount { new, ..none }, 0)
            .unwrap();
        written
            .set(FlowCount::of_service(flooded), &none, 0)
            .unwrap();
        for port in 0..100 {
            assert_eq!(send(&mut world, 1_000 * (1 + round) + port), Some(OLD));
        }
        age(&mut world, 1 + round);
        send(&mut world, 1 + round);
        world.run(XDP, &Client::V4.udp(1, PORT + 1));
        let refused = world.counter(Counter::FlowShareFull) - before;
        (counts(&world).unwrap().period == period).then_some(refused)
    });
    assert_eq!(
        refused,
        Some(80),
        "neither the old flow nor the other service's"
    );
    world.change(slot, &other(&[NEW | LUT_MOVING]));
    let outcome = world.run(XDP, &Client::V4.udp(1, PORT + 1));
    assert_eq!(outcome.named(), Some(100 + OLD));
}

#[test]
fn flow_to_a_local_pod_counts_once_although_two_programs_pick() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    let base = &[HERE];
    for table in [HERE, HERE, NEW | LUT_MOVING, NEW | LUT_MOVING] {
        world.change(
            slot,
            &Service {
                base,
                ..service(&[table])
            },
        );
        let datagram = Client::V4.udp(1, PORT);
        assert_eq!(world.run(XDP, &datagram).verdict, Verdict::Pass);
        assert_eq!(world.run(IN, &datagram).verdict, Verdict::Redirect);
    }
    let counted = world.backend_stats(HERE);
    assert_eq!((counted.connections, counted.packets), (1, 4));
    assert_eq!(world.flows(), 1);
}
