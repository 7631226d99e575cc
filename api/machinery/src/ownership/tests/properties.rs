//! Random histories of applies and patches. A failure prints its seed.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};

use super::{Live, Managers, widgets};
use crate::ownership::changes::Changes;

const MANAGERS: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 8;

fn for_each_seed(check: impl Fn(&mut StdRng, Live)) {
    let widgets = widgets();
    for seed in 0..100 {
        println!("seed {seed}");
        check(&mut StdRng::seed_from_u64(seed), Live::new(&widgets));
    }
}

/// A random subset in a random order.
fn some<T>(random: &mut StdRng, mut all: Vec<T>) -> Vec<T> {
    all.shuffle(random);
    all.truncate(random.random_range(0..=all.len()));
    all
}

fn attributes(random: &mut StdRng) -> Value {
    some(random, vec!["size", "color"])
        .into_iter()
        .map(|key| (key, random.random_range(0..2)))
        .collect()
}

fn widget(random: &mut StdRng) -> Value {
    let mut parts = Vec::new();
    for id in some(random, vec![1, 2, 3]) {
        let mut part = attributes(random);
        part["id"] = id.into();
        parts.push(part);
    }
    let inner = if random.random() {
        attributes(random)
    } else {
        json!(1)
    };
    let members = vec![
        ("parts", json!(parts)),
        ("tags", json!(some(random, vec![1, 2, 3, 4]))),
        ("whole", attributes(random)),
        ("free", json!({"inner": inner})),
    ];
    some(random, members).into_iter().collect()
}

/// Whether `live` has all values of `applied`, with list items in the same order.
fn contains(live: &Value, applied: &Value) -> bool {
    match (live, applied) {
        (Value::Object(_), Value::Object(members)) => members
            .iter()
            .all(|(key, value)| contains(&live[key], value)),
        (Value::Array(live), Value::Array(items)) => {
            let mut rest = live.iter();
            items
                .iter()
                .all(|item| rest.any(|live| contains(live, item)))
        }
        _ => live == applied,
    }
}

#[test]
fn forced_apply_takes_effect_and_is_idempotent() {
    for_each_seed(|random, mut live| {
        for _ in 0..STEPS {
            if random.random() {
                live.patch("updater", widget(random));
            }
            let (manager, applied) = (MANAGERS[random.random_range(0..3)], widget(random));
            live.apply(manager, applied.clone(), true).unwrap();
            assert!(contains(&live.at(""), &applied), "{live:?} lacks {applied}");
            let before = live.clone();
            live.apply(manager, applied, false).unwrap();
            assert_eq!(live, before);

            let existing = Changes::between(&live.resource, None, &live.at(""))
                .written
                .paths();
            for entry in Managers::decode(&live.managed).unwrap().0 {
                assert!(
                    entry
                        .fields
                        .paths()
                        .iter()
                        .all(|path| existing.contains(path)),
                    "{live:?}"
                );
            }
        }
    });
}

#[test]
fn apply_conflicts_exactly_if_force_would_take_a_field() {
    for_each_seed(|random, mut live| {
        for _ in 0..STEPS {
            let (manager, applied) = (MANAGERS[random.random_range(0..3)], widget(random));
            let others = |live: &Live| {
                let mut owners = live.owners();
                owners.retain(|owner| !owner.starts_with(&format!("{manager:?}")));
                owners
            };
            let mut forced = live.clone();
            forced.apply(manager, applied.clone(), true).unwrap();
            let takes = others(&forced) != others(&live);
            assert_eq!(
                live.apply(manager, applied, false).is_err(),
                takes,
                "{live:?} {forced:?}"
            );
            assert!(takes || live == forced);
        }
    });
}

#[test]
fn nothing_remains_after_all_managers_withdraw() {
    for_each_seed(|random, mut live| {
        live.apply("a", json!({}), false).unwrap();
        let empty = live.object.clone();
        for _ in 0..STEPS {
            live.apply(MANAGERS[random.random_range(0..3)], widget(random), true)
                .unwrap();
        }
        for manager in MANAGERS {
            live.apply(manager, json!({}), false).unwrap();
        }
        assert_eq!((live.object, live.managed.as_str()), (empty, ""));
    });
}
