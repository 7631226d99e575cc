//! Flow history tells who talked to a database on another node, and what was denied.

mod advice;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Step, check_contains, netctl, netctl_json};
use serde_json::json;
use testbed::Deadline;
use testbed::cluster::Cluster;

pub(crate) const STEPS: &[Step] = &[
    Step::new("allowed_and_denied_flows_are_listed_once", talk),
    Step::new(
        "dry_run_warns_and_suggested_policies_fit",
        advice::warn_and_suggest,
    ),
];

const POLICY: &str = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: db}\n\
    spec: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]}\n";

fn deployment(name: &str, node: &str) -> String {
    let container = json!({
        "name": "hello", "image": "fairlead/hello:0.1", "imagePullPolicy": "IfNotPresent",
        "env": [{"name": "PORT", "value": "8080"}, {"name": "POD_NAME", "value": format!("flows-{name}")}],
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container]},
            },
        },
    });
    format!("---\n{deployment}\n")
}

fn talk(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let workloads = [("db", "node-2"), ("web", "node-1"), ("debug", "node-1")];
    let manifest = workloads
        .map(|(name, node)| deployment(name, node))
        .concat();
    let applied = kubectl.run_with("apply -f -", &format!("{POLICY}{manifest}"))?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr);
    let address = cluster.wait_for(Deadline::seconds(60), "the database's address", || {
        let told = kubectl.ok("get pods -l app=db -o jsonpath={.items[*].status.podIP}")?;
        Ok(Some(told.trim().to_owned()).filter(|told| !told.is_empty()))
    })?;
    let request = format!("{address}:8080 --requests 1 --clients 1 --timeout 1");
    let filter = "flow history --since 10m --to deployment/db --port 8080 -n default";

    let web = cluster.pod_process("flows-web", Deadline::seconds(60))?;
    cluster.wait_for(Deadline::seconds(40), "an answer to web", || {
        Ok((cluster.traffic_from_pod(&web, &request)?.ok == 1).then_some(()))
    })?;
    let debug = cluster.pod_process("flows-debug", Deadline::seconds(60))?;
    let denied = cluster.wait_for(Deadline::seconds(40), "a named denial", || {
        ensure!(
            cluster.traffic_from_pod(&debug, &request)?.ok == 0,
            "debug is admitted"
        );
        let flows = netctl_json(cluster, &format!("{filter} --from deployment/debug"))?;
        Ok((flows[0]["ingressPolicies"] == json!(["default/db"])).then_some(flows))
    })?;
    ensure!(
        denied[0]["verdict"] == "denied" && denied[1].is_null(),
        "{denied}"
    );

    let allowed = |node: &str| -> Result<serde_json::Value> {
        let flows = netctl_json(cluster, &format!("{filter} --from deployment/web {node}"))?;
        let mut rows = flows.as_array().into_iter().flatten();
        rows.rfind(|row| row["verdict"] == "allowed")
            .cloned()
            .with_context(|| flows.to_string())
    };
    let (merged, of_server) = (allowed("")?, allowed("--node node-2")?);
    ensure!(merged["nodes"] == json!(["node-1", "node-2"]), "{merged}");
    ensure!(
        merged["ingressPolicies"] == json!(["default/db"]),
        "{merged}"
    );
    ensure!(
        merged["from"]["labels"] == json!({"app": "web"}),
        "{merged}"
    );
    ensure!(merged["replyBytes"].as_u64() > Some(0), "{merged}");
    ensure!(
        merged["replyPackets"] == of_server["replyPackets"],
        "{merged} {of_server}"
    );
    let table = netctl(cluster, &format!("{filter} --denied"))?;
    check_contains(&table, &["default/deployment/debug", "default/db"])
}
