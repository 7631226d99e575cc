//! Port ranges, quorums and limits of services with real servers.

use fairlead_dataplane_common::{
    BACKEND_HAS_VIPS, CONFIG_SERVERS_GATEWAY, CONFIG_VIP_PREFIXES, SERVICE_LIMITED, SERVICE_NAT,
    SERVICE_TRACK, TrackEntry,
};

use super::*;
use crate::sweep::{Rules, Swept};

/// The example, with real servers 11 to 13 for the service `hello`. They keep the client's port.
fn with_servers() -> DataplaneState {
    let mut state = state();
    state.services[0].frontends.truncate(1);
    for (number, backend) in (1..).zip(&mut state.services[0].backends) {
        backend.node = String::new();
        backend.address = vec![192, 0, 2, number].into();
        backend.port = 0;
    }
    state
}

fn enter(maps: &mut Maps, state: &DataplaneState, local: &Local) {
    for action in actions(maps, &desired(state), &Scope::Everything, local, 1) {
        maps.execute(&action);
    }
}

#[test]
fn range_takes_exactly_its_ports_in_few_entries() {
    let mut maps = Maps::default();
    for (first, last, entries) in [
        (1, 65_535, 256),
        (250, 1030, 6 + 3 + 7),
        (256, 511, 1),
        (80, 81, 2),
    ] {
        let mut state = with_servers();
        state.services[0].frontends[0].port = first;
        state.services[0].frontends[0].last_port = last;
        assert_eq!(
            desired(&state).services[&ServiceId(1)].frontends.len(),
            entries
        );
        enter(&mut maps, &state, &local());
        let table = maps.observed.frontends(maps.observed.active());
        for port in 0..=u16::MAX {
            let key = FrontendKey::new(0, IpAddr::from(HELLO_VIP).into(), 6, port.to_be());
            let is_served = table.get(&key).or(table.get(&key.at_block())).is_some();
            assert_eq!(
                is_served,
                (first..=last).contains(&u32::from(port)),
                "{port}"
            );
        }
        assert_eq!(maps.observed.config.has(CONFIG_VIP_PREFIXES), first != 80);
        assert_eq!(maps.hello().flags & SERVICE_NAT, 0);
    }
}

#[test]
fn sorry_server_takes_new_connections_below_the_quorum() {
    let mut state = with_servers();
    let hello = &mut state.services[0];
    (hello.quorum, hello.hysteresis) = (2, 1);
    hello.backends.push(proto::Backend {
        id: 14,
        address: vec![192, 0, 2, 4].into(),
        sorry: true,
        ..hello.backends[0].clone()
    });
    let mut maps = Maps::default();
    let steps: [(&[u32], &[u32]); 5] = [
        (&[], &[11, 12, 13]),
        (&[11, 12], &[13]),
        (&[11, 12, 13], &[14]),
        (&[11], &[14]),
        (&[], &[11, 12, 13]),
    ];
    for (unhealthy, expected) in steps {
        let mut local = local();
        local.unhealthy = unhealthy.iter().copied().map(BackendId).collect();
        enter(&mut maps, &state, &local);
        let backend = |slot| maps.observed.backends.get(slot).unwrap();
        let table = maps.table(&maps.hello()).into_iter();
        let picked: BTreeSet<u32> = table.map(|one| backend(moving::slot_of(one)).id).collect();
        assert_eq!(Vec::from_iter(picked), expected, "{unhealthy:?}");
        for id in (11..=14).filter(|id| !unhealthy.contains(id)) {
            let is_active = backend(maps.slot(id)).state == BACKEND_ACTIVE;
            assert_eq!(is_active, expected.contains(&id), "{id} {unhealthy:?}");
        }
    }
}

#[test]
fn limit_makes_all_servers_of_a_service_count() {
    let mut state = with_servers();
    state.services[0].backends[0].max_connections = 7;
    let mut maps = Maps::default();
    enter(&mut maps, &state, &local());
    let flags = SERVICE_LIMITED | SERVICE_TRACK;
    assert_eq!(maps.hello().flags & flags, flags);
    let loads = [11, 12].map(|id| maps.observed.loads[&maps.slot(id)]);
    assert_eq!(loads.map(|load| (load.weight, load.next)), [(1, 7), (1, 0)]);

    state.services[0].backends[1] = backend(1, 2);
    let refused = Desired::default().advance(&Changes::whole(state), &own());
    assert_eq!(refused.unwrap_err().field, "services[1].backends");
}

#[test]
fn sweep_hashes_clients_under_the_affinity_prefix() {
    let mut state = with_servers();
    state.services[0].affinity_seconds = 600;
    state.services[0].affinity_prefix_ipv4 = 24;
    let mut maps = Maps::default();
    enter(&mut maps, &state, &local());
    let rules = Rules {
        desired: desired(&state),
        waiting: [(ServiceId(1), maps.hello().flags)].into(),
        began: 10,
        ..Rules::default()
    };
    let mut swept = Swept::new(&rules);
    for client in [[198, 18, 0, 1], [198, 18, 0, 2], [198, 18, 1, 1]] {
        let mut entry = TrackEntry {
            service: 1,
            ..TrackEntry::default()
        };
        entry.flow.source = IpAddr::from(client).into();
        swept.count(&rules, &entry);
    }
    let hashes = swept.hashes_since(ServiceId(1), 0).unwrap();
    assert_eq!(hashes[0], hashes[1]);
    assert_ne!(hashes[0], hashes[2]);
}

#[test]
fn node_looks_for_replies_in_transit_only_while_servers_see_their_clients() {
    let (mut state, mut maps) = (with_servers(), Maps::default());
    state.services[0].forwarding = "nat".to_owned();
    for keeps in [false, true, false] {
        state.services[0].keeps_client_address = keeps;
        enter(&mut maps, &state, &local());
        let backend = maps.observed.backends.get(maps.slot(11)).unwrap();
        assert_eq!(backend.sees_clients(), keeps);
        let flags = maps.observed.config.more_flags;
        assert_eq!(flags & CONFIG_SERVERS_GATEWAY != 0, keeps);
    }
}

#[test]
fn own_server_balances_a_vip_only_while_it_announces_it() {
    let (mut state, mut maps) = (with_servers(), Maps::default());
    state.services[0].is_own_server = true;
    state.services[0].backends[0].address = vec![198, 18, 0, 101].into();
    state.announcements.clear();
    enter(&mut maps, &state, &local());
    let own_server = maps.observed.backends.get(maps.slot(11)).unwrap();
    assert_ne!(own_server.flags & BACKEND_HAS_VIPS, 0);

    let entries = |maps: &Maps| {
        let table = maps.observed.frontends(maps.observed.active());
        let key = |protocol, port: u16| {
            FrontendKey::new(0, IpAddr::from(HELLO_VIP).into(), protocol, port.to_be())
        };
        [key(0, 0), key(6, 80)].map(|key| table.get(&key).is_some())
    };
    assert_eq!(entries(&maps), [false; 2]);
    let mut held = desired(&state);
    for is_master in [true, false] {
        let announcement = proto::Announcement {
            address: HELLO_VIP.to_vec().into(),
            node: own().as_str().to_owned(),
            uplinks: Vec::new(),
        };
        let mut changes = Changes::default();
        let vip = announcement.address.clone();
        changes
            .announcements
            .insert(vip, is_master.then_some(announcement));
        let (next, scope) = held.advance(&changes, &own()).unwrap();
        for action in actions(&maps, &next, &scope, &local(), 1) {
            maps.execute(&action);
        }
        assert_eq!(entries(&maps), [is_master; 2]);
        held = next;
    }
}
