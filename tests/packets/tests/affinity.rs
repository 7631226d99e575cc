//! Session affinity: a client's connections go to one backend.

use fairlead_dataplane_common::{
    AffinityEntry, AffinityKey, BACKEND_ACTIVE, BACKEND_DRAINING, SERVICE_AFFINITY, protocol,
};
use packet_tests::frame::SYN;
use packet_tests::{Client, Service, World};

const XDP: &str = "xdp_ingress";

fn named(world: &mut World, client: Client, port: u16) -> u32 {
    let outcome = world.run(XDP, &client.tcp(port, 90, SYN));
    outcome.named().expect("the packet names a backend") - 100
}

#[test]
fn client_keeps_its_backend_while_that_is_fresh_and_takes_connections() {
    let Some(mut world) = World::open() else {
        return;
    };
    let backends: Vec<u32> = (20..30).collect();
    for slot in &backends {
        world.add_backend(*slot, 1);
    }
    let table: Vec<u32> = backends.iter().copied().cycle().take(101).collect();
    let service = Service {
        protocol: protocol::TCP,
        port: 90,
        table: &table,
        flags: SERVICE_AFFINITY,
        affinity_seconds: 3600,
        ..Service::default()
    };
    let slot = world.add(&service);
    for client in Client::ALL {
        let key = AffinityKey {
            client: client.address(),
            service: slot + 1,
        };
        world.change(slot, &service);
        let first = named(&mut world, client, 1000);
        for port in 1001..1009 {
            assert_eq!(named(&mut world, client, port), first, "{client:?}");
        }
        let entry = world.tables.affinity.get(&key, 0).expect("it is recorded");
        assert_eq!((entry.backend, entry.backend_slot), (100 + first, first));

        // The table now names another backend for all clients, but the affinity entry wins.
        let other = if first == 20 { 21 } else { 20 };
        let changed = Service {
            table: &[other],
            ..service
        };
        world.change(slot, &changed);
        let got = named(&mut world, client, 2000);
        assert_eq!(got, first, "{client:?}: still recorded");

        world.set_state(first, BACKEND_DRAINING);
        let got = named(&mut world, client, 2001);
        assert_eq!(got, other, "{client:?}: the recorded one is leaving");
        world.set_state(first, BACKEND_ACTIVE);

        let remembered = AffinityEntry {
            backend: 100 + first,
            backend_slot: first,
            ..entry
        };
        world
            .tables
            .affinity
            .insert(&key, &remembered, 0)
            .expect("write the entry");
        assert_eq!(named(&mut world, client, 2002), first);
        let short = Service {
            affinity_seconds: 0,
            ..changed
        };
        world.change(slot, &short);
        let got = named(&mut world, client, 2003);
        assert_eq!(got, other, "{client:?}: too long ago");
    }
}

#[test]
fn affinity_lasts_as_many_seconds_as_the_service_says() {
    /// Backends of node 2: the one in the affinity entry, and the one that the table names.
    const REMEMBERED: u32 = 20;
    const NAMED: u32 = 21;
    const SECOND_NS: u64 = 1_000_000_000;
    let Some(mut world) = World::open() else {
        return;
    };
    world.add_backend(REMEMBERED, 1);
    world.add_backend(NAMED, 1);
    let service = |affinity_seconds| Service {
        protocol: protocol::TCP,
        port: 90,
        table: &[NAMED],
        flags: SERVICE_AFFINITY,
        affinity_seconds,
        ..Service::default()
    };
    let slot = world.add(&service(60));
    for client in Client::ALL {
        let key = AffinityKey {
            client: client.address(),
            service: slot + 1,
        };
        for (port, seconds, expected) in [(1000, 2, NAMED), (1002, 5, REMEMBERED)] {
            // This packet's affinity entry gives the time since the boot, which can be short in a virtual machine.
            named(&mut world, client, port);
            let now = world.tables.affinity.get(&key, 0).expect("it is recorded");
            let entry = AffinityEntry {
                seen_ns: now.seen_ns.checked_sub(3 * SECOND_NS).expect("it is past"),
                backend: 100 + REMEMBERED,
                backend_slot: REMEMBERED,
            };
            world
                .tables
                .affinity
                .insert(&key, &entry, 0)
                .expect("write the entry");
            world.change(slot, &service(seconds));
            let got = named(&mut world, client, port + 1);
            assert_eq!(got, expected, "{client:?}: 3 s ago, of {seconds}");
        }
    }
}
