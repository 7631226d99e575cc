//! Writing the conditions of a status, for every kind.
//!
//! The caller makes the new condition, with the present as its `lastTransitionTime`. Most callers then need only
//! [`set`]. The others combine a rule for the time with a position in the list.

use k8s_openapi::api::apps::v1::DeploymentCondition;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscalerCondition;
use k8s_openapi::api::batch::v1::JobCondition;
use k8s_openapi::api::core::v1::{NamespaceCondition, NodeCondition, PodCondition};
use k8s_openapi::api::flowcontrol::v1::FlowSchemaCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIServiceCondition;
use serde_json::Value;

const TIME: &str = "lastTransitionTime";

/// One of Kubernetes' structs for a condition, or a condition as a JSON object.
pub trait AnyCondition {
    /// Its `type`.
    fn type_(&self) -> Option<&str>;
    /// Its `status`.
    fn status(&self) -> Option<&str>;
    /// Whether it has a `lastTransitionTime`.
    fn has_time(&self) -> bool;
    /// Gives it the `lastTransitionTime` of `other`.
    fn take_time_of(&mut self, other: &Self);
}

// The structs differ in which fields are optional. `Option::from` accepts both forms.
macro_rules! any_condition {
    ($($name:ty),*) => {$(
        impl AnyCondition for $name {
            fn type_(&self) -> Option<&str> {
                Option::<&String>::from(&self.type_).map(String::as_str)
            }

            fn status(&self) -> Option<&str> {
                Option::<&String>::from(&self.status).map(String::as_str)
            }

            fn has_time(&self) -> bool {
                Option::<&Time>::from(&self.last_transition_time).is_some()
            }

            fn take_time_of(&mut self, other: &Self) {
                self.last_transition_time.clone_from(&other.last_transition_time);
            }
        }
    )*};
}

any_condition!(
    APIServiceCondition,
    Condition,
    DeploymentCondition,
    FlowSchemaCondition,
    HorizontalPodAutoscalerCondition,
    JobCondition,
    NamespaceCondition,
    NodeCondition,
    PodCondition
);

impl AnyCondition for Value {
    fn type_(&self) -> Option<&str> {
        self["type"].as_str()
    }

    fn status(&self) -> Option<&str> {
        self["status"].as_str()
    }

    fn has_time(&self) -> bool {
        self[TIME].is_string()
    }

    fn take_time_of(&mut self, other: &Self) {
        self[TIME] = other[TIME].clone();
    }
}

/// Sets a condition in the place of the one of its type, or at the end. Its time changes only with its status.
pub fn set<C: AnyCondition>(conditions: &mut Vec<C>, mut new: C) {
    keep_time(&mut new, conditions.iter());
    put(conditions, new);
}

/// As [`set`], but the condition moves to the end.
pub fn set_last<C: AnyCondition>(conditions: &mut Vec<C>, mut new: C) {
    keep_time(&mut new, conditions.iter());
    put_last(conditions, new);
}

/// If one of the `known` conditions has the same type and status, and has a time, `new` gets that time.
pub fn keep_time<'a, C: AnyCondition + 'a>(new: &mut C, known: impl IntoIterator<Item = &'a C>) {
    keep_time_or_none(new, known.into_iter().filter(|old| old.has_time()));
}

/// As [`keep_time`], but a missing time stays missing. An unchanged condition then causes no write, whoever wrote it.
pub fn keep_time_or_none<'a, C: AnyCondition + 'a>(
    new: &mut C,
    known: impl IntoIterator<Item = &'a C>,
) {
    let is_same = |old: &&C| old.type_() == new.type_() && old.status() == new.status();
    if let Some(old) = known.into_iter().find(is_same) {
        new.take_time_of(old);
    }
}

/// Puts a condition, with the time that it has, in the place of the one of its type, or at the end.
pub fn put<C: AnyCondition>(conditions: &mut Vec<C>, new: C) {
    match conditions.iter_mut().find(|old| old.type_() == new.type_()) {
        Some(old) => *old = new,
        None => conditions.push(new),
    }
}

/// As [`put`], but the condition moves to the end.
pub fn put_last<C: AnyCondition>(conditions: &mut Vec<C>, new: C) {
    conditions.retain(|old| old.type_() != new.type_());
    conditions.push(new);
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;
    use serde_json::{from_value, json};

    use super::*;

    /// Reads `TYPE STATUS YEAR, …`. The year may be missing.
    fn list<C: DeserializeOwned>(text: &str) -> Vec<C> {
        let condition = |text: &str| {
            let words = Vec::from_iter(text.split(' '));
            let mut one =
                json!({"type": words[0], "status": words[1], "reason": "", "message": ""});
            if let Some(year) = words.get(2) {
                one[TIME] = format!("{year}-01-01T00:00:00Z").into();
            }
            from_value(one).unwrap()
        };
        text.split_terminator(", ").map(condition).collect()
    }

    /// Each case writes `A True 2020`.
    fn check<C: AnyCondition + Debug + DeserializeOwned + PartialEq>(may_lack_time: bool) {
        type Write<C> = fn(&mut Vec<C>, C);
        let set_or_none: Write<C> = |conditions, mut new| {
            keep_time_or_none(&mut new, conditions.iter());
            put(conditions, new);
        };
        let both = "A True 2001, B True 2002";
        let mut cases: Vec<(Write<C>, &str, &str)> = vec![
            (set, "", "A True 2020"),
            (set, "B True 2002", "B True 2002, A True 2020"),
            (set, both, both),
            (set, "A False 2001, B True 2002", "A True 2020, B True 2002"),
            (set_or_none, both, both),
            (set_last, both, "B True 2002, A True 2001"),
            (put, both, "A True 2020, B True 2002"),
            (put_last, both, "B True 2002, A True 2020"),
        ];
        if may_lack_time {
            cases.push((set, "A True", "A True 2020"));
            cases.push((set_or_none, "A False", "A True 2020"));
        }
        for (write, before, after) in cases {
            let mut conditions = list(before);
            write(&mut conditions, list("A True 2020").remove(0));
            assert_eq!(conditions, list::<C>(after), "{before}");
        }
    }

    #[test]
    fn time_changes_only_with_the_status_in_every_form() {
        check::<Condition>(false);
        check::<DeploymentCondition>(true);
        check::<PodCondition>(true);
        check::<Value>(true);
    }

    #[test]
    fn unchanged_condition_can_stay_without_a_time() {
        let known = list::<PodCondition>("A True");
        let mut new: PodCondition = list("A True 2020").remove(0);
        keep_time_or_none(&mut new, &known);
        assert_eq!(new, known[0]);
    }
}
