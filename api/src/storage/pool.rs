//! The thin pools of nodes, and the classes whose volumes lie in them.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    ClusterResourceScope,
    api::core::v1::PersistentVolume,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta},
};
use serde::{Deserialize, Serialize};

use super::copies::PoolVolume;
use crate::duration;
use crate::network::{GROUP, VERSION, is_default, kind};

/// The provisioner in a StorageClass, and the driver in its volumes and snapshots.
pub const DRIVER: &str = "pool.fairlead.io";
/// The finalizer that keeps a PoolVolume until its nodes have deleted the data.
pub const FINALIZER: &str = "pool.fairlead.io/data";
/// The LVM volume group on each node.
pub const VOLUME_GROUP: &str = "fairlead";
/// The thin pool in that group.
pub const THIN_POOL: &str = "pool";
/// The file in the agent's data directory that says that the node has a pool.
pub const MARKER_FILE: &str = "pool";

const MINUTE: Duration = Duration::from_secs(60);

kind! {
    /// A node's LVM thin pool, which holds volumes. The object has the node's name, and appears after
    /// `fairlead disk add`. [topic: docs/reference/storage/storage-pools.md]
    StoragePool, "storagepools", StoragePoolSpec, StoragePoolStatus
}

/// The administrator's settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoragePoolSpec {
    /// The limit on the total size of the pool's volumes and snapshots, as a percentage of the pool's size, from 1
    /// to 10000. Defaults to 100. With more than 100, the pool can become full, and then writes to all its volumes
    /// fail.
    #[serde(skip_serializing_if = "is_default")]
    pub overcommit_percent: Option<u32>,
}

/// The pool's size, use and faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoragePoolStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The space for data.
    pub size_bytes: i64,
    /// The space that holds written data.
    pub used_bytes: i64,
    /// The sum of the sizes of its volumes and snapshots.
    pub promised_bytes: i64,
    /// How full the pool's own metadata is.
    pub metadata_percent: u32,
    /// Why the pool takes no new volume, and what to do.
    #[serde(skip_serializing_if = "is_default")]
    pub problem: String,
    /// Why it takes no replicated volume, such as a missing module or package.
    #[serde(skip_serializing_if = "is_default")]
    pub replication_problem: String,
    /// Ready: whether it takes new volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl StoragePool {
    /// `spec.overcommitPercent`, or its default.
    pub fn overcommit_percent(&self) -> u32 {
        self.spec.overcommit_percent.unwrap_or(100)
    }

    /// What the pool can promise beyond `promised_bytes`.
    pub fn capacity_bytes(&self, promised_bytes: i64) -> i64 {
        if !self.status.problem.is_empty() {
            return 0;
        }
        let percent = i64::from(self.overcommit_percent());
        let limit = self.status.size_bytes.saturating_mul(percent) / 100;
        limit.saturating_sub(promised_bytes).max(0)
    }

    /// Whether it can hold a copy of a replicated volume.
    pub fn can_replicate(&self) -> bool {
        self.status.problem.is_empty() && self.status.replication_problem.is_empty()
    }
}

/// The space that these volumes can take in a node's pool.
pub fn promised_bytes<'a>(volumes: impl IntoIterator<Item = &'a PoolVolume>, node: &str) -> i64 {
    let held = volumes.into_iter().filter(|volume| volume.concerns(node));
    held.map(PoolVolume::footprint_bytes)
        .fold(0, i64::saturating_add)
}

/// The name of the PoolVolume behind a PersistentVolume; `None` for other volumes.
pub fn handle(volume: &PersistentVolume) -> Option<&str> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    (source.driver == DRIVER).then_some(source.volume_handle.as_str())
}

/// The `parameters` of a StorageClass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parameters {
    /// 1 or 2.
    pub replicas: u32,
    /// How long a copy may stay away before another is made; 0 for ever.
    pub rebuild_after_seconds: u64,
    /// The time between two comparisons of the copies; 0 for none.
    pub verify_every_seconds: u64,
}

impl Parameters {
    /// Reads them, and fills in the defaults.
    ///
    /// # Errors
    /// The first bad key, and the rule that it breaks.
    pub fn parse(given: &BTreeMap<String, String>) -> Result<Self, (&str, &'static str)> {
        let mut parameters = Self {
            replicas: 1,
            rebuild_after_seconds: 600,
            verify_every_seconds: 7 * 24 * 3600,
        };
        for (key, value) in given {
            let seconds = || period_seconds(value).map_err(|rule| (key.as_str(), rule));
            match (key.as_str(), value.as_str()) {
                ("replicas", "1") => parameters.replicas = 1,
                ("replicas", "2") => parameters.replicas = 2,
                (key @ "replicas", _) => return Err((key, "must be 1 or 2")),
                ("rebuildAfter", _) => parameters.rebuild_after_seconds = seconds()?,
                ("verifyEvery", _) => parameters.verify_every_seconds = seconds()?,
                (key, _) => {
                    let rule = "the parameters are replicas, rebuildAfter and verifyEvery";
                    return Err((key, rule));
                }
            }
        }
        match given.keys().find(|key| *key != "replicas") {
            Some(key) if parameters.replicas == 1 => Err((key.as_str(), "needs replicas: \"2\"")),
            _ => Ok(parameters),
        }
    }
}

fn period_seconds(text: &str) -> Result<u64, &'static str> {
    match duration::parse(text) {
        _ if text == "never" => Ok(0),
        Ok(period) if period >= MINUTE => Ok(period.as_secs()),
        _ => Err("must be never, or a duration of at least 1m, such as 10m or 7d"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_promises_more_than_its_size_only_if_told_to() {
        for (percent, problem, expected) in [
            (None, "", 400),
            (Some(200), "", 1400),
            (Some(50), "", 0),
            (None, "the pool is full", 0),
        ] {
            let mut pool = StoragePool::default();
            pool.spec.overcommit_percent = percent;
            pool.status.size_bytes = 1000;
            pool.status.problem = problem.to_owned();
            assert_eq!(pool.capacity_bytes(600), expected, "{percent:?} {problem}");
        }
    }

    #[test]
    fn parameters_have_defaults_and_name_their_fault() {
        for (given, expected) in [
            ("", Ok((1, 600))),
            ("replicas=2 rebuildAfter=1h", Ok((2, 3600))),
            ("replicas=2 rebuildAfter=never", Ok((2, 0))),
            ("replicas=3", Err("replicas")),
            ("replicas=2 verifyEvery=5s", Err("verifyEvery")),
            ("rebuildAfter=1h", Err("rebuildAfter")),
            ("numberOfReplicas=2", Err("numberOfReplicas")),
        ] {
            let pairs = given.split(' ').filter_map(|pair| pair.split_once('='));
            let map = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let map = BTreeMap::from_iter(map);
            let read = Parameters::parse(&map).map_err(|(key, _)| key);
            let read = read.map(|it| (it.replicas, it.rebuild_after_seconds));
            assert_eq!(read, expected, "{given}");
        }
    }
}
