use std::collections::BTreeSet;

use super::*;

const QUEUING: Queuing = Queuing {
    queues: 16,
    hand_size: 1,
    queue_length_limit: 8,
};

fn limits(nominal: u32, lendable: u32, borrowable: u32) -> Limits {
    Limits {
        nominal,
        lendable,
        borrowable,
        queuing: Some(QUEUING),
    }
}

fn configure(dispatcher: &mut Dispatcher, levels: &[(&str, Limits)]) -> Started {
    let levels = levels
        .iter()
        .map(|(name, limits)| (Arc::from(*name), *limits));
    dispatcher.configure(&levels.collect())
}

fn dispatcher(levels: &[(&str, Limits)]) -> Dispatcher {
    let mut dispatcher = Dispatcher::default();
    configure(&mut dispatcher, levels);
    dispatcher
}

fn runs(dispatcher: &mut Dispatcher, level: &str, width: u32) -> Ticket {
    match dispatcher.arrive(&level.into(), 0, width) {
        Arrival::Runs(ticket) => ticket,
        other => panic!("{other:?}"),
    }
}

fn waits(dispatcher: &mut Dispatcher, level: &str, flow: u64, width: u32) -> Slot {
    match dispatcher.arrive(&level.into(), flow, width) {
        Arrival::Waits(slot) => slot,
        other => panic!("{other:?}"),
    }
}

/// How many requests of one seat run, how many wait, and why the next one is rejected.
fn fill(dispatcher: &mut Dispatcher, level: &str) -> (u32, u32, Rejection) {
    let (mut running, mut waiting) = (0, 0);
    loop {
        match dispatcher.arrive(&level.into(), 0, 1) {
            Arrival::Runs(_) => running += 1,
            Arrival::Waits(_) => waiting += 1,
            Arrival::Rejected(why) => return (running, waiting, why),
        }
    }
}

#[test]
fn level_runs_its_own_and_borrowed_seats_then_queues() {
    let rejecting = Limits {
        queuing: None,
        ..limits(4, 0, 0)
    };
    for (own, lender_uses, expected) in [
        (limits(4, 4, 0), 0, (4, 8, Rejection::QueueFull)),
        (limits(4, 4, 2), 0, (6, 8, Rejection::QueueFull)),
        (limits(4, 4, 99), 0, (9, 8, Rejection::QueueFull)),
        (limits(4, 4, 99), 7, (7, 8, Rejection::QueueFull)),
        (limits(0, 0, 0), 0, (0, 8, Rejection::QueueFull)),
        (rejecting, 0, (4, 0, Rejection::ConcurrencyLimit)),
    ] {
        let mut dispatcher = dispatcher(&[("own", own), ("lender", limits(10, 5, 0))]);
        for _ in 0..lender_uses {
            runs(&mut dispatcher, "lender", 1);
        }
        assert_eq!(fill(&mut dispatcher, "own"), expected, "{own:?}");
    }
}

#[test]
fn storm_on_one_level_leaves_another_all_its_seats() {
    let levels = [("lists", limits(4, 0, 99)), ("leases", limits(10, 10, 0))];
    let mut dispatcher = dispatcher(&levels);
    assert_eq!(fill(&mut dispatcher, "lists").0, 14);
    assert_eq!(fill(&mut dispatcher, "leases").0, 10);
}

/// Serves a level of one seat, and returns the flows in the order in which they ran.
fn order(arrivals: &[u64], held_ms: [u64; 2]) -> Vec<u64> {
    let mut dispatcher = dispatcher(&[("a", limits(1, 0, 0))]);
    let (mut running, mut held) = (runs(&mut dispatcher, "a", 1), Duration::ZERO);
    let flows: BTreeMap<u64, u64> = arrivals
        .iter()
        .map(|flow| (waits(&mut dispatcher, "a", *flow, 1).id, *flow))
        .collect();
    let mut order = Vec::new();
    while let Some((id, ticket)) = dispatcher.finish(&running, held).pop() {
        order.push(flows[&id]);
        (running, held) = (ticket, Duration::from_millis(held_ms[flows[&id] as usize]));
    }
    let level = &dispatcher.levels["a"];
    assert_eq!((level.used, level.waiting, level.queues.len()), (0, 0, 0));
    order
}

#[test]
fn flows_get_equal_seat_time() {
    let arrivals = [0, 0, 0, 0, 1, 1, 1, 1];
    assert_eq!(order(&arrivals, [5, 5]), [0, 1, 0, 1, 0, 1, 0, 1]);
    assert_eq!(order(&arrivals, [30, 10]), [0, 1, 1, 1, 0, 1, 0, 0]);
}

#[test]
fn wide_request_holds_its_queue_until_it_fits_or_leaves() {
    let mut dispatcher = dispatcher(&[("a", limits(20, 0, 0))]);
    // 15 % of 20 seats are 3.
    let running: Vec<_> = (0..6).map(|_| runs(&mut dispatcher, "a", 10)).collect();
    assert_eq!(running[0].width, 3);
    let wide = waits(&mut dispatcher, "a", 0, 3);
    let narrow = waits(&mut dispatcher, "a", 0, 1);
    let started = dispatcher.leave(&wide);
    assert_eq!(Vec::from_iter(started.iter().map(|one| one.0)), [narrow.id]);
}

#[test]
fn changed_or_deleted_level_still_serves_its_queue() {
    let mut dispatcher = dispatcher(&[("a", limits(0, 0, 0))]);
    let slots = [(); 2].map(|()| waits(&mut dispatcher, "a", 0, 1));
    let (id, ticket) = configure(&mut dispatcher, &[("a", limits(1, 0, 0))]).remove(0);
    assert_eq!(id, slots[0].id);
    assert_eq!(configure(&mut dispatcher, &[]), []);
    assert_eq!(dispatcher.finish(&ticket, Duration::ZERO)[0].0, slots[1].id);
}

#[test]
fn every_hand_is_dealt_and_has_distinct_queues() {
    let queuing = Queuing {
        queues: 6,
        hand_size: 3,
        ..QUEUING
    };
    let hands: BTreeSet<_> = (0..120).map(|flow| hand(flow, queuing)).collect();
    assert_eq!(hands.len(), 20);
    for hand in hands {
        assert!(
            hand[0] < hand[1] && hand[1] < hand[2] && hand[2] < 6,
            "{hand:?}"
        );
    }
}
