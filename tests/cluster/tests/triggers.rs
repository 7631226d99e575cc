//! A Trigger, as `docs/triggers.md` describes it.

use anyhow::{Context, Result, ensure};
use cluster_tests::{Step, check_contains, netctl, netctl_json};
use serde_json::{Value, json};
use testbed::cluster::Cluster;

pub(crate) const STEPS: &[Step] = &[
    Step::needed("run_has_only_its_accounts_rights", rights),
    Step::new("image_that_does_not_start_is_rolled_back", rollback),
];

const IMAGE: &str = "fairlead/hello:0.1";

fn rights(cluster: &mut Cluster) -> Result<()> {
    let labels = json!({"app": "web"});
    let container = json!({"name": "hello", "image": IMAGE, "imagePullPolicy": "Never"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    });
    let kubectl = cluster.kubectl()?;
    kubectl.ok("create serviceaccount ci -n default")?;
    apply(cluster, &deployment)?;
    apply(
        cluster,
        &trigger("again", json!({"actions": [{"restart": {"name": "web"}}]})),
    )?;
    check_contains(
        &failure(cluster, "default/again")?,
        &["system:serviceaccount:default:ci", "patch"],
    )?;

    kubectl.ok("create role ci -n default --verb patch --resource deployments")?;
    kubectl.ok("create rolebinding ci -n default --role ci --serviceaccount default:ci")?;
    for _ in 0..2 {
        netctl(cluster, "trigger run default/again --id once --wait")?;
    }
    let runs = netctl_json(cluster, "trigger runs default/again")?;
    ensure!(
        runs[0]["number"] == 2 && runs[0]["result"] == "Succeeded",
        "{runs}"
    );
    check_contains(
        &kubectl.ok("get deployment web -n default -o json")?,
        &["restartedAt"],
    )
}

fn rollback(cluster: &mut Cluster) -> Result<()> {
    let action = json!({"setImage": {"name": "web", "rollBack": true}, "timeoutSeconds": 15});
    let spec = json!({"image": {"repository": "fairlead/hello"}, "actions": [action]});
    apply(cluster, &trigger("deploy", spec))?;
    let arguments = format!("default/deploy --digest sha256:{}", "0".repeat(64));
    check_contains(&failure(cluster, &arguments)?, &["it was rolled back"])?;
    let kubectl = cluster.kubectl()?;
    check_contains(
        &kubectl.ok("get deployment web -n default -o wide")?,
        &[IMAGE, "1/1"],
    )?;
    check_contains(&kubectl.ok("get events -n default")?, &["RunRolledBack"])?;
    check_contains(
        &kubectl.ok("get triggers -n default")?,
        &["RolledBack", "Succeeded"],
    )
}

fn failure(cluster: &Cluster, arguments: &str) -> Result<String> {
    let outcome = netctl(cluster, &format!("trigger run {arguments} --wait"));
    Ok(outcome.err().context("the run succeeded")?.to_string())
}

fn trigger(name: &str, mut spec: Value) -> Value {
    spec["serviceAccountName"] = "ci".into();
    json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": "Trigger", "metadata": {"name": name}, "spec": spec})
}

fn apply(cluster: &Cluster, object: &Value) -> Result<()> {
    let applied = cluster
        .kubectl()?
        .run_with("apply -n default -f -", &object.to_string())?;
    ensure!(applied.success, "{}", applied.stderr);
    Ok(())
}
