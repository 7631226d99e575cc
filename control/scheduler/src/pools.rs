//! Where the nodes' pools allow a pod to run: space for its new volumes, and current copies of those that it has.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::storage::{self, SELECTED_NODE, copies::PoolVolume};
use fairlead_objects::{Cache, Delta, Object, ObjectName, annotation, pools, trusted};
use k8s_openapi::api::{core::v1::PersistentVolumeClaim, storage::v1::StorageClass};

use crate::volumes::NO_SPACE;

const NO_POOL: &str = "node(s) had no pool (see `fairlead disk add`)";
const NO_REPLICATION: &str = "node(s) could not replicate (see `netctl volume pools`)";
const NO_SECOND: &str = "node(s) had no second node with capacity for a copy";
const NO_SOURCE: &str = "node(s) didn't have the claim's data source";
pub(crate) const NO_COPY: &str = "node(s) had no copy of the volume that may be used now";

/// What a pod's claims need from pools.
#[derive(Default)]
pub(crate) struct PoolNeeds {
    /// The bound claims whose volumes are replicated.
    replicated: Vec<(ObjectName, Arc<PoolVolume>)>,
    /// The claims that have neither a volume nor a node, by uid.
    new: BTreeMap<String, NewVolume>,
    /// By node.
    capacities: BTreeMap<String, i64>,
}

struct NewVolume {
    footprint_bytes: i64,
    /// The node of its data source.
    home: Option<String>,
    /// For a replicated volume, the nodes that can take a copy.
    seconds: Option<BTreeSet<String>>,
}

impl PoolNeeds {
    pub(crate) fn add_bound(&mut self, claim: &PersistentVolumeClaim, cache: &Cache) {
        let volume = cache.volume_of(claim);
        let record = volume.and_then(|volume| pools::record(volume, cache));
        if let Some(record) = record.filter(|record| record.is_replicated()) {
            self.replicated.push((claim.object_name(), record.clone()));
        }
    }

    /// # Errors
    /// Why the claim's data source cannot be used.
    pub(crate) fn add_waiting(
        &mut self,
        claim: &PersistentVolumeClaim,
        class: &StorageClass,
        cache: &Cache,
    ) -> Result<(), String> {
        let is_open = annotation(claim, SELECTED_NODE).is_none();
        let Some(parameters) = pools::parameters(class).filter(|_| is_open) else {
            return Ok(());
        };
        let name = claim.object_name().name;
        let source = pools::source(claim, cache)
            .map_err(|why| format!("persistentvolumeclaim {name:?}: {why}"))?;
        if self.new.is_empty() {
            self.capacities = pools::capacities_after_selected(cache);
        }
        let bytes = storage::requested_bytes(claim);
        let seconds = || {
            let mut nodes = pools::second_nodes(cache, Some(class), bytes, None, &[]);
            let terms = trusted::of_new_volume(claim, source.map(Arc::as_ref), cache);
            pools::keep_trusted(&mut nodes, &terms, cache);
            nodes
        };
        let volume = NewVolume {
            footprint_bytes: pools::footprint_bytes(claim, parameters),
            home: source.map(|source| source.status.primary.clone()),
            seconds: (parameters.replicas == 2).then(|| BTreeSet::from_iter(seconds())),
        };
        self.new.insert(claim.uid().to_owned(), volume);
        Ok(())
    }

    /// Checks that the volumes of all these claims can begin on a node. Claims of other drivers pass.
    pub(crate) fn check_new<'a>(
        &self,
        claims: impl Iterator<Item = &'a str>,
        node: &str,
        cache: &Cache,
    ) -> Result<(), &'static str> {
        let volumes = Vec::from_iter(claims.filter_map(|uid| self.new.get(uid)));
        if volumes.is_empty() {
            return Ok(());
        }
        let mut homes = volumes.iter().filter_map(|volume| volume.home.as_deref());
        if homes.any(|home| home != node) {
            return Err(NO_SOURCE);
        }
        let (mut all_bytes, mut second_bytes, mut choices) = (0_i64, 0_i64, Vec::new());
        for volume in volumes {
            all_bytes = all_bytes.saturating_add(volume.footprint_bytes);
            if let Some(seconds) = &volume.seconds {
                second_bytes = second_bytes.saturating_add(volume.footprint_bytes);
                choices.push(seconds);
            }
        }
        let takes_all = |(other, capacity): (&String, &i64)| {
            other != node
                && *capacity >= second_bytes
                && choices.iter().all(|it| it.contains(other))
        };
        if *self.capacities.get(node).ok_or(NO_POOL)? < all_bytes {
            Err(NO_SPACE)
        } else if choices.is_empty() {
            Ok(())
        } else if !pools::can_replicate(cache, node) {
            Err(NO_REPLICATION)
        } else if self.capacities.iter().any(takes_all) {
            Ok(())
        } else {
            Err(NO_SECOND)
        }
    }

    /// The only nodes on which all replicated volumes can be mounted; `None` if the pod has none.
    /// `is_used_on` tells whether another pod on a node has a claim.
    pub(crate) fn nodes_with_copies(
        &self,
        is_used_on: impl Fn(&ObjectName, &str) -> bool,
    ) -> Option<BTreeSet<&str>> {
        let each = self.replicated.iter().map(|(claim, record)| {
            let (primary, current) = (record.status.primary.as_str(), &record.status.current);
            let current = || current.iter().map(String::as_str);
            let mut preferred = [primary].into_iter().chain(current());
            match preferred.find(|node| !record.is_settled() || is_used_on(claim, node)) {
                Some(only) => BTreeSet::from([only]),
                None => current().collect(),
            }
        });
        each.reduce(|one, other| &one & &other)
    }
}

/// Whether a change of a record can let a pod run. Reports of progress cannot.
pub(crate) fn matters(delta: &Delta<PoolVolume>) -> bool {
    let facts = |side: &Option<Arc<PoolVolume>>| {
        let record = side.as_ref()?;
        let status = &record.status;
        let lists = [&record.spec.nodes, &status.current, &status.retired].map(Vec::clone);
        let is_ready = record.is_settled() && record.confirmed_bytes() > 0;
        Some((lists, status.primary.clone(), is_ready))
    };
    facts(&delta.previous) != facts(&delta.current)
}
