//! The tables of a service while a backend's weight grows.

use fairlead_dataplane_common::{LUT_MOVING, SERVICE_SCHEDULER_SHIFT};
use fairlead_proto_node::Service as ServiceMessage;

use super::*;

/// Plans the example with its first service changed, and the first of its three backends at 20 %.
fn starting(change: impl FnOnce(&mut ServiceMessage)) -> (Maps, ServiceEntry) {
    let (mut maps, mut state) = (Maps::default(), state());
    state.services[0].backends[0].slow_start_percent = 20;
    change(&mut state.services[0]);
    apply(&mut maps, &state, 1);
    let entry = maps.hello();
    (maps, entry)
}

fn share(elements: &[u32], slot: u32) -> f64 {
    let own = elements.iter().filter(|it| moving::slot_of(**it) == slot);
    own.count() as f64 / elements.len() as f64
}

#[test]
fn every_scheduler_with_weights_lists_a_starting_backend_less() {
    for scheduler in ["maglev", "sh", "dh", "wrr", "wlc", "sed", "nq"] {
        let (maps, entry) = starting(|service| service.scheduler = scheduler.to_owned());
        let share = share(&maps.table(&entry), maps.slot(11));
        assert!((share - 20.0 / 220.0).abs() < 0.005, "{scheduler}: {share}");
    }
}

#[test]
fn schedulers_that_count_compare_the_present_weights() {
    let formula = |entry: ServiceEntry| entry.flags >> SERVICE_SCHEDULER_SHIFT;
    let (_, wlc) = starting(|service| service.scheduler = "wlc".to_owned());
    let (maps, sed) = starting(|service| {
        service.scheduler = "sed".to_owned();
        service.backends[1].weight = 3;
    });
    let weights = [11, 12, 13].map(|id| maps.observed.loads[&maps.slot(id)].weight);
    assert_eq!(weights, [20, 300, 100]);
    assert_eq!(formula(sed), formula(wlc));
}

#[test]
fn sockets_that_stay_on_the_node_follow_the_ramp() {
    let (maps, entry) = starting(|service| {
        service.internal_local = true;
        service.backends[1].node = service.backends[0].node.clone();
    });
    assert_eq!(share(&maps.local_list(&entry), maps.slot(11)), 1.0 / 6.0);
}

#[test]
fn every_owner_of_a_slot_stays_a_candidate_through_a_ramp() {
    for warm in [2, 5, 20] {
        let (mut maps, mut state) = (Maps::default(), state());
        let numbered = |number: u32| proto::Backend {
            id: 100 + number,
            address: vec![10, 244, 2, 100 + number as u8].into(),
            ..backend(1, 2)
        };
        state.services[0].backends = (0..=warm).map(numbered).collect();
        let new = state.services[0].backends.pop().unwrap();
        apply(&mut maps, &state, 1);
        state.services[0].backends.push(new);
        let mut tables = Vec::new();
        for step in 1..=10 {
            state.services[0].backends[warm as usize].slow_start_percent = step * 10 % 100;
            apply(&mut maps, &state, 1 + u64::from(step));
            tables.push(maps.table(&maps.hello()));
        }
        let entry = maps.hello();
        let (last, base, formers) = (maps.table(&entry), maps.base(&entry), maps.formers(&entry));
        assert!(tables.iter().all(|table| table.len() == last.len()));
        assert!(count(&last, LUT_MOVING) > 0);
        // A node that takes over finds a connection only at one of these.
        let at = |elements: &[u32], index: usize, width: usize| {
            let slots = elements.len() / width;
            let range = index * slots / last.len()..((index + 1) * slots).div_ceil(last.len());
            elements[range.start * width..range.end * width].to_vec()
        };
        let is_lost = |index: &usize| {
            let mut known = vec![moving::slot_of(last[*index])];
            known.extend(at(&base, *index, 1));
            known.extend(at(&formers, *index, FORMERS_PER_SLOT as usize));
            let mut owners = tables.iter().map(|table| moving::slot_of(table[*index]));
            owners.any(|owner| !known.contains(&owner))
        };
        assert_eq!((0..last.len()).filter(is_lost).count(), 0, "{warm} warm");
    }
}
