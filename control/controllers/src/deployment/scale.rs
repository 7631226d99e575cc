//! Spreading a change of `replicas` over ReplicaSets in the middle of a rollout.

use k8s_openapi::api::apps::v1::Deployment;

use super::{
    history,
    sets::{Set, Sets},
    strategy::{is_recreate, replicas},
};
use crate::workload::count;

/// Scales a Deployment that is paused or whose `replicas` changed. The rollout does not advance, and each set keeps
/// its share.
pub(super) fn spread(deployment: &Deployment, sets: &mut Sets) {
    let desired = replicas(deployment);
    let active: Vec<usize> = (0..sets.all.len())
        .filter(|i| sets.all[*i].replicas() > 0)
        .collect();
    let only = match active.len() {
        0 => sets.new.or_else(|| sets.latest()),
        1 => Some(active[0]),
        _ => None,
    };
    if let Some(index) = only {
        sets.scale(index, desired);
        return;
    }
    if sets
        .new
        .is_some_and(|new| sets.all[new].is_saturated(desired))
    {
        let new = sets.new;
        for index in active.into_iter().filter(|index| Some(*index) != new) {
            sets.scale(index, 0);
        }
        return;
    }
    if !is_recreate(deployment) {
        proportionally(deployment, sets, active);
    }
}

/// The remainder from rounding goes to the largest set. Among equal sets, growth prefers the newer and shrinking the
/// older.
fn proportionally(deployment: &Deployment, sets: &mut Sets, mut active: Vec<usize>) {
    // However large the surge, no set needs more than the Deployment's replicas.
    let useful = sets.desired.saturating_mul(count(active.len()));
    let to_add = i64::from(sets.total_max().min(useful)) - i64::from(sets.total());
    active.sort_by(|a, b| {
        let (a, b) = (&sets.all[*a], &sets.all[*b]);
        let by_age = a.created().cmp(&b.created());
        let by_age = if to_add > 0 { by_age.reverse() } else { by_age };
        b.replicas().cmp(&a.replicas()).then(by_age)
    });
    let mut added = 0;
    let mut sizes = Vec::with_capacity(active.len());
    for index in &active {
        let share = share(deployment, sets, &sets.all[*index], to_add, added);
        added += share;
        sizes.push(i64::from(sets.all[*index].replicas()) + share);
    }
    if let Some(first) = sizes.first_mut() {
        *first += to_add - added;
    }
    for (index, size) in active.into_iter().zip(sizes) {
        sets.scale(index, size.max(0).try_into().unwrap_or(i32::MAX));
    }
}

fn share(deployment: &Deployment, sets: &Sets, set: &Set, to_add: i64, added: i64) -> i64 {
    let size = set.replicas();
    let left = to_add - added;
    if size == 0 || to_add == 0 || left == 0 {
        return 0;
    }
    let fraction = if sets.desired == 0 {
        -size
    } else {
        let before = history::number(&set.object, history::MAX_REPLICAS)
            .and_then(|number| i32::try_from(number).ok())
            .or_else(|| {
                deployment
                    .status
                    .as_ref()
                    .and_then(|status| status.replicas)
            })
            .filter(|count| *count > 0)
            .unwrap_or(size);
        let exact = f64::from(size) * f64::from(sets.total_max()) / f64::from(before);
        #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
        let rounded = exact.round() as i32;
        rounded - size
    };
    if to_add > 0 {
        i64::from(fraction).min(left)
    } else {
        i64::from(fraction).max(left)
    }
}
