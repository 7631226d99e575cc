//! Changes between two desired states: windows end, drains finish, and services keep the counts of
//! removed backends.

use aya::maps::PerCpuValues;
use fairlead_dataplane_common::{
    BackendStats, FLOW_DATAGRAMS, FlowCount, FlowEntry, FlowKey, TrackEntry, hash,
};
use fairlead_plan::tables::moving;
use fairlead_proto_node::{BackendState, Timeouts};

use super::*;
use crate::kernel::jiffies::Jiffies;

/// A state whose first service has an established timeout of 1 s.
fn hasty_state() -> DataplaneState {
    let mut state = state();
    state.services[0].timeouts = Some(Timeouts {
        established_seconds: 1,
        ..Timeouts::default()
    });
    state
}

fn hello(dataplane: &Dataplane) -> fairlead_dataplane_common::ServiceEntry {
    let state = dataplane.state();
    state
        .observed
        .service(fairlead_types::ServiceId(1))
        .unwrap()
        .1
}

/// Counts the first service's moving and settling slots in the LUT.
fn restless(dataplane: &Dataplane) -> usize {
    let range = fairlead_plan::entries::table_of(&hello(dataplane));
    let elements = dataplane.state().loaded.tables.read_table(range).unwrap();
    let is_restless = |element: &&u32| moving::state_of(**element) != 0;
    elements.iter().filter(is_restless).count()
}

/// Sets a backend's counters on each CPU as if the programs had seen `times` connections.
pub(super) fn count_packets(state: &mut State, backend: u32, times: u64) {
    let slot = state.observed.backend_ids[&backend];
    let counted = BackendStats {
        packets: 10 * times,
        bytes: 1_000 * times,
        connections: times,
        replies: 5 * times,
        reply_bytes: 500 * times,
    };
    let cpus = aya::util::nr_cpus().unwrap().get() as usize;
    let counted = PerCpuValues::try_from(vec![counted; cpus]).unwrap();
    let stats = &mut state.loaded.tables.backend_stats;
    stats.set(slot, counted, 0).unwrap();
}

/// Sweeps until `done`.
async fn sweep_until(dataplane: &Dataplane, what: &str, done: impl Fn(&Dataplane) -> bool) {
    let is_done = async || {
        dataplane.sweep().await.unwrap();
        done(dataplane)
    };
    until(what, is_done).await;
}

#[test]
fn base_stays_if_any_packet_met_the_table_before_programs_left_it() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        let mut state = state();
        let others = state.services[0].backends.split_off(1);
        dataplane.apply(whole(&state), Generation(1)).await.unwrap();
        dataplane.settle().await.unwrap();
        // The second backend arrives before any packet. The third arrives with the first packet.
        for (generation, (id, has_met)) in (2..).zip([(12, false), (13, true)]) {
            let new = others.iter().find(|other| other.id == id).unwrap();
            state.services[0].backends.push(new.clone());
            let changes = whole(&state);
            let applied = move |held: &mut State| {
                held.apply(&changes, &own(), Generation(generation))?;
                if has_met {
                    count_packets(held, 11, 1);
                }
                // Under the same lock, because any background task may settle the state afterwards.
                let service = held.observed.service(fairlead_types::ServiceId(1));
                Ok(service.unwrap().1.base_length)
            };
            let base_length = dataplane.with_state(applied).await.unwrap();
            assert!(base_length > 0, "until it is known");
            dataplane.settle().await.unwrap();
            assert_eq!(hello(&dataplane).base_length > 0, has_met);
            assert_eq!(restless(&dataplane) > 0, has_met);
            assert!(hello(&dataplane).former_length > 0, "others may have");
        }
    });
}

#[test]
fn slots_that_moved_come_to_rest_when_their_flows_have_ended() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        // A late periodic sweep could end the window before the test has seen it.
        dataplane.sweep.abort();
        let mut state = hasty_state();
        dataplane.apply(whole(&state), Generation(1)).await.unwrap();
        assert_eq!(restless(&dataplane), 0);
        count_packets(&mut dataplane.state(), 11, 1);
        state.services[0].backends[0].state = BackendState::Draining.into();
        dataplane.apply(whole(&state), Generation(2)).await.unwrap();
        let moving = restless(&dataplane);
        assert!(moving > 200, "a third of 1021: {moving}");
        assert_eq!(hello(&dataplane).base_length, 1_021);
        // A long-lived flow.
        let jiffies = Jiffies::open().unwrap();
        let address = |address: [u8; 4]| IpAddr::from(address).into();
        let flow = FlowKey {
            source: address([198, 18, 0, 10]),
            destination: address([198, 18, 100, 1]),
            protocol: 6,
            ..FlowKey::default()
        };
        let (key, entry) = {
            let state = dataplane.state();
            let slot = state.observed.backend_ids[&11];
            let entry = TrackEntry {
                backend: 11,
                backend_slot: slot,
                service: 1,
                // This state's timeout is longer than the test's windows.
                state: FLOW_DATAGRAMS,
                seen_jiffies: jiffies.before(0),
                flow,
                ..TrackEntry::default()
            };
            let desired = state.desired.clone().unwrap();
            let key = hash::wide(&desired.seed, &flow);
            state.loaded.tables.flows.insert(key, entry).unwrap();
            (key, entry)
        };
        sweep_until(&dataplane, "the end of the window", |dataplane| {
            hello(dataplane).base_length == 0
        })
        .await;
        sweep_until(&dataplane, "rest but for the flow's slot", |dataplane| {
            restless(dataplane) <= 1
        })
        .await;
        let entry_of_table = hello(&dataplane);
        let index = entry_of_table.lut_index(hash::narrow(key)).unwrap();
        let range = fairlead_plan::tables::lut::Range {
            offset: index,
            len: 1,
        };
        let element = dataplane.state().loaded.tables.read_table(range).unwrap()[0];
        // If the flow's slot never moved, it is stable despite the flow entry.
        let has_moved = moving::state_of(element) != 0;
        assert_eq!(restless(&dataplane), usize::from(has_moved));
        let ended = TrackEntry {
            seen_jiffies: jiffies.before(400),
            ..entry
        };
        dataplane
            .state()
            .loaded
            .tables
            .flows
            .insert(key, ended)
            .unwrap();
        sweep_until(&dataplane, "rest", |dataplane| restless(dataplane) == 0).await;
        assert_eq!(dataplane.resync().await.unwrap(), 0);
    });
}

#[test]
fn backend_that_has_drained_is_gone_for_the_programs() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        // A late periodic sweep could end the drain before the test has seen it.
        dataplane.sweep.abort();
        let mut state = state();
        state.services[0].drain_seconds = 1;
        dataplane.apply(whole(&state), Generation(1)).await.unwrap();
        state.services[0].backends[0].state = BackendState::Draining.into();
        dataplane.apply(whole(&state), Generation(2)).await.unwrap();
        let has_slot = |dataplane: &Dataplane| {
            let state = dataplane.state();
            state.observed.backend_ids.contains_key(&11)
        };
        assert!(has_slot(&dataplane), "it keeps its connections at first");
        let drain_ends = dataplane.drain_ends();
        assert_eq!(dataplane.lapsed().len(), 0);
        sweep_until(&dataplane, "the end of its time", |dataplane| {
            !has_slot(dataplane)
        })
        .await;
        assert!(drain_ends.has_changed().unwrap(), "BGP must plan again");
        assert_eq!(dataplane.lapsed(), [fairlead_types::BackendId(11)].into());
        state.services[0].backends[0].state = BackendState::Active.into();
        dataplane.apply(whole(&state), Generation(3)).await.unwrap();
        assert!(has_slot(&dataplane));
        assert_eq!(hello(&dataplane).lut_length, 1_021, "three share it again");
    });
}

#[test]
fn sweep_corrects_the_counts_of_flow_entries() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        // Stop the periodic sweep, so that only the explicit one runs.
        dataplane.sweep.abort();
        dataplane
            .apply(whole(&state()), Generation(1))
            .await
            .unwrap();
        let slot = |id| {
            let observed = &dataplane.state().observed;
            observed.service(fairlead_types::ServiceId(id)).unwrap().0
        };
        let indexes = [
            FlowCount::OF_ALL,
            FlowCount::of_service(slot(1)),
            FlowCount::of_service(slot(2)),
        ];
        {
            let tables = &mut dataplane.state().loaded.tables;
            let entry = TrackEntry {
                service: 1,
                state: FLOW_DATAGRAMS,
                seen_jiffies: Jiffies::open().unwrap().before(0),
                ..TrackEntry::default()
            };
            tables.flows.insert(0, entry).unwrap();
            // Inflate the counts, as if the agent had removed many flow entries.
            for index in indexes {
                let entry = FlowCount {
                    flows: 900,
                    window: 7,
                    in_window: 8,
                    padding: 0,
                };
                tables.flow_counts.set(index, entry).unwrap();
            }
        }
        dataplane.sweep().await.unwrap();
        let counts = indexes.map(|index| {
            dataplane
                .state()
                .loaded
                .tables
                .flow_counts
                .get(index)
                .unwrap()
        });
        assert_eq!(counts.map(|entry| entry.flows), [1, 1, 0]);
        assert!(
            counts
                .iter()
                .all(|entry| (entry.window, entry.in_window) == (7, 8))
        );
    });
}

#[test]
fn programs_are_told_the_limits_and_told_again_when_they_change() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.agent(async |config| {
        let limits = |dataplane: &Dataplane| {
            let config = dataplane.state().observed.config;
            (config.entries_per_window, config.service_share_percent)
        };
        let dataplane = Dataplane::open(config.clone()).await.unwrap();
        assert_eq!(
            limits(&dataplane),
            (13_422, 75),
            "a hundred thousand a second"
        );
        drop(dataplane);
        let other = Config {
            flow_limits: FlowLimits {
                entries_per_second: 0,
                service_share_percent: 40,
            },
            ..config
        };
        let dataplane = Dataplane::open(other).await.unwrap();
        assert_eq!(limits(&dataplane), (0, 40));
        dataplane
            .apply(whole(&state()), Generation(1))
            .await
            .unwrap();
        assert_eq!(limits(&dataplane), (0, 40));
    });
}

#[test]
fn flow_table_gets_the_configured_capacity_and_keeps_it_while_pinned() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.agent(async |mut config| {
        config.capacities.flows = 1_030;
        let dataplane = Dataplane::open(config.clone()).await.unwrap();
        let flows = dataplane.state().loaded.tables.flows.clone();
        assert_eq!(flows.capacity(), 1_032, "whole buckets");
        flows.insert(u64::MAX, TrackEntry::default()).unwrap();
        drop(dataplane);
        config.capacities.flows = 4_096;
        let dataplane = Dataplane::open(config).await.unwrap();
        let flows = dataplane.state().loaded.tables.flows.clone();
        assert_eq!(flows.capacity(), 1_032);
        assert!(flows.get(u64::MAX).unwrap().is_some());
    });
}

#[test]
fn figures_of_a_service_keep_what_its_gone_backends_had_seen() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        let mut state = state();
        dataplane.apply(whole(&state), Generation(1)).await.unwrap();
        {
            let mut state = dataplane.state();
            for (number, id) in (1..).zip([11, 12, 13]) {
                count_packets(&mut state, id, number);
            }
        }
        let figures = || {
            let row = &rows(&dataplane, "services")[0];
            ["packets", "bytes", "connections"].map(|name| row[name].as_u64().unwrap())
        };
        let cpus = u64::from(aya::util::nr_cpus().unwrap().get());
        let expected = [60, 6_000, 6].map(|sum| sum * cpus);
        assert_eq!(figures(), expected);
        state.services[0].backends.remove(1);
        dataplane.apply(whole(&state), Generation(2)).await.unwrap();
        dataplane.settle().await.unwrap();
        assert_eq!(figures(), expected);
        // The slot's next owner starts with zeroed counters.
        state.services[1].backends.push(backend(2, 4));
        dataplane.apply(whole(&state), Generation(3)).await.unwrap();
        assert_eq!(figures(), expected);
        assert_eq!(rows(&dataplane, "services")[1]["packets"], 0);
    });
}

#[test]
fn maps_from_before_there_was_a_plan_of_ports_keep_their_flows() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let flow = FlowKey {
        source_port_be: 5_000_u16.to_be(),
        protocol: 6,
        ..FlowKey::default()
    };
    let entry = FlowEntry {
        port_be: 61_000_u16.to_be(),
        ..FlowEntry::default()
    };
    fixture.open(async |dataplane| {
        let mut state = dataplane.state();
        let tables = &mut state.loaded.tables;
        tables.snat_out.insert(&flow, &entry, 0).unwrap();
    });
    let pins = fixture.config.location().pins().join("maps");
    for name in [maps::PORT_PLAN, maps::SOURCE_PORTS, maps::PORT_TURNS] {
        fs::remove_file(pins.join(name)).unwrap();
    }
    fixture.open(async |dataplane| {
        let state = dataplane.state();
        let tables = &state.loaded.tables;
        assert_eq!(tables.snat_out.get(&flow, 0).unwrap(), entry);
        let plan = tables.port_plan.get(&0, 0).unwrap();
        assert!(plan.usual + plan.further > 0, "{plan:?}");
    });
}

#[test]
fn window_that_ends_between_two_sweeps_is_no_repair() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        // A late periodic sweep could end the window before the test has seen it.
        dataplane.sweep.abort();
        let mut state = hasty_state();
        dataplane.apply(whole(&state), Generation(1)).await.unwrap();
        count_packets(&mut dataplane.state(), 11, 1);
        state.services[0].backends[0].state = BackendState::Draining.into();
        dataplane.apply(whole(&state), Generation(2)).await.unwrap();
        assert!(hello(&dataplane).base_length > 0);
        let later = |held: &mut State| {
            held.started -= std::time::Duration::from_secs(30);
            held.resync()
        };
        assert_eq!(dataplane.with_state(later).await.unwrap(), 0);
        assert_eq!(hello(&dataplane).base_length, 0);
    });
}

#[test]
fn former_owners_expire_on_time_after_a_resync() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    fixture.open(async |dataplane| {
        // Stop the periodic sweep, so that only the explicit one runs.
        dataplane.sweep.abort();
        let (mut first, all) = (state(), state());
        first.services[0].backends.truncate(1);
        for (generation, state) in (1..).zip([first, all]) {
            let applied = dataplane.apply(whole(&state), Generation(generation));
            applied.await.unwrap();
            dataplane.settle().await.unwrap();
        }
        assert_eq!(dataplane.resync().await.unwrap(), 0);
        assert_eq!(restless(&dataplane), 0, "no packet has used the service");
        assert!(hello(&dataplane).former_length > 0);
        dataplane.state().started -= std::time::Duration::from_secs(1_000);
        dataplane.sweep().await.unwrap();
        assert_eq!(hello(&dataplane).former_length, 0);
        assert_eq!(dataplane.resync().await.unwrap(), 0);
    });
}
