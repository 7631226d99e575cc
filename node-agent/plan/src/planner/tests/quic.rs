//! The table of QUIC server ids.

use fairlead_dataplane_common::SERVICE_QUIC;
use fairlead_dataplane_common::quic::{Destination, ServerEntry, ServerKey};

use super::*;

/// The example state, where the backends 11, 12 and 13 of `hello` have these server ids.
fn with_ids(ids: [u64; 3]) -> DataplaneState {
    let mut state = state();
    let hello = &mut state.services[0];
    hello.set_protocol(proto::Protocol::Udp);
    "quic-lb config1=2".clone_into(&mut hello.quic);
    for (backend, id) in hello.backends.iter_mut().zip(ids) {
        backend.quic_server_id = id;
    }
    state
}

/// Each server id, and the id of the backend in the slot that it leads to.
fn routes(maps: &Maps) -> Vec<(u64, u32)> {
    let route = |(key, entry): (&ServerKey, &ServerEntry)| {
        assert_eq!(maps.slot(entry.backend), entry.slot);
        (key.server_id, entry.backend)
    };
    maps.observed.quic_servers.iter().map(route).collect()
}

#[test]
fn server_ids_follow_their_backends_until_these_are_gone() {
    let (mut maps, mut state) = (Maps::default(), with_ids([7, 8, 9]));
    apply(&mut maps, &state, 1);
    assert_eq!(routes(&maps), [(7, 11), (8, 12), (9, 13)]);
    assert_ne!(maps.hello().flags & SERVICE_QUIC, 0);
    let packet = [&[0x40, 0x20, 0, 7][..], &[1; 20]].concat();
    let read = maps.hello().quic_layout().read_datagram(&packet);
    assert_eq!(read, Destination::Server(7));
    assert_eq!(planned(&state, &maps, 1), []);

    let backends = &mut state.services[0].backends;
    backends[0].set_state(BackendState::Draining);
    backends.remove(1);
    backends[1].quic_server_id = 8;
    apply(&mut maps, &state, 2);
    assert_eq!(routes(&maps), [(7, 11), (8, 13)]);

    state.services[0].quic.clear();
    apply(&mut maps, &state, 3);
    assert_eq!(routes(&maps), []);
    assert_eq!(maps.hello().flags & SERVICE_QUIC, 0);
}

#[test]
fn shared_or_missing_id_concerns_only_its_backends() {
    let mut maps = Maps::default();
    apply(&mut maps, &with_ids([7, 8, 0]), 1);
    assert_eq!(routes(&maps), [(7, 11), (8, 12)]);
    apply(&mut maps, &with_ids([7, 8, 7]), 2);
    assert_eq!(routes(&maps), [(8, 12)]);
}

#[test]
fn full_table_of_an_unknown_service_frees_capacity_at_once() {
    let mut maps = Maps::default();
    let stray = |id| {
        (
            ServerKey::new(99, id),
            ServerEntry {
                backend: 5,
                slot: 5,
            },
        )
    };
    maps.observed.quic_servers = (0..maps::QUIC_SERVERS_MAX.into()).map(stray).collect();
    for action in planned(&with_ids([7, 8, 9]), &maps, 1) {
        maps.execute(&action);
        assert!(maps.observed.quic_servers.len() <= maps::QUIC_SERVERS_MAX as usize);
    }
    assert_eq!(routes(&maps), [(7, 11), (8, 12), (9, 13)]);
}
