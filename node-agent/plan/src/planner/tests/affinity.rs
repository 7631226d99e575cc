//! What the programs need to give a client the same backend on all nodes.

use fairlead_dataplane_common::BACKEND_OFFERED;
use fairlead_proto_node::Protocol;

use super::*;

const AFFINITY_SECONDS: u32 = 10_800;

fn sticky() -> DataplaneState {
    let mut state = state();
    state.services[0].affinity_seconds = AFFINITY_SECONDS;
    state
}

#[test]
fn pods_are_asked_for_clients_only_if_a_table_that_all_nodes_share_picks_them() {
    type Change = fn(&mut proto::Service);
    let cases: [(&str, Change, u8); 4] = [
        ("affinity", |_| {}, BACKEND_OFFERED),
        ("none", |s| s.affinity_seconds = 0, 0),
        ("rr", |s| s.scheduler = "rr".to_owned(), 0),
        ("nat", |s| s.forwarding = "nat".to_owned(), 0),
    ];
    for (case, change, flags) in cases {
        let (mut maps, mut state) = (Maps::default(), sticky());
        change(&mut state.services[0]);
        apply(&mut maps, &state, 1);
        for id in 11..=13 {
            let entry = maps.observed.backends.get(maps.slot(id)).unwrap();
            assert_eq!(entry.flags, flags, "{case}: backend {id}");
        }
    }
}

#[test]
fn past_owners_are_kept_until_their_idle_clients_affinity_ends() {
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let (mut maps, mut state) = (Maps::default(), sticky());
        state.services[0].protocol = protocol.into();
        apply(&mut maps, &state, 1);
        state.services[0].backends[0].state = BackendState::Draining.into();
        apply(&mut maps, &state, 2);
        state.services[0].backends.push(proto::Backend {
            id: 14,
            address: vec![10, 244, 2, 14].into(),
            ..backend(1, 2)
        });
        apply(&mut maps, &state, 3);

        let desired = desired(&state);
        for (now, is_kept) in [(AFFINITY_SECONDS - 1, true), (AFFINITY_SECONDS, false)] {
            let plan_time = PlanTime {
                now,
                ..PlanTime::default()
            };
            let (scope, generation) = (&Scope::Everything, Generation(3));
            let observed = &maps.observed;
            let plan = plan(&desired, scope, &local(), observed, generation, plan_time).unwrap();
            for action in plan.enter.iter().chain(&plan.leave) {
                maps.execute(action);
            }
            let entry = maps.hello();
            let kept = [maps.base(&entry), maps.formers(&entry)];
            let kept = kept.map(|owners| owners.contains(&maps.slot(12)));
            assert_eq!(kept, [is_kept; 2], "{protocol:?} after {now} s");
        }
    }
}
