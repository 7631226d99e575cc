use std::net::Ipv4Addr;

use super::*;

const CAPACITY: usize = 8_192;

fn location(number: u32) -> Location {
    (0, Ipv4Addr::from_bits(number).into())
}

/// Client 0 stands for the cache.
fn grant(ledger: &mut Ledger, client: u8, number: u32, pattern: u64, until: u32) -> Granted {
    let key = Key {
        location: location(number),
        pattern,
        client: (client != 0).then(|| [10, 244, 0, client].into()),
    };
    ledger.grant(key, &"example.com".into(), until)
}

#[test]
fn address_lasts_as_long_as_its_longest_lease() {
    let mut ledger = Ledger::new(CAPACITY);
    for (client, pattern, until) in [(1, 7, 60), (1, 7, 10), (2, 7, 30), (2, 8, 20)] {
        assert_eq!(grant(&mut ledger, client, 1, pattern, until), Granted::Yes);
    }
    grant(&mut ledger, 1, 2, 9, 60);
    for (now, locations, expected) in [
        (19, 0, vec![(7, 60), (8, 20)]),
        (20, 1, vec![(7, 60)]),
        (59, 1, vec![(7, 60)]),
        (60, 2, vec![]),
    ] {
        assert_eq!(ledger.expire(now).len(), locations, "{now}");
        assert_eq!(Vec::from_iter(ledger.slots(location(1))), expected, "{now}");
    }
    assert!(ledger.of_clients.is_empty());
}

#[test]
fn flood_displaces_only_the_flooders_oldest_leases() {
    let mut ledger = Ledger::new(CAPACITY);
    // Both clients get the addresses below 100.
    for number in 0..100 {
        grant(&mut ledger, 1, number, 7, 10);
    }
    for number in 0..20_000 {
        assert_ne!(grant(&mut ledger, 2, number, 7, 3_600), Granted::No);
    }
    let share = (CAPACITY - 100) / SHARE_DIVISOR;
    assert_eq!(ledger.len(), 100 + share);
    for number in 0..100 {
        assert_eq!(ledger.slots(location(number)), [(7, 10)].into());
    }
    assert_eq!(grant(&mut ledger, 1, 100, 7, 10), Granted::Yes);
    // A lease that is asked for again becomes the newest.
    let oldest = 20_000 - u32::try_from(share).unwrap();
    assert_eq!(grant(&mut ledger, 2, oldest, 7, 3_600), Granted::Yes);
    let granted = grant(&mut ledger, 2, 20_000, 7, 3_600);
    assert!(matches!(granted, Granted::Instead(lost) if lost.location == location(oldest + 1)));
}

#[test]
fn full_ledger_refuses_newcomers_until_leases_end() {
    let mut ledger = Ledger::new(2 * SHARE_MIN);
    for client in [0, 1] {
        for number in 0..1_000 {
            grant(&mut ledger, client, number, 7, 10);
        }
    }
    assert_eq!(ledger.len(), 2 * SHARE_MIN);
    assert_eq!(grant(&mut ledger, 0, 1_000, 7, 10), Granted::No);
    assert_eq!(grant(&mut ledger, 2, 1_000, 7, 10), Granted::No);
    ledger.expire(10);
    assert_eq!(grant(&mut ledger, 2, 1_000, 7, 20), Granted::Yes);
}

#[test]
fn newcomer_takes_its_least_share_from_the_largest_clients() {
    let mut ledger = Ledger::new(CAPACITY);
    let mut clients = 1..100;
    while ledger.len() < CAPACITY {
        let client = clients.next().unwrap();
        for number in 0..1_100 {
            grant(&mut ledger, client, number, 7, 10);
        }
    }
    let counts = |ledger: &Ledger| {
        let of = |client: u8| ledger.of_clients[&Some(IpAddr::from([10, 244, 0, client]))].len();
        [of(1), of(5)]
    };
    let before = counts(&ledger);
    for number in 2_000..3_000 {
        assert_ne!(grant(&mut ledger, 200, number, 8, 10), Granted::No);
    }
    let own = ledger.iter().filter(|(key, _)| key.pattern == 8);
    assert_eq!((own.count(), ledger.len()), (SHARE_MIN, CAPACITY));
    let after = counts(&ledger);
    assert!(after[0] < before[0] && after[1] == before[1], "{after:?}");
}

#[test]
fn only_uncovered_slots_of_the_map_are_adopted() {
    let mut ledger = Ledger::new(CAPACITY);
    grant(&mut ledger, 1, 1, 7, 60);
    grant(&mut ledger, 1, 1, 8, 60);
    let held = Slots::from([(7, 60), (8, 90), (9, 30)]);
    ledger.adopt(location(1), &held);
    assert_eq!(ledger.slots(location(1)), held);
    assert_eq!(ledger.len(), 4);
}
