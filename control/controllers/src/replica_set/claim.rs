//! Who controls an object, and who may take it over.

use std::{borrow::Cow, collections::BTreeMap};

use fairlead_api::selector::LabelSelector;
use fairlead_objects::{Delta, Object, ObjectName, Table, any_controller};
use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        batch::v1::Job,
        core::v1::ReplicationController,
    },
    apimachinery::pkg::apis::meta::v1::{self, ObjectMeta, OwnerReference},
};

use crate::workload::{Identity, identity};

/// An object that controls others by a label selector.
pub(crate) trait Selecting: Object {
    fn selector(&self) -> Cow<'_, v1::LabelSelector>;
}

impl Selecting for Deployment {
    fn selector(&self) -> Cow<'_, v1::LabelSelector> {
        Cow::Borrowed(&self.spec.selector)
    }
}

impl Selecting for ReplicaSet {
    fn selector(&self) -> Cow<'_, v1::LabelSelector> {
        Cow::Borrowed(&self.spec.selector)
    }
}

impl Selecting for DaemonSet {
    fn selector(&self) -> Cow<'_, v1::LabelSelector> {
        Cow::Borrowed(&self.spec.selector)
    }
}

impl Selecting for StatefulSet {
    fn selector(&self) -> Cow<'_, v1::LabelSelector> {
        Cow::Borrowed(&self.spec.selector)
    }
}

impl Selecting for Job {
    fn selector(&self) -> Cow<'_, v1::LabelSelector> {
        let selector = self.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        selector.map(Cow::Borrowed).unwrap_or_default()
    }
}

impl Selecting for ReplicationController {
    fn selector(&self) -> Cow<'_, v1::LabelSelector> {
        Cow::Owned(v1::LabelSelector {
            match_labels: self.spec.as_ref().and_then(|spec| spec.selector.clone()),
            match_expressions: None,
        })
    }
}

/// The changes of ownership that a plan asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) adopt: Vec<Identity>,
    pub(crate) release: Vec<Identity>,
}

/// The objects of its namespace that `owner` controls or might adopt.
pub(crate) fn candidates<'a, K: Object>(
    owner: &'a impl Object,
    objects: &'a Table<K>,
) -> Vec<&'a K> {
    let namespace = owner.namespace_name();
    let controlled = objects.controlled_by(namespace, owner.uid());
    controlled
        .chain(objects.orphans_in(namespace))
        .map(AsRef::as_ref)
        .collect()
}

/// The objects that are `owner`'s once the returned claims are carried out. It adopts an orphan only if
/// `is_wanted`. An empty selector adopts nothing and releases nothing.
pub(crate) fn sort<'a, K: Object>(
    owner: &impl Selecting,
    objects: &[&'a K],
    is_wanted: impl Fn(&K) -> bool,
) -> (Vec<&'a K>, Claims) {
    let (mut owned, mut claims) = (Vec::new(), Claims::default());
    let selector = parsed(owner).filter(|_| !owner.is_terminating());
    let is_selected = |object: &K| Some(matches(selector.as_ref()?, object));
    for &object in objects {
        match any_controller(object) {
            Some(controller) if controller.uid != owner.uid() => {}
            Some(_) if is_selected(object) == Some(false) => claims.release.push(identity(object)),
            Some(_) => owned.push(object),
            None if !object.is_terminating()
                && is_wanted(object)
                && is_selected(object) == Some(true) =>
            {
                claims.adopt.push(identity(object));
                owned.push(object);
            }
            None => {}
        }
    }
    (owned, claims)
}

/// The owners of kind `K` that controlled the object `name` before a change, or do after it.
pub(crate) fn controllers<K: Object, O: Object>(
    name: &ObjectName,
    delta: &Delta<O>,
) -> Vec<ObjectName> {
    let owners = delta
        .sides()
        .filter_map(|object| controller(object.as_ref(), K::KIND));
    let mut names: Vec<_> = owners
        .map(|owner| ObjectName::new(&name.namespace, &owner.name))
        .collect();
    names.dedup();
    names
}

/// As [`controllers`], and the `candidates` that select the object if it is an orphan.
pub(crate) fn claimants<K: Selecting, O: Object>(
    name: &ObjectName,
    delta: &Delta<O>,
    candidates: &Table<K>,
) -> Vec<ObjectName> {
    let mut names = controllers::<K, O>(name, delta);
    if let Some(orphan) = delta
        .current
        .as_deref()
        .filter(|object| any_controller(*object).is_none())
    {
        let selecting = candidates
            .in_namespace(&name.namespace)
            .filter(|owner| selects(owner.as_ref(), orphan));
        names.extend(selecting.map(|owner| owner.object_name()));
    }
    names
}

/// Whether `owner` selects `object`. A selector that is empty or cannot be read selects nothing.
pub(crate) fn selects(owner: &impl Selecting, object: &impl Object) -> bool {
    parsed(owner).is_some_and(|selector| matches(&selector, object))
}

fn parsed(owner: &impl Selecting) -> Option<LabelSelector> {
    LabelSelector::from_object(&owner.selector())
        .ok()
        .filter(|selector| !selector.is_empty())
}

fn matches(selector: &LabelSelector, object: &impl Object) -> bool {
    selector.matches(
        object
            .metadata()
            .labels
            .as_ref()
            .unwrap_or(&BTreeMap::new()),
    )
}

/// The owner that controls an object, if it is of this kind.
pub(crate) fn controller<'a>(object: &'a impl Object, kind: &str) -> Option<&'a OwnerReference> {
    any_controller(object).filter(|owner| owner.kind == kind)
}

/// Makes `owner` the controller, unless there is one by now.
pub(crate) fn adopt(metadata: &mut ObjectMeta, owner: &OwnerReference) {
    let owners = metadata.owner_references.get_or_insert_default();
    if !owners.iter().any(|owner| owner.controller == Some(true)) {
        owners.push(owner.clone());
    }
}

/// Takes an owner off.
pub(crate) fn release(metadata: &mut ObjectMeta, uid: &str) {
    if let Some(owners) = &mut metadata.owner_references {
        owners.retain(|owner| owner.uid != uid);
        if owners.is_empty() {
            metadata.owner_references = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use control_fixtures::{pod, workload};
    use fairlead_objects::Cache;
    use serde_json::json;

    use super::*;

    #[test]
    fn candidates_are_own_pods_and_orphans_of_the_namespace() {
        let orphan = || json!({"metadata": {"ownerReferences": null}});
        let far = || json!({"metadata": {"namespace": "zoo"}});
        let other =
            json!({"apiVersion": "v1", "kind": "Any", "name": "x", "uid": "x", "controller": true});
        let foreign = || json!({"metadata": {"ownerReferences": [other]}});
        let mut pods = Cache::with(
            [],
            [
                pod("own", &[]),
                pod("orphan", &[orphan()]),
                pod("far", &[far()]),
                pod("far-orphan", &[far(), orphan()]),
                pod("adopted", &[orphan()]),
                pod("released", &[foreign()]),
            ],
        )
        .pods;
        for changed in [pod("adopted", &[foreign()]), pod("released", &[orphan()])] {
            pods.set(changed.object_name(), Some(Arc::new(changed)));
        }
        let set: ReplicaSet = workload(&[]);
        let found = candidates(&set, &pods).into_iter().map(|pod| pod.uid());
        assert_eq!(Vec::from_iter(found), ["own", "orphan", "released"]);
    }
}
