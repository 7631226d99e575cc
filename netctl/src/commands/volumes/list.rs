//! `netctl volume ls`. A user of one namespace may not read volumes or nodes, and gets fewer facts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clap::Args;
use fairlead_api::{
    json::{list, text},
    k8s_openapi::{
        api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
        apimachinery::pkg::apis::meta::v1::Time,
    },
    storage::{self, SELECTED_NODE, copies::PoolVolume, local, pool},
    table::human_duration,
    volume_backup::{VolumeBackup, is_owned_by_run, restore_source},
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use serde::Serialize;

use super::{
    api::{Api, if_allowed},
    copies::count_current,
    record, size,
};
use crate::{
    global::Global,
    table::{Column, cell, column, print_rows, sparse, wide},
};

/// A node gives each of its claims 2 s to answer.
const USAGE_WAIT: Duration = Duration::from_secs(4);
const NODES_AT_ONCE: usize = 32;

/// The first column is only for `-A`.
const COLUMNS: &[Column<Row>] = &[
    column("NAMESPACE", |row| cell(&row.namespace)),
    column("NAME", |row| cell(&row.name)),
    column("STATUS", |row| cell(&row.status)),
    column("CLASS", |row| cell(&row.class)),
    column("NODE", |row| cell(&row.node)),
    sparse("COPIES", |row| {
        cell(&row.copies.map(|it| format!("{}/{}", it.current, it.wanted)))
    }),
    column("SIZE", |row| size(row.size_bytes)),
    column("USED", |row| cell(&row.used_bytes.map(size))),
    column("LAST BACKUP", |row| row.last_backup(Timestamp::now())),
    wide("BACKUP ERROR", |row| cell(&row.backup_error)),
];

#[derive(Args, Clone, Copy)]
pub(super) struct Scope {
    /// List the claims of all namespaces.
    #[arg(long, short = 'A')]
    pub(super) all_namespaces: bool,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    namespace: String,
    name: String,
    status: String,
    class: Option<String>,
    node: Option<String>,
    copies: Option<Copies>,
    size_bytes: u64,
    used_bytes: Option<u64>,
    last_backup_time: Option<Time>,
    /// Of the last backup, or of the last check.
    backup_error: Option<String>,
}

/// Of a volume in a pool.
#[derive(Clone, Copy, Serialize)]
struct Copies {
    current: usize,
    wanted: usize,
}

/// A claim's namespace and name.
type ClaimName = (String, String);

/// What other objects say about the claims.
struct Facts {
    /// The node of a running pod.
    mounted_on: BTreeMap<ClaimName, String>,
    /// The node with a volume's data, by the volume's name. A volume that lies elsewhere has `None`.
    stored_on: BTreeMap<String, Option<String>>,
    /// By the volume's name.
    copies: BTreeMap<String, Copies>,
    backups: Vec<VolumeBackup>,
}

pub(super) async fn run(api: &Api<'_>, is_all: bool, global: &Global) -> anyhow::Result<()> {
    let namespace = (!is_all).then_some(api.namespace);
    let claims: Vec<PersistentVolumeClaim> = api.list(namespace).await?;
    let (pods, volumes, records, backups) = futures::join!(
        api.list::<Pod>(namespace),
        api.list::<PersistentVolume>(None),
        api.list::<PoolVolume>(None),
        api.list::<VolumeBackup>(namespace),
    );
    let records = if_allowed(records)?;
    let copies = records.iter().map(|it| {
        let (current, wanted) = (count_current(it), it.spec.nodes.len());
        (record::name(it).to_owned(), Copies { current, wanted })
    });
    let facts = Facts {
        mounted_on: mounts(&if_allowed(pods)?),
        stored_on: storage_nodes(&if_allowed(volumes)?, &records),
        copies: copies.collect(),
        backups: backups?,
    };
    let claims = claims.iter().filter(|it| !is_owned_by_run(&it.metadata));
    let mut rows = Vec::from_iter(claims.map(|claim| facts.row(claim)));
    rows.retain(|row| global.node.is_none() || row.node == global.node);
    let nodes = rows
        .iter()
        .filter_map(|row| facts.mounted_on.get(&row.key()));
    let used = usage(api, nodes.collect()).await;
    for row in &mut rows {
        row.used_bytes = used.get(&row.key()).copied();
    }
    let columns = &COLUMNS[usize::from(!is_all)..];
    print_rows(global.output, columns, &rows, "No claims.")
}

impl Facts {
    fn row(&self, claim: &PersistentVolumeClaim) -> Row {
        let (metadata, spec) = (&claim.metadata, claim.spec.as_ref());
        let status = match claim.status.as_ref().and_then(|it| it.phase.as_deref()) {
            _ if metadata.deletion_timestamp.is_some() => "Terminating",
            None | Some("Pending") if restore_source(claim).is_some() => "Restoring",
            phase => phase.unwrap_or("Pending"),
        };
        let bytes = match storage::granted_bytes(claim) {
            0 => storage::requested_bytes(claim),
            granted => granted,
        };
        let results = self.backups.iter().flat_map(|it| &it.status.claims);
        let results = results.filter(|it| Some(&it.uid) == metadata.uid.as_ref());
        let times = results.clone().filter_map(|it| it.last_backup_time.clone());
        let mut errors = results.flat_map(|it| [&it.backup_error, &it.check_error]);
        let mut row = Row {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            status: status.to_owned(),
            class: spec.and_then(|spec| spec.storage_class_name.clone()),
            copies: storage::volume_name(claim)
                .and_then(|name| self.copies.get(name))
                .copied(),
            size_bytes: bytes.unsigned_abs(),
            last_backup_time: times.max_by_key(|time| time.0),
            backup_error: errors.find(|error| !error.is_empty()).cloned(),
            ..Row::default()
        };
        let stored = storage::volume_name(claim).and_then(|name| self.stored_on.get(name));
        let selected = metadata.annotations.as_ref();
        let selected = selected.and_then(|it| it.get(SELECTED_NODE));
        let resting = stored.map_or(selected, Option::as_ref);
        row.node = self.mounted_on.get(&row.key()).or(resting).cloned();
        row
    }
}

impl Row {
    fn key(&self) -> ClaimName {
        (self.namespace.clone(), self.name.clone())
    }

    fn last_backup(&self, now: Timestamp) -> String {
        match (&self.backup_error, &self.last_backup_time) {
            (Some(_), _) => "failing".to_owned(),
            (None, Some(time)) => human_duration((now.as_second() - time.0.as_second()).max(0)),
            (None, None) => "none".to_owned(),
        }
    }
}

fn mounts(pods: &[Pod]) -> BTreeMap<ClaimName, String> {
    let mut mounts = BTreeMap::new();
    for pod in pods {
        let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
        let node = pod.spec.as_ref().and_then(|it| it.node_name.as_ref());
        if let (Some("Running"), Some(node), Some(namespace)) =
            (phase, node, &pod.metadata.namespace)
        {
            let claims = storage::claim_names(pod);
            mounts.extend(claims.map(|claim| ((namespace.clone(), claim), node.clone())));
        }
    }
    mounts
}

fn storage_nodes(
    volumes: &[PersistentVolume],
    records: &[PoolVolume],
) -> BTreeMap<String, Option<String>> {
    let primaries = records
        .iter()
        .map(|it| (it.metadata.name.as_deref(), it.status.primary.as_str()));
    let primaries = BTreeMap::from_iter(primaries);
    let nodes = volumes.iter().map(|volume| {
        let primary = primaries.get(&pool::handle(volume)).copied();
        let node = local::node(volume).or(primary).map(str::to_owned);
        (volume.metadata.name.clone().unwrap_or_default(), node)
    });
    nodes.collect()
}

/// The used bytes of the claims that these nodes have mounted. A node that refuses or is silent adds none.
async fn usage(api: &Api<'_>, nodes: BTreeSet<&String>) -> BTreeMap<ClaimName, u64> {
    let client = &api.client.clone().within(USAGE_WAIT);
    let summaries = stream::iter(nodes).map(|node| async move {
        let path = format!("/api/v1/nodes/{node}/proxy/stats/summary");
        client.get(&path).await.unwrap_or_default()
    });
    let mut summaries = summaries.buffer_unordered(NODES_AT_ONCE);
    let mut used = BTreeMap::new();
    while let Some(summary) = summaries.next().await {
        let pods = list(&summary, "/pods").iter();
        for volume in pods.flat_map(|pod| list(pod, "/volume")) {
            let name = |pointer| text(volume, pointer).to_owned();
            let claim = (name("/pvcRef/namespace"), name("/pvcRef/name"));
            used.extend(volume["usedBytes"].as_u64().map(|bytes| (claim, bytes)));
        }
    }
    used
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_hides_the_age_of_an_earlier_backup() {
        let now = Timestamp::from_second(4 * 3600).unwrap();
        let mut row = Row {
            last_backup_time: Some(Time(Timestamp::UNIX_EPOCH)),
            ..Row::default()
        };
        assert_eq!(row.last_backup(now), "4h");
        row.backup_error = Some("the destination is full".to_owned());
        assert_eq!(row.last_backup(now), "failing");
    }
}
