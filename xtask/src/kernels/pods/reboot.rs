//! Pods of each restart policy, before and after a loss of power.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use testbed::Deadline;

use super::{Pods, at_data, claim, from_claim, pod};
use crate::kernels::guest::{DATA, Guest};

/// Prints the address that the pod really has, and stays.
const SERVE: &str = "ip -o -4 address show eth0 | awk -F '[ /]+' '{print $4}'; sleep 3600";
const RESTARTS: &str = ".status.containerStatuses[0].restartCount";

/// Starts the pods that the loss of power will hit.
pub(super) fn prepare(pods: &Pods<'_>) -> Result<()> {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local"},
        "provisioner": "local.fairlead.io", "volumeBindingMode": "WaitForFirstConsumer",
    });
    let policy = |policy: &str| json!({"restartPolicy": policy});
    let init = pod("", "echo init >> /data/runs", at_data(), json!({}));
    let mut keeper = from_claim("local");
    keeper["restartPolicy"] = "Always".into();
    keeper["initContainers"] = init["spec"]["containers"].clone();
    keeper["initContainers"][0]["name"] = "init".into();
    // Only what a program has flushed must survive.
    let count =
        format!("echo main >> /data/runs; sync /data/runs /data; xargs < /data/runs; {SERVE}");
    pods.apply(&[
        class,
        claim("local", "local"),
        pod("always", &count, at_data(), keeper),
        pod("on-failure", SERVE, json!({}), policy("OnFailure")),
        pod("never", SERVE, json!({}), policy("Never")),
        pod("deleted", SERVE, json!({}), policy("Always")),
        pod("done", "true", json!({}), policy("OnFailure")),
    ])?;
    pods.wait(
        "always on-failure never deleted",
        ".status.phase",
        "Running",
    )?;
    pods.wait("done", ".status.phase", "Succeeded")?;
    pods.log("always", 2).map(drop)
}

/// Changes the node's pods while it is off.
pub(super) fn meanwhile(pods: &Pods<'_>) -> Result<()> {
    pods.0.kubectl("delete pod deleted --force", "")?;
    let newcomer = |name| pod(name, SERVE, json!({}), json!({"nodeName": "node"}));
    pods.apply(&["new-1", "new-2"].map(newcomer))
}

pub(super) fn check(pods: &Pods<'_>, node: &mut Guest) -> Result<()> {
    pods.wait("always on-failure", RESTARTS, "1")?;
    pods.wait("never", ".status.phase", "Failed")?;
    let mut addresses = BTreeSet::new();
    for (name, first_line) in [
        ("always", "init main init main\n"),
        ("on-failure", ""),
        ("new-1", ""),
        ("new-2", ""),
    ] {
        pods.0.wait_until_ready(&format!("pod/{name}"))?;
        let status = pods.0.get(&format!("pod {name}"))?["status"].take();
        let address = status["podIP"].as_str().context("a pod has an address")?;
        pods.expect_log(name, &format!("{first_line}{address}\n"))?;
        ensure!(
            addresses.insert(address.to_owned()),
            "{address} is given twice"
        );
    }
    for (name, state, code, restarts) in [
        ("always", "lastState", 255, 1),
        ("never", "state", 255, 0),
        ("done", "state", 0, 0),
    ] {
        let run = pods.0.get(&format!("pod {name}"))?["status"]["containerStatuses"][0].take();
        let is_so = run[state]["terminated"]["exitCode"] == code && run["restartCount"] == restarts;
        ensure!(is_so, "pod {name} has the container {run}");
    }
    let uids = pods
        .0
        .kubectl("get pods -o jsonpath={.items[*].metadata.uid}", "")?;
    Deadline::seconds(60).wait_for("the files of deleted pods are gone", || {
        let kept = node.run(&format!("busybox ls {DATA}/pods"))?;
        Ok(kept.lines().all(|uid| uids.contains(uid)).then_some(()))
    })
}
