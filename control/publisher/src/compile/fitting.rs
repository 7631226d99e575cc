//! Decides which pods give way when a node's pods and their objects exceed what one message may hold.

use std::collections::BTreeSet;

use fairlead_api::shares::sort_in_turns;
use fairlead_objects::{Cache, pod_state::has_ended};
use k8s_openapi::api::core::v1::Pod;

use super::{devices, storage};
use crate::{
    crowded_out::has_begun,
    keys::{ObjectKey, PodKey},
    published_pod::PublishedPod,
    state::Workload,
};

/// What a message adds to a pod's JSON, or to an object's JSON and names.
const FRAMING_BYTES: usize = 128;

/// Removes the pods that find no capacity within `most` bytes, and the objects that only they need. Returns those pods.
pub(super) fn fit(cache: &Cache, workload: &mut Workload, most: usize) -> Vec<PodKey> {
    let object_bytes = |key: &ObjectKey| {
        let json = workload.objects.get(key);
        json.map_or(0, |json| {
            json.len() + key.1.len() + key.2.len() + FRAMING_BYTES
        })
    };
    let of_pods = workload.pods.values().map(|pod| pod.bytes + FRAMING_BYTES);
    let of_objects = workload.objects.keys().map(object_bytes);
    if of_pods.chain(of_objects).sum::<usize>() <= most {
        return Vec::new();
    }
    // What a pod adds to a state that has the objects `known`.
    let cost = |pod: &PublishedPod, needs: &BTreeSet<ObjectKey>, known: &BTreeSet<ObjectKey>| {
        let new = needs.difference(known).map(object_bytes);
        pod.bytes + FRAMING_BYTES + new.sum::<usize>()
    };
    let mut pods = Vec::from_iter(&workload.pods);
    pods.sort_by_key(|(_, pod)| precedence(pod.object()));
    let (mut demands, mut needed) = (Vec::new(), BTreeSet::new());
    for (key, pod) in pods {
        let needs = needs(cache, pod);
        let bytes = cost(pod, &needs, &needed);
        needed.extend(needs.iter().cloned());
        demands.push((key, bytes, pod, needs));
    }
    sort_in_turns(&mut demands, |&(key, bytes, ..)| (key.0.as_str(), bytes));
    let (mut capacity, mut kept, mut left_out) = (most, BTreeSet::new(), Vec::new());
    for (key, _, pod, needs) in demands {
        match capacity.checked_sub(cost(pod, &needs, &kept)) {
            Some(rest) => {
                capacity = rest;
                kept.extend(needs);
            }
            None => left_out.push(key.clone()),
        }
    }
    for key in &left_out {
        workload.pods.remove(key);
    }
    for key in needed.difference(&kept) {
        workload.objects.remove(key);
    }
    left_out
}

/// A namespace keeps its running pods longest, then the waiting ones, and of each the oldest.
fn precedence(pod: &Pod) -> (bool, bool, Option<jiff::Timestamp>) {
    let created = pod.metadata.creation_timestamp.as_ref();
    (has_ended(pod), !has_begun(pod), created.map(|time| time.0))
}

/// The objects of a pod whose size its namespace decides.
fn needs(cache: &Cache, pod: &PublishedPod) -> BTreeSet<ObjectKey> {
    let references = pod.references.iter().cloned();
    references
        .chain(storage::secrets(cache, pod.object()))
        .chain(storage::claims(pod.object()))
        .chain(devices::claims(pod.object()))
        .collect()
}
