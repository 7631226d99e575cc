//! The files that a failed run leaves behind.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use testbed::cluster::{Cluster, Host};

use crate::check::Violation;
use crate::history::Epoch;

/// The hosts that run a program.
pub(super) fn hosts(cluster: &Cluster) -> impl Iterator<Item = Host> + use<> {
    (cluster.spec().control_hosts()).chain(cluster.spec().node_hosts())
}

/// Copies the programs' logs to a folder that outlives the cluster, and returns that.
pub(crate) fn keep_logs(cluster: &Cluster) -> Result<PathBuf> {
    let layout = cluster.layout();
    let folder = (cluster.workspace().clusters().join("failed")).join(layout.name());
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    for host in hosts(cluster) {
        fs::copy(layout.log(host), folder.join(format!("{host}.log")))?;
    }
    Ok(folder)
}

/// Keeps the logs, the faults, the whole history, the violations, and the operations of each key that has one.
pub(super) fn keep(
    cluster: &Cluster,
    journal: &[String],
    history: &[Epoch],
    violations: &[(usize, Violation)],
) -> Result<PathBuf> {
    let folder = keep_logs(cluster)?;
    fs::write(folder.join("faults.txt"), journal.join("\n"))?;
    fs::write(folder.join("history.json"), serde_json::to_vec(history)?)?;
    let lines = (violations.iter()).map(|(epoch, found)| format!("epoch {epoch}: {found}\n"));
    fs::write(folder.join("violations.txt"), String::from_iter(lines))?;
    for key in BTreeSet::from_iter(violations.iter().filter_map(|(_, found)| found.key)) {
        let operations = history.iter().flat_map(|epoch| &epoch.operations);
        let own = operations.filter(|operation| operation.call.key() == Some(key));
        let lines = String::from_iter(own.map(|operation| format!("{operation}\n")));
        fs::write(folder.join(format!("{key}.txt")), lines)?;
    }
    Ok(folder)
}
