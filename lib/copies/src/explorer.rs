//! Runs the rules against a model of DRBD, in every order of steps, messages and a few faults.
//!
//! A slow agent, a lost session and a long partition need no fault: their next events just come later. The control
//! plane fails over whenever the record allows it, also if the primary is well.

mod pair;
mod world;

use std::collections::{HashMap, HashSet};

use self::world::{Event, FAULTS, Flaw, PROGRESS, Rules, World};

/// A state, and how it was first reached.
struct Visit {
    world: World,
    faults: u8,
    after: Option<(usize, Event)>,
}

/// Searches breadth first, so each trace is a shortest one. Returns up to about `states_max` states, or the trace to a
/// lost write.
fn explore(rules: &Rules, faults_max: u8, states_max: usize) -> Result<Vec<Visit>, String> {
    let mut visits = vec![Visit {
        world: World::healthy(),
        faults: 0,
        after: None,
    }];
    let mut fewest_faults = HashMap::from([(World::healthy(), 0)]);
    let mut index = 0;
    while index < visits.len() && visits.len() < states_max {
        let (world, spent) = (visits[index].world, visits[index].faults);
        let free = PROGRESS.iter().map(|event| (*event, spent));
        let costly = FAULTS.iter().map(|event| (*event, spent + 1));
        for (event, faults) in free.chain(costly).filter(|it| it.1 <= faults_max) {
            let Some(world) = world.after(event, rules) else {
                continue;
            };
            let fewest = fewest_faults.entry(world).or_insert(u8::MAX);
            if *fewest <= faults {
                continue;
            }
            *fewest = faults;
            visits.push(Visit {
                world,
                faults,
                after: Some((index, event)),
            });
            if let Some(loss) = world.loss(rules) {
                return Err(trace(loss, &visits, visits.len() - 1, rules));
            }
        }
        index += 1;
    }
    Ok(visits)
}

fn trace(what: &str, visits: &[Visit], last: usize, rules: &Rules) -> String {
    let (mut lines, mut index) = (Vec::new(), last);
    while let Some((before, event)) = visits[index].after {
        lines.push(visits[before].world.describe(event, rules));
        index = before;
    }
    lines.reverse();
    let (events, world) = (lines.join("\n  "), visits[last].world);
    format!("{what} after:\n  {events}\n{world:#?}")
}

/// Whether the volume becomes healthy if no further fault comes. `good` remembers the states from which it does.
fn recovers(mut world: World, rules: &Rules, good: &mut HashSet<World>) -> bool {
    let mut path = Vec::new();
    while !good.contains(&world) {
        if path.contains(&world) {
            return false;
        }
        path.push(world);
        match PROGRESS.iter().find_map(|it| world.after(*it, rules)) {
            Some(next) => world = next,
            None if world.is_healthy() => break,
            None => return false,
        }
    }
    good.extend(path);
    true
}

fn explore_soundly(rules: &Rules, faults_max: u8, states_max: usize) -> Vec<Visit> {
    let visits = explore(rules, faults_max, states_max).unwrap_or_else(|trace| panic!("{trace}"));
    let (count, is_whole) = (visits.len(), visits.len() < states_max);
    println!("{count} states with up to {faults_max} faults; complete: {is_whole}");
    visits
}

#[test]
fn no_order_of_events_loses_an_acknowledged_write() {
    let rules = Rules::new(None);
    let (faults_max, states_max) = testbed::by_suite((3, 200_000), (5, 4_000_000));
    for faults in 1..=faults_max {
        explore_soundly(&rules, faults, states_max);
    }
}

#[test]
fn volume_heals_once_the_faults_end() {
    let (rules, mut good) = (Rules::new(None), HashSet::new());
    let (faults_max, states_max) = testbed::by_suite((2, 100_000), (4, 2_000_000));
    let visits = explore_soundly(&rules, faults_max, states_max);
    for (index, visit) in visits.iter().enumerate() {
        let heals = recovers(visit.world, &rules, &mut good);
        assert!(heals, "{}", trace("it never heals", &visits, index, &rules));
    }
}

#[test]
fn each_safeguard_is_needed() {
    for flaw in [
        Flaw::NoFencing,
        Flaw::ResumesWithoutDetaching,
        Flaw::TrustsReattachedCopy,
    ] {
        let found = explore(&Rules::new(Some(flaw)), 2, usize::MAX).err();
        let trace = found.unwrap_or_else(|| panic!("{flaw:?} loses no write"));
        println!("{flaw:?}: {trace}");
    }
}
