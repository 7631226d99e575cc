//! `netctl volume pools` and `netctl volume copies`.

use anyhow::Context;
use fairlead_api::{
    k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim},
    storage::{
        self,
        copies::{CopyStatus, Disk, PoolVolume, VolumeState},
        pool::{self, StoragePool, StoragePoolStatus},
    },
};
use serde::Serialize;

use super::{api::Api, record, size};
use crate::{
    global::Global,
    table::{Column, cell, column, print_rows, sparse, wide},
};

const POOL_COLUMNS: &[Column<PoolRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("SIZE", |row| bytes(row.status.size_bytes)),
    column("PROMISED", |row| bytes(row.status.promised_bytes)),
    column("USED", |row| bytes(row.status.used_bytes)),
    column("ROOM", |row| bytes(row.room_bytes)),
    wide("METADATA", |row| {
        format!("{}%", row.status.metadata_percent)
    }),
    sparse("PROBLEM", |row| cell(&row.status.problem)),
    sparse("NO REPLICATION", |row| {
        cell(&row.status.replication_problem)
    }),
];

const COPY_COLUMNS: &[Column<CopyRow>] = &[
    column("CLAIM", |row| cell(&row.claim)),
    column("STATE", |row| cell(&row.state)),
    column("NODE", |row| cell(&row.copy.node)),
    column("ROLE", |row| cell(&row.role)),
    column("DATA", CopyRow::data),
    wide("DISK", |row| cell(&row.copy.disk)),
    wide("VOLUME", |row| cell(&row.volume)),
    sparse("VERIFIED", |row| cell(&row.copy.verified_time)),
    sparse("PROBLEM", |row| cell(&row.copy.problem)),
];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PoolRow {
    node: String,
    room_bytes: i64,
    #[serde(flatten)]
    status: StoragePoolStatus,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CopyRow {
    claim: String,
    volume: String,
    state: VolumeState,
    role: &'static str,
    is_current: bool,
    #[serde(skip)]
    is_missing: bool,
    #[serde(flatten)]
    copy: CopyStatus,
}

fn bytes(count: i64) -> String {
    size(count.unsigned_abs())
}

pub(super) async fn pools(api: &Api<'_>, global: &Global) -> anyhow::Result<()> {
    let pools: Vec<StoragePool> = api.list(None).await?;
    let mut rows = Vec::from_iter(pools.into_iter().map(|pool| PoolRow {
        room_bytes: pool.capacity_bytes(pool.status.promised_bytes),
        node: pool.metadata.name.unwrap_or_default(),
        status: pool.status,
    }));
    rows.retain(|row| global.node.as_ref().is_none_or(|node| *node == row.node));
    let empty = "No pools. `fairlead disk add DEVICE` gives a node one.";
    print_rows(global.output, POOL_COLUMNS, &rows, empty)
}

pub(super) async fn copies(
    api: &Api<'_>,
    claim: Option<&str>,
    global: &Global,
) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    if let Some(claim) = claim {
        rows.extend(rows_of(claim, &record::of_claim(api, claim).await?));
    } else {
        let claims: Vec<PersistentVolumeClaim> = api.list(Some(api.namespace)).await?;
        let volumes: Vec<PersistentVolume> = api.list(None).await?;
        let records: Vec<PoolVolume> = api.list(None).await?;
        for claim in &claims {
            let volume = volumes.iter().find(|it| storage::are_bound(claim, it));
            let handle = volume.and_then(pool::handle);
            if let Some(found) = records.iter().find(|it| Some(record::name(it)) == handle) {
                let name = claim.metadata.name.as_deref();
                rows.extend(rows_of(name.context("a claim has no name")?, found));
            }
        }
    }
    rows.retain(|row| global.node.as_ref().is_none_or(|it| *it == row.copy.node));
    print_rows(global.output, COPY_COLUMNS, &rows, "No claims in pools.")
}

fn rows_of(claim: &str, volume: &PoolVolume) -> Vec<CopyRow> {
    let nodes = volume.spec.nodes.iter().chain(&volume.status.retired);
    let rows = nodes.map(|node| CopyRow {
        claim: claim.to_owned(),
        volume: record::name(volume).to_owned(),
        state: volume.status.state,
        role: if *node == volume.status.primary {
            "primary"
        } else if volume.spec.nodes.contains(node) {
            "secondary"
        } else {
            "retired"
        },
        is_current: volume.is_current(node) && !is_missing(volume, node),
        is_missing: is_missing(volume, node),
        copy: CopyStatus {
            node: node.clone(),
            ..volume.copy(node).cloned().unwrap_or_default()
        },
    });
    rows.collect()
}

/// The number of copies that have every write.
pub(super) fn count_current(volume: &PoolVolume) -> usize {
    let current = volume.status.current.iter();
    current.filter(|node| !is_missing(volume, node)).count()
}

/// The record goes on naming the last current copy, even if its node reports that the data are gone.
fn is_missing(volume: &PoolVolume, node: &str) -> bool {
    volume.copy(node).is_some_and(|it| it.disk == Disk::Missing)
}

impl CopyRow {
    /// A copy that is cut off still reports `UpToDate`, so the record decides.
    fn data(&self) -> String {
        match (self.is_current, self.copy.synced_percent) {
            (true, _) => "current".to_owned(),
            (false, Some(percent)) => format!("syncing {percent}%"),
            (false, None) if self.is_missing => "missing".to_owned(),
            (false, None) => "behind".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::table::table;

    #[test]
    fn only_copy_is_not_current_once_its_disk_is_lost() {
        let copies = json!([{"node": "a", "disk": "Missing"}]);
        let status =
            json!({"state": "Unavailable", "primary": "a", "current": ["a"], "copies": copies});
        let volume = json!({"spec": {"nodes": ["a"]}, "status": status});
        let volume = serde_json::from_value(volume).unwrap();
        assert_eq!(rows_of("data", &volume)[0].data(), "missing");
        assert_eq!(count_current(&volume), 0);
    }

    #[test]
    fn copy_that_is_cut_off_is_behind_whatever_it_reports() {
        let copies = json!([{"node": "b", "disk": "UpToDate"}]);
        let status =
            json!({"state": "Degraded", "primary": "a", "current": ["a"], "copies": copies});
        let volume = json!({"spec": {"nodes": ["a", "b"]}, "status": status});
        let rows = rows_of("data", &serde_json::from_value(volume).unwrap());
        let expected = "CLAIM   STATE      NODE   ROLE        DATA\n\
                        data    Degraded   a      primary     current\n\
                        data    Degraded   b      secondary   behind\n";
        assert_eq!(table(COPY_COLUMNS, &rows, false), expected);
    }
}
