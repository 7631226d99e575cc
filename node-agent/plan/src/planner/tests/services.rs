//! The flags, tables, loads and source ranges that a service's settings produce.

use fairlead_dataplane_common::{
    CONFIG_SOURCE_RANGES, LUT_MOVING, LUT_SETTLING, SCHEDULER_LEAST_CONNECTIONS,
    SCHEDULER_NEVER_QUEUE, SCHEDULER_SHORTEST_EXPECTED_DELAY, SCHEDULER_WEIGHTED_LEAST_CONNECTIONS,
    SERVICE_AFFINITY, SERVICE_DATAGRAMS, SERVICE_DESTINATION_HASH, SERVICE_EXTERNAL_LOCAL,
    SERVICE_GUE, SERVICE_IN_TURN, SERVICE_INTERNAL_LOCAL, SERVICE_LEAST_LOAD, SERVICE_NAT,
    SERVICE_SCHEDULER_SHIFT, SERVICE_SOCKETS_HASH, SERVICE_SOURCE_HASH, SERVICE_SOURCE_RANGES,
    SERVICE_TRACK,
};
use fairlead_proto_node::{Protocol, Service as ServiceMessage};

use super::*;
use crate::entries::SourceRange;

/// Applies the example state with its first service changed. Returns the maps and that service's
/// entry.
fn planned_as(change: impl FnOnce(&mut ServiceMessage)) -> (Maps, ServiceEntry) {
    let mut maps = Maps::default();
    let mut state = state();
    change(&mut state.services[0]);
    apply(&mut maps, &state, 1);
    let entry = maps.hello();
    (maps, entry)
}

#[test]
fn what_a_service_asks_for_is_in_its_flags() {
    type Change = fn(&mut ServiceMessage);
    let least_load = |kind: u32| {
        let scheduler = SERVICE_LEAST_LOAD | kind << SERVICE_SCHEDULER_SHIFT;
        SERVICE_DR | SERVICE_TRACK | SERVICE_SOCKETS_HASH | scheduler
    };
    let cases: &[(Change, u32)] = &[
        (|_| {}, SERVICE_DR),
        (|s| s.forwarding = "tun".to_owned(), 0),
        (
            |s| s.forwarding = "nat".to_owned(),
            SERVICE_NAT | SERVICE_TRACK,
        ),
        (
            |s| s.protocol = Protocol::Udp.into(),
            SERVICE_DR | SERVICE_DATAGRAMS,
        ),
        (
            |s| (s.protocol, s.scheduler) = (Protocol::Udp.into(), "rr".to_owned()),
            SERVICE_DR | SERVICE_IN_TURN | SERVICE_TRACK,
        ),
        (
            |s| {
                s.protocol = Protocol::Udp.into();
                s.timeouts.get_or_insert_default().udp_seconds = 30;
            },
            SERVICE_DR | SERVICE_TRACK,
        ),
        (
            |s| s.tracking = "always".to_owned(),
            SERVICE_DR | SERVICE_TRACK,
        ),
        (|s| s.tunnel = "gue".to_owned(), SERVICE_DR | SERVICE_GUE),
        (
            |s| s.scheduler = "sh".to_owned(),
            SERVICE_DR | SERVICE_SOURCE_HASH,
        ),
        (
            |s| s.scheduler = "dh".to_owned(),
            SERVICE_DR | SERVICE_DESTINATION_HASH,
        ),
        (
            |s| s.scheduler = "wrr".to_owned(),
            SERVICE_DR | SERVICE_IN_TURN | SERVICE_TRACK,
        ),
        (
            |s| s.scheduler = "lc".to_owned(),
            least_load(SCHEDULER_LEAST_CONNECTIONS),
        ),
        (
            |s| s.scheduler = "wlc".to_owned(),
            least_load(SCHEDULER_WEIGHTED_LEAST_CONNECTIONS),
        ),
        (
            |s| s.scheduler = "sed".to_owned(),
            least_load(SCHEDULER_SHORTEST_EXPECTED_DELAY),
        ),
        (
            |s| s.scheduler = "nq".to_owned(),
            least_load(SCHEDULER_NEVER_QUEUE),
        ),
        (
            |s| s.affinity_seconds = 60,
            SERVICE_DR | SERVICE_AFFINITY | SERVICE_SOURCE_HASH | SERVICE_TRACK,
        ),
        (
            |s| s.external_local = true,
            SERVICE_DR | SERVICE_EXTERNAL_LOCAL,
        ),
        (
            |s| s.internal_local = true,
            SERVICE_DR | SERVICE_INTERNAL_LOCAL,
        ),
        (
            |s| s.source_ranges = vec!["10.0.0.0/8".to_owned()],
            SERVICE_DR | SERVICE_SOURCE_RANGES,
        ),
    ];
    for (change, flags) in cases {
        let (_, entry) = planned_as(*change);
        assert_eq!(entry.flags, *flags, "{:#x}", entry.flags);
        assert_eq!(entry.affinity_seconds() > 0, flags & SERVICE_AFFINITY != 0);
    }
}

#[test]
fn schedulers_that_count_see_each_backend_once_with_its_weight() {
    let (mut maps, entry) = planned_as(|s| {
        s.scheduler = "wlc".to_owned();
        s.backends[1].weight = 3;
    });
    let slots = [11, 12, 13].map(|id| maps.slot(id));
    assert_eq!(maps.table(&entry), slots);
    let weights = slots.map(|slot| maps.observed.loads[&slot].weight);
    assert_eq!(weights, [1, 3, 1]);

    let mut state = state();
    state.services[0].backends.pop();
    apply(&mut maps, &state, 2);
    assert!(maps.observed.loads.is_empty(), "maglev asks for none");
}

#[test]
fn turns_are_as_many_as_the_weights_say() {
    let weigh = |s: &mut ServiceMessage, scheduler: &str| {
        s.scheduler = scheduler.to_owned();
        s.backends[0].weight = 2;
        s.backends[1].weight = 4;
        s.backends[2].weight = 2;
    };
    let (maps, entry) = planned_as(|s| weigh(s, "wrr"));
    let [a, b, c] = [11, 12, 13].map(|id| maps.slot(id));
    assert_eq!(maps.table(&entry), [b, a, c, b]);
    let (maps, entry) = planned_as(|s| weigh(s, "rr"));
    assert_eq!(maps.table(&entry).len(), 3);
}

#[test]
fn added_backends_slots_move_and_the_base_stands_behind_the_table() {
    let mut maps = Maps::default();
    let mut state = state();
    let third = state.services[0].backends.pop().unwrap();
    apply(&mut maps, &state, 1);
    let before = maps.table(&maps.hello());
    assert_eq!(maps.hello().base_length, 0, "nothing moves at first");
    state.services[0].backends.push(third);
    apply(&mut maps, &state, 2);
    let entry = maps.hello();
    assert_eq!(maps.base(&entry), before);
    let table = maps.table(&entry);
    // The table grew from 251 to 1021 slots. A slot moves if any of its hashes had another owner.
    let new = maps.slot(13);
    for element in &table {
        if moving::slot_of(*element) == new {
            assert_eq!(moving::state_of(*element), LUT_MOVING);
        }
    }
    let moving = count(&table, LUT_MOVING) * 100 / table.len();
    assert!((33..75).contains(&moving), "{moving} %");
    assert_eq!(planned(&state, &maps, 2), [], "and goes on moving");
}

#[test]
fn table_that_no_packet_has_met_leaves_no_base() {
    let mut maps = Maps::default();
    let mut state = state();
    let others = state.services[0].backends.split_off(1);
    apply(&mut maps, &state, 1);
    let first = maps.slot(11);
    state.services[0].backends.extend(others);
    apply(&mut maps, &state, 2);
    assert!(maps.hello().base_length > 0);
    // The agent now knows that no packet used the first table.
    let unused = BTreeSet::from([ServiceId(1)]);
    let plan_time = PlanTime {
        unused: Some(&unused),
        ..PlanTime::default()
    };
    let desired = desired(&state);
    let scope = Scope::Services(desired.touching(unused.clone()));
    let (local, observed) = (local(), &maps.observed);
    let plan = plan(&desired, &scope, &local, observed, Generation(2), plan_time).unwrap();
    for action in plan.enter.iter().chain(&plan.leave) {
        maps.execute(action);
    }
    for action in maps.observed.level() {
        maps.execute(&action);
    }
    let entry = maps.hello();
    assert_eq!(maps.reachable(HELLO_VIP).unwrap().len(), 3);
    assert_eq!(entry.base_length, 0);
    assert_eq!(count(&maps.table(&entry), LUT_MOVING), 0);
    // Other nodes may have balanced the service, so the first backend becomes a former owner of the
    // slots that it lost.
    let formers = maps.formers(&entry);
    assert_eq!(formers.len(), 2 * 251);
    assert!(
        formers
            .iter()
            .all(|former| [first, LUT_EMPTY].contains(former))
    );
    assert!(formers.contains(&first));
    assert_eq!(planned(&state, &maps, 2), [], "and stays so");
}

#[test]
fn datagram_slots_move_for_their_own_timeout_without_former_owners() {
    let mut maps = Maps::default();
    let mut state = state();
    state.services[0].protocol = Protocol::Udp.into();
    apply(&mut maps, &state, 1);
    let first = maps.table(&maps.hello());
    for (generation, backend) in [(2, 0), (3, 1)] {
        state.services[0].backends[backend].state = BackendState::Draining.into();
        apply(&mut maps, &state, generation);
    }
    assert_eq!(maps.base(&maps.hello()), first);
    assert_eq!(maps.hello().former_length, 0);
    for (now, is_moving) in [(299, true), (300, false)] {
        let plan_time = PlanTime {
            now,
            ..PlanTime::default()
        };
        let (desired, scope) = (desired(&state), Scope::Everything);
        let plan = plan(
            &desired,
            &scope,
            &local(),
            &maps.observed,
            Generation(3),
            plan_time,
        )
        .unwrap();
        plan.enter.iter().for_each(|action| maps.execute(action));
        assert_eq!(maps.hello().base_length > 0, is_moving, "after {now} s");
    }
}

#[test]
fn slots_of_a_backend_that_is_gone_do_not_move() {
    let mut maps = Maps::default();
    let mut state = state();
    state.services[0].backends[0].state = BackendState::Draining.into();
    apply(&mut maps, &state, 1);
    state.services[0].backends[0].state = BackendState::Active.into();
    apply(&mut maps, &state, 2);
    let slot = maps.slot(11);
    state.services[0].backends.remove(0);
    apply(&mut maps, &state, 3);
    let entry = maps.hello();
    let names = |elements: Vec<u32>| elements.iter().any(|e| moving::slot_of(*e) == slot);
    assert!(!names(maps.table(&entry)) && !names(maps.base(&entry)));
    assert_eq!(count(&maps.table(&entry), LUT_MOVING), 0);
}

#[test]
fn connections_go_on_while_all_backends_drain() {
    let mut maps = Maps::default();
    let mut state = state();
    apply(&mut maps, &state, 1);
    let before = maps.table(&maps.hello());
    for backend in &mut state.services[0].backends {
        backend.state = BackendState::Draining.into();
    }
    apply(&mut maps, &state, 2);
    let entry = maps.hello();
    assert_eq!(maps.base(&entry), before);
    assert!(
        maps.table(&entry)
            .iter()
            .all(|element| *element == LUT_MOVING)
    );
    assert_eq!(maps.reachable(HELLO_VIP).unwrap(), BTreeSet::new());
    assert_eq!(at_rest(&maps, &desired(&state)).hello().lut_length, 0);
    state.services[0].backends.clear();
    apply(&mut maps, &state, 3);
    assert_eq!(maps.hello().lut_length, 0);
}

#[test]
fn lapsed_backend_is_gone_for_the_programs() {
    let mut maps = Maps::default();
    let mut state = state();
    apply(&mut maps, &state, 1);
    state.services[0].backends[0].state = BackendState::Draining.into();
    apply(&mut maps, &state, 1);
    let slot = maps.slot(11);
    let desired = desired(&state);
    let scope = Scope::Services(desired.touching([ServiceId(1)]));
    let mut local = local();
    local.drained.insert(BackendId(11));
    local.unhealthy.insert(BackendId(12));
    let actions = actions(&maps, &desired, &scope, &local, 1);
    execute(&mut maps, &actions);
    assert_eq!(maps.observed.backends.get(slot), None);
    assert_eq!(maps.reachable(HELLO_VIP).unwrap().len(), 1);
    let clears = Action::FoldStats {
        slot,
        service: Some(maps.observed.service(ServiceId(1)).unwrap().0),
    };
    assert!(actions.contains(&clears), "{actions:?}");
    // The unhealthy backend recovers.
    local.unhealthy.clear();
    let actions = self::actions(&maps, &desired, &scope, &local, 1);
    execute(&mut maps, &actions);
    assert_eq!(maps.reachable(HELLO_VIP).unwrap().len(), 2);
}

#[test]
fn entries_are_still_looked_up_after_tracking_ends() {
    let mut maps = Maps::default();
    let mut state = state();
    state.services[0].tracking = "always".to_owned();
    apply(&mut maps, &state, 1);
    assert_eq!(count(&maps.table(&maps.hello()), LUT_SETTLING), 0);
    state.services[0].tracking = "auto".to_owned();
    apply(&mut maps, &state, 2);
    let table = maps.table(&maps.hello());
    assert_eq!(count(&table, LUT_SETTLING), table.len());
    at_rest(&maps, &desired(&state));
}

#[test]
fn restarted_agent_keeps_states_and_base() {
    let mut maps = Maps::default();
    let mut state = state();
    apply(&mut maps, &state, 1);
    state.services[0].backends[0].state = BackendState::Draining.into();
    apply(&mut maps, &state, 2);
    let entry = maps.hello();
    let lut = maps.lut.clone();
    for (range, table) in &mut maps.observed.tables {
        let elements = (range.offset..range.offset + range.len).map(|index| lut[&index]);
        table.content = Content::Found(elements.collect());
    }
    let kinds = kinds(&apply(&mut maps, &state, 2));
    assert_eq!(kinds, ["keep table"]);
    assert_eq!(maps.hello(), entry);
    assert_eq!(maps.lut, lut);
    assert_eq!(planned(&state, &maps, 2), []);
    // The adopted tables still settle.
    at_rest(&maps, &desired(&state));
}

#[test]
fn source_ranges_are_in_before_the_flip_and_out_after_it() {
    let mut maps = Maps::default();
    let mut state = state();
    state.services[0].source_ranges = vec!["10.0.0.0/8".to_owned(), "2001:db8::/32".to_owned()];
    let position = |actions: &[Action], wanted: fn(&Action) -> bool| {
        actions.iter().position(wanted).expect("it is there")
    };
    let flip = |action: &Action| matches!(action, Action::WriteConfig { .. });
    let actions = apply(&mut maps, &state, 1);
    let added = position(&actions, |action| {
        matches!(action, Action::AddSourceRange { .. })
    });
    assert!(added < position(&actions, flip));
    let range = |text: &str| SourceRange::new(ServiceId(1), text.parse().unwrap());
    assert_eq!(
        maps.observed.source_ranges,
        [range("10.0.0.0/8"), range("2001:db8::/32")].into()
    );
    assert_eq!(range("10.0.0.0/8").bits, 32 + 96 + 8);
    assert_eq!(range("2001:db8::/32").bits, 32 + 32);

    state.services[0].source_ranges.clear();
    let actions = apply(&mut maps, &state, 2);
    let removed = position(&actions, |action| {
        matches!(action, Action::RemoveSourceRange { .. })
    });
    assert!(removed > position(&actions, flip));
    assert!(maps.observed.source_ranges.is_empty());
}

/// The example state with the named nodes silent.
fn silent(names: &[&str]) -> DataplaneState {
    let mut state = state();
    for node in &mut state.nodes {
        node.silent = names.contains(&node.name.as_str());
    }
    state
}

#[test]
fn backends_on_a_silent_node_keep_their_slots_and_connections_and_get_no_new_ones() {
    let mut maps = Maps::default();
    apply(&mut maps, &state(), 1);
    let (gone, slot) = (maps.slot(13), maps.slot(12));
    let before = maps.table(&maps.hello());
    apply(&mut maps, &silent(&["node-3"]), 2);
    let entry = maps.hello();
    let after = maps.table(&entry);
    for (old, new) in before.iter().zip(&after) {
        let (owner, state) = (moving::slot_of(*new), moving::state_of(*new));
        if *old == gone {
            assert!(owner != gone && state == LUT_MOVING);
        } else {
            assert_eq!(new, old, "others' slots stay, and are stable");
        }
    }
    let base = maps.base(&entry);
    assert_eq!(base, before, "old connections are still theirs");
    let held = |maps: &Maps, slot: u32| {
        let backend = maps.observed.backends.get(slot).unwrap();
        (backend.id, backend.state, backend.flags)
    };
    assert_eq!(held(&maps, gone), (13, BACKEND_DRAINING, BACKEND_SILENT));
    assert_eq!(held(&maps, slot), (12, BACKEND_ACTIVE, 0));

    // The node returns and gets its slots back. They settle, as flow entries may exist by now.
    apply(&mut maps, &state(), 3);
    assert_eq!(held(&maps, gone), (13, BACKEND_ACTIVE, 0));
    let again = maps.table(&maps.hello());
    assert!(again.iter().map(|one| moving::slot_of(*one)).eq(before));
    assert_eq!(count(&again, LUT_MOVING), 0);
    assert!(count(&again, LUT_SETTLING) > 0);
}

#[test]
fn silence_says_nothing_where_nobody_else_is_left_nor_of_this_node() {
    for (names, elsewhere) in [
        (&["node-2", "node-3"][..], 0),
        // This node ignores its own silence, so its pods take new connections.
        (&["node-1"], 2),
        (&["node-1", "node-2", "node-3"], 0),
    ] {
        let mut maps = Maps::default();
        apply(&mut maps, &silent(names), 1);
        let reachable = maps.reachable(HELLO_VIP).unwrap();
        let of_this = reachable.iter().filter(|(_, node)| *node == 1).count();
        assert_eq!(of_this, 1, "{names:?}");
        assert_eq!(reachable.len() - of_this, elsewhere, "{names:?}");
    }
    let mut state = silent(&["node-2", "node-3"]);
    state.services[0].backends.remove(0);
    let mut maps = Maps::default();
    apply(&mut maps, &state, 1);
    assert_eq!(maps.reachable(HELLO_VIP).unwrap().len(), 2);
    let backend = maps.observed.backends.get(maps.slot(12)).unwrap();
    assert_eq!(
        (backend.state, backend.flags),
        (BACKEND_ACTIVE, BACKEND_SILENT)
    );
}

#[test]
fn config_tells_whether_any_service_has_source_ranges() {
    let mut maps = Maps::default();
    let mut state = state();
    let ranges: [&[&str]; 4] = [&[], &["10.0.0.0/8"], &["192.0.2.0/24"], &[]];
    for (generation, ranges) in (1..).zip(ranges) {
        state.services[0].source_ranges = ranges.iter().map(|&one| one.to_owned()).collect();
        apply(&mut maps, &state, generation);
        let has_flag = maps.observed.config.has(CONFIG_SOURCE_RANGES);
        assert_eq!(has_flag, !ranges.is_empty(), "{ranges:?}");
        assert_eq!(planned(&state, &maps, generation), []);
    }
}

#[test]
fn sctp_keeps_only_what_needs_no_other_port() {
    type Change = fn(&mut ServiceMessage);
    let cases: [(&str, Change, usize); 4] = [
        ("equal ports", |_| {}, 3),
        ("another port", |s| s.backends[0].port = 8080, 2),
        ("a real server", |s| s.backends[0].node.clear(), 2),
        ("nat", |s| s.forwarding = "nat".to_owned(), 0),
    ];
    for (what, change, backends) in cases {
        let mut state = state();
        let service = &mut state.services[0];
        (service.protocol, service.node_port) = (Protocol::Sctp.into(), 30_080);
        service.backends.iter_mut().for_each(|one| one.port = 80);
        change(service);
        let desired = desired(&state);
        let left = |id| desired.services[&ServiceId(id)].backends.len();
        assert_eq!((left(1), left(2)), (backends, 3), "{what}");
        assert!(desired.node_ports.is_empty(), "{what}");
    }
}

#[test]
fn policy_for_node_ports_flags_only_services_that_have_one() {
    let mut state = state();
    state.services[0].node_port = 30_080;
    let mut maps = Maps::default();
    apply(&mut maps, &state, 1);
    let mut before = desired(&state);
    let covering = fairlead_proto_node::SubjectPolicy::default();
    for (generation, policy) in [(2, Some(covering)), (3, None)] {
        let is_covered = policy.is_some();
        let mut changes = Changes::default();
        changes
            .policies
            .insert(crate::desired::NODE_PORTS_IDENTITY, policy);
        let (now, scope) = before.advance(&changes, &own()).unwrap();
        let planned = actions(&maps, &now, &scope, &local(), generation);
        execute(&mut maps, &planned);
        let is_flagged = |id| {
            let (_, entry) = maps.observed.service(ServiceId(id)).unwrap();
            entry.flags & fairlead_dataplane_common::SERVICE_NODE_POLICY != 0
        };
        assert_eq!([1, 2].map(is_flagged), [is_covered, false]);
        before = now;
    }
}
