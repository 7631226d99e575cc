use super::*;

#[test]
fn every_map_is_either_read_only_or_the_dry_runs_own() {
    // Every new map must be added to one list. It may be shared only if no program writes to it.
    let own = [
        maps::META,
        maps::PORT_TURNS,
        maps::FLOW_COUNTS,
        maps::RECENT,
        maps::RECENT_COUNTS,
        maps::DEBTS,
        maps::WAKES,
        maps::DROP_SAMPLES,
        maps::COUNTERS,
        maps::DROPS,
    ];
    let sides = [SHARED, SMALL, FULL, BY_BACKEND, BY_SERVICE, &own];
    let mut sided: Vec<&str> = sides.concat();
    let mut all = maps::ALL.to_vec();
    sided.sort_unstable();
    all.sort_unstable();
    assert_eq!(sided, all);
}
