//! Uses cluster policies, names and sleep after an upgrade. The recorded pins lack their maps: `policy_tiers`,
//! `policy_names`, `sleepers`, `held`, `held_counts` and `wakes`.

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Answering, check_contains, check_responses};
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host};

use super::ask_agent;
use super::recording::NODE;

/// The name that the policy in `features.yaml` accepts.
const NAME: &str = "client.example.org";
/// A pod of the recording, whose entries the earlier version has written.
const POD: &str = "web-7797c8b847-4nrlr";

/// Gives the stopped node the example's image, and an answer for [`NAME`].
pub(crate) fn prepare(cluster: &Cluster) -> Result<()> {
    let data = cluster.layout().data(NODE);
    let image = cluster.workspace().hello_image();
    fs::copy(image, data.join("images/hello.tar")).context("copy the example's image")?;
    let path = data.join("agent.toml");
    let hosts = format!("[dns_hosts]\n'{NAME}' = ['{CLIENT}']\n");
    Ok(fs::write(&path, fs::read_to_string(&path)? + &hosts)?)
}

pub(crate) fn check(cluster: &Cluster) -> Result<()> {
    let objects = include_str!("testdata/features.yaml");
    let created = cluster.kubectl()?.run_with("create -f -", objects)?;
    ensure!(created.success, "{}", created.stderr);
    check_policy(cluster)?;
    check_wake_up(cluster)
}

/// The policy must deny the client's address until the pod has resolved its name.
fn check_policy(cluster: &Cluster) -> Result<()> {
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let pod = cluster.process_of("shop", POD)?;
    let request = format!("{CLIENT}:8088 --requests 1 --clients 1 --timeout 1");
    cluster.wait_for(Deadline::seconds(30), "a denial", || {
        let report = cluster.traffic_from_pod(&pod, &request)?;
        check_contains(&ask_agent(cluster, "drop")?, &["PolicyEgress"])?;
        Ok((report.ok == 0).then_some(()))
    })?;
    cluster.wait_for(Deadline::seconds(30), "an answer by name", || {
        let dig = cluster.launch_in_pod(&pod, "dig")?;
        let mut dig = dig.arguments(["@10.96.0.10", "+short", NAME]).command()?;
        let response = String::from_utf8(dig.output()?.stdout)?;
        check_contains(&response, &[&CLIENT.to_string()])?;
        check_responses(&cluster.traffic_from_pod(&pod, &request)?, 1, 1).map(Some)
    })
}

/// A socket for the loopback's node port finds the ClusterIP in `sleepers`, and its SYN is then held.
fn check_wake_up(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("wait deployment sleeper --for=jsonpath={.spec.replicas}=0 --timeout=60s")?;
    cluster.wait_gone("pods -l app=sleeper", Deadline::seconds(60))?;
    let report = cluster.traffic(NODE, "127.0.0.1:30080 --requests 1 --timeout 30")?;
    check_responses(&report, 1, 1)
}
