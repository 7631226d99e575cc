use fairlead_dataplane_common::NodeEntry;
use fairlead_proto_node::{self as proto, DataplaneState};
use fairlead_types::Generation;

use super::*;
use crate::desired::{Changes, Scope};
use crate::examples::{own, state};
use crate::local::{Local, NodePath};
use crate::planner::{PlanTime, plan};

const DEVICE: u32 = 40;

fn address(id: u8) -> IpAddr {
    [198, 18, 0, 100 + id].into()
}

fn key(id: u8) -> PublicKey {
    [id; 32]
}

/// The example's nodes 1 to 3 in generation 1, each with the key of its id. This node is node 1.
fn encrypted(sending: u64, greets: bool) -> DataplaneState {
    let mut state = state();
    state.parameters.as_mut().unwrap().encryption = Some(proto::Encryption {
        step: 1,
        generations: vec![1],
        sending,
        greets,
        refuses_plain: sending != 0,
    });
    for node in &mut state.nodes {
        node.keys = vec![proto::NodeKey {
            generation: 1,
            public_key: key(node.id as u8).to_vec().into(),
        }];
    }
    state
}

fn desired(state: DataplaneState) -> Desired {
    let advanced = Desired::default().advance(&Changes::whole(state), &own());
    advanced.unwrap().0
}

/// The peers with these keys, each at the address of a node.
fn held(peers: &[(u8, u8)]) -> Peers {
    let peer = |node| Peer {
        address: Some(address(node)),
        ..Peer::default()
    };
    peers
        .iter()
        .map(|&(of, node)| (key(of), peer(node)))
        .collect()
}

fn set(of: u8, node: u8, greets: bool) -> PeerChange {
    PeerChange::Set {
        key: key(of),
        address: address(node),
        greets,
    }
}

#[test]
fn device_gets_the_keys_of_the_other_nodes() {
    let remove = |of| PeerChange::Remove(key(of));
    // The key that node 2 reports, the device's peers, and the changes.
    let cases = [
        (
            "new",
            &key(2)[..],
            held(&[]),
            vec![set(2, 2, false), set(3, 3, false)],
        ),
        ("complete", &key(2), held(&[(2, 2), (3, 3)]), vec![]),
        (
            "moved",
            &key(2),
            held(&[(2, 9), (3, 3)]),
            vec![set(2, 2, false)],
        ),
        (
            "rebooted",
            &key(9),
            held(&[(2, 2), (3, 3)]),
            vec![remove(2), set(9, 2, false)],
        ),
        (
            "garbled",
            &[2; 31],
            held(&[(2, 2), (3, 3)]),
            vec![remove(2)],
        ),
        ("copied from node 3", &key(3), held(&[(3, 3)]), vec![]),
        ("copied from this node", &key(1), held(&[(3, 3)]), vec![]),
    ];
    for (case, reported, peers, expected) in cases {
        let mut state = encrypted(0, false);
        state.nodes[1].keys[0].public_key = reported.to_vec().into();
        let plan = plan_peers(&desired(state), 1, &key(1), &peers);
        assert_eq!(plan.changes, expected, "{case}");
    }
}

#[test]
fn lower_id_greets_and_silent_nodes_owe_no_reply() {
    let mut state = encrypted(0, true);
    state.nodes[2].silent = true;
    let (mut desired, mut peers) = (desired(state), held(&[(2, 2), (3, 3)]));
    let plan = plan_peers(&desired, 1, &key(1), &peers);
    assert_eq!(plan.changes, [set(2, 2, true), set(3, 3, true)]);
    assert_eq!(plan.unanswered, [desired.node_name(2).unwrap().clone()]);
    peers.get_mut(&key(2)).unwrap().has_answered = true;
    assert_eq!(plan_peers(&desired, 1, &key(1), &peers).unanswered, []);
    desired.node_id = 3;
    let plan = plan_peers(&desired, 1, &key(3), &held(&[(1, 1), (2, 2)]));
    assert_eq!((plan.changes.len(), plan.unanswered.len()), (0, 2));
}

/// A node that reaches node 2 by dr, and has a device with the key of `peer`, if any.
fn local(peer: Option<u8>) -> Local {
    let mut local = Local::new((address(1), None), Vec::new(), 7, 1500);
    let (interface, mac) = (7, [2, 0, 0, 0, 0, 2]);
    let path = NodePath {
        interface,
        mtu: 1500,
        mac: Some(mac),
        direct: true,
    };
    local.paths.insert(address(2), path);
    local
        .proved
        .insert(2, crate::probing::Target { interface, mac });
    let tunnel = |peer| Tunnel {
        ifindex: DEVICE,
        public_key: key(1),
        peers: [address(peer)].into(),
    };
    local.tunnels.extend(peer.map(|peer| (1, tunnel(peer))));
    local
}

/// Applies a state, and returns the entry of node 2.
fn apply(state: DataplaneState, local: &Local, observed: &mut Observed) -> NodeEntry {
    let (scope, time) = (Scope::Everything, PlanTime::default());
    let plan = plan(
        &desired(state),
        &scope,
        local,
        observed,
        Generation(1),
        time,
    )
    .unwrap();
    for action in plan.enter.iter().chain(&plan.leave) {
        observed.record(action);
    }
    *observed.nodes.get(observed.node_ids[&2]).unwrap()
}

#[test]
fn node_is_reached_through_its_key_or_not_at_all() {
    let mut keyless = encrypted(1, false);
    keyless.nodes[1].keys.clear();
    let both = CONFIG_ENCRYPTION | CONFIG_ENCRYPTED_ONLY;
    for (case, state, peer, tunnel, flags) in [
        ("off", state(), Some(2), None, 0),
        (
            "preparing",
            encrypted(0, true),
            Some(2),
            None,
            CONFIG_ENCRYPTION,
        ),
        ("on", encrypted(1, false), Some(2), Some(DEVICE), both),
        (
            "no device, as after a reboot",
            encrypted(1, false),
            None,
            Some(0),
            both,
        ),
        (
            "key not in the device yet",
            encrypted(1, false),
            Some(3),
            Some(0),
            both,
        ),
        ("key withdrawn", keyless, Some(2), Some(0), both),
    ] {
        let mut observed = Observed::default();
        let entry = apply(state, &local(peer), &mut observed);
        assert_eq!(
            (entry.tunnel(), observed.config.more_flags),
            (tunnel, flags),
            "{case}"
        );
        let is_plain = tunnel.is_none();
        assert_eq!(
            [entry.takes_frames(), entry.takes_from(|| 7)],
            [is_plain; 2],
            "{case}"
        );
    }
}

#[test]
fn other_copies_come_move_and_go() {
    let mut observed = Observed::default();
    for (copies, entries) in [
        (vec![(28_000, address(2)), (28_001, address(2))], 5),
        (vec![(28_000, address(3)), (28_001, address(2))], 6),
        (vec![], 0),
    ] {
        let copies = OtherCopies::from_iter(copies);
        for action in plan_other_copies(&observed, &copies) {
            observed.record(&action);
        }
        // A state must leave them alone.
        for desired in [encrypted(1, false), state()] {
            apply(desired, &local(Some(2)), &mut observed);
            assert_eq!(other_copies(&observed.source_ranges), copies);
            assert_eq!(observed.source_ranges.len(), entries);
            let is_checked = observed.config.more_flags & CONFIG_REPLICATION != 0;
            assert_eq!(is_checked, entries != 0);
            assert!(plan_other_copies(&observed, &copies).is_empty());
        }
    }
}

#[test]
fn entry_stays_encrypted_until_a_state_says_otherwise() {
    let mut observed = Observed::default();
    let before = apply(encrypted(1, false), &local(Some(2)), &mut observed);
    // A restarted agent learns of paths and probes before it has a state.
    let mut restarted = local(None);
    assert_eq!(restarted.node_entry(2, address(2), Some(&before)), before);
    restarted.paths.clear();
    let plain = apply(state(), &restarted, &mut observed);
    assert_eq!((plain.tunnel(), plain.ifindex), (None, 7));
}

#[test]
fn step_that_makes_no_sense_refuses_the_state() {
    for (generations, sending) in [(vec![], 0), (vec![0], 0), (vec![1, 3], 1), (vec![1], 2)] {
        let mut state = encrypted(sending, false);
        let parameters = state.parameters.as_mut().unwrap();
        parameters.encryption.as_mut().unwrap().generations = generations;
        let mut changes = Changes::whole(state);
        changes.may_reject = true;
        let refused = Desired::default().advance(&changes, &own()).unwrap_err();
        assert!(refused.field.starts_with("parameters.encryption."));
    }
}

#[test]
fn pods_leave_space_for_all_headers() {
    let v6: IpAddr = "2001:db8::1".parse().unwrap();
    for (mtu, address, expected) in [
        (1500, address(1), [1450, 1390]),
        (1500, v6, [1430, 1338]),
        (9000, address(1), [8950, 8878]),
        (1400, v6, [1330, 1280]),
    ] {
        assert_eq!(
            [false, true].map(|is_on| pod_mtu(mtu, address, is_on)),
            expected
        );
    }
}
