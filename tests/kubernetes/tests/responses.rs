//! Runs the cases on one system.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::{env, fs, thread};

use anyhow::Result;
use serde_json::{Value, json};

use crate::cases::{Case, Common, Subject, short_hash};
use crate::system::{Kind, System};
use crate::{objects, pods};

/// Most of a pod's time is spent waiting.
const PODS_AT_ONCE: usize = 12;

/// One response for each case, or why there is none. If `FAIRLEAD_ANSWERS` names a folder, the responses are kept there,
/// and only new or changed cases run.
pub(crate) fn of(kind: Kind, common: &Common, cases: &[Case]) -> Result<Vec<Result<Value>>> {
    let file = env::var_os("FAIRLEAD_ANSWERS").map(PathBuf::from);
    let file = file.map(|folder| folder.join(format!("{kind:?}.json")));
    let mut known: BTreeMap<String, Value> = match file.as_ref().map(fs::read) {
        Some(Ok(bytes)) => serde_json::from_slice(&bytes)?,
        Some(Err(_)) | None => BTreeMap::new(),
    };
    let key = |case: &Case| {
        format!(
            "{} {}",
            case.name,
            short_hash(&json!(case.subject).to_string())
        )
    };
    let missing = Vec::from_iter(cases.iter().filter(|case| !known.contains_key(&key(case))));
    let mut failures = BTreeMap::new();
    if !missing.is_empty() {
        for (case, outcome) in run(&System::start("judge", kind, common)?, common, &missing)? {
            match outcome {
                Ok(response) => drop(known.insert(key(case), response)),
                Err(error) => drop(failures.insert(key(case), error.context(format!("{kind:?}")))),
            }
        }
    }
    if let Some(file) = file {
        fs::write(file, serde_json::to_vec(&known)?)?;
    }
    let look_up = |key: String| {
        failures
            .remove(&key)
            .map_or_else(|| Ok(known[&key].clone()), Err)
    };
    Ok(cases.iter().map(key).map(look_up).collect())
}

fn run<'a>(
    system: &System,
    common: &Common,
    cases: &[&'a Case],
) -> Result<Vec<(&'a Case, Result<Value>)>> {
    let (queue, outcomes) = (Mutex::new(cases.iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no panic").next().copied();
    thread::scope(|scope| {
        for _ in 0..PODS_AT_ONCE {
            scope.spawn(|| {
                while let Some(case) = next() {
                    if let Subject::Pod(pod) = &case.subject {
                        let outcome = pods::observe(system, common, &case.name, pod);
                        outcomes.lock().expect("no panic").push((case, outcome));
                    }
                }
            });
        }
    });
    let mut outcomes = outcomes.into_inner().expect("no panic");
    // The objects' pods name images that do not exist. No node must try to pull them.
    let taint = json!({"spec": {"taints": [{"key": "closed", "effect": "NoSchedule"}]}});
    system.api.ok("MERGE", "/api/v1/nodes/node-1", &taint)?;
    for case in cases {
        if let Subject::Object(object) = &case.subject {
            outcomes.push((case, objects::observe(&system.api, object)));
        }
    }
    Ok(outcomes)
}
