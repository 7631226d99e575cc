//! `netctl logs` over two nodes: a lost leader, new pods, deleted workloads, a namespace that is made again, a dead node.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use cluster_tests::{Step, check_contains, netctl, programs_of_the_node};
use serde_json::json;
use testbed::Deadline;
use testbed::cluster::{Cluster, Host};

const SEARCH: &str = "logs deployment/web -n night --since 12h --grep timeout -i";

pub(crate) const STEPS: &[Step] = &[
    Step::needed("follower_outlasts_the_leader_and_gets_new_pods", follow),
    Step::needed("deleted_deployment_is_still_found", deleted),
    Step::needed(
        "new_namespace_of_the_same_name_finds_nothing",
        new_namespace,
    ),
    Step::new("dead_node_is_named", dead_node),
];

fn command(cluster: &Cluster, arguments: &str) -> Result<Command> {
    let mut command = Command::new(cluster.workspace().binary("netctl")?);
    command
        .arg("--kubeconfig")
        .arg(cluster.layout().kubeconfig());
    command.args(arguments.split(' ')).stdout(Stdio::piped());
    Ok(command)
}

fn follow(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("create namespace night")?;
    let script = "echo ready; echo a Timeout >&2; exec sleep 3600";
    let (volumes, mounts) = programs_of_the_node();
    let container = json!({"name": "app", "image": "fairlead/hello:0.1", "command": ["sh", "-c", script], "volumeMounts": mounts});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes},
        }},
    });
    let created = kubectl.run_with("create -n night -f -", &deployment.to_string())?;
    ensure!(created.success, "{}", created.stderr);
    let output = tempfile::NamedTempFile::new()?;
    let mut follower = command(cluster, &format!("{SEARCH} -f --limit 3"))?;
    let mut follower = follower.stdout(output.reopen()?).spawn()?;
    let ended = (|| {
        Deadline::seconds(90).until("the first line", || {
            fs::metadata(output.path()).is_ok_and(|file| file.len() > 0)
        })?;
        cluster.kill(Host::Control(1))?;
        cluster.restart(Host::Control(1))?;
        cluster.wait_for(Deadline::seconds(90), "a search of all nodes", || {
            Ok(netctl(cluster, SEARCH).ok())
        })?;
        kubectl.ok("scale deployment/web -n night --replicas=3")?;
        cluster.wait_for(Deadline::seconds(90), "three lines", || {
            Ok(follower.try_wait()?)
        })
    })();
    follower.kill()?;
    follower.wait()?;
    let printed = fs::read_to_string(output.path())?;
    let lines = BTreeSet::from_iter(printed.lines());
    ensure!(
        ended?.success() && lines.len() == 3 && printed.matches("/app a Timeout\n").count() == 3,
        "{printed}"
    );
    Ok(())
}

fn deleted(cluster: &mut Cluster) -> Result<()> {
    let delete = "delete deployment/web -n night --cascade=foreground --timeout=90s";
    cluster.kubectl()?.ok(delete)?;
    let printed = netctl(cluster, SEARCH)?;
    let lines = Vec::from_iter(printed.lines());
    let times = lines.iter().map(|line| line.split(' ').next());
    ensure!(lines.len() == 3 && times.is_sorted(), "{printed}");
    let last = netctl(
        cluster,
        "logs -l app=web -n night --grep Timeout --tail 1 -o json",
    )?;
    check_contains(&last, &[r#""stream":"stderr","text":"a Timeout"}"#])
}

fn new_namespace(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete namespace night --timeout=90s")?;
    kubectl.ok("create namespace night")?;
    let output = command(cluster, SEARCH)?.output()?;
    ensure!(
        !output.status.success() && output.stdout.is_empty(),
        "{output:?}"
    );
    check_contains(
        &String::from_utf8(output.stderr)?,
        &["no node keeps logs of it"],
    )
}

fn dead_node(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(Host::Node(2))?;
    let output = command(cluster, "logs -n night")?.output()?;
    ensure!(!output.status.success(), "{output:?}");
    let expected = format!("warning: node {}: its lines are missing", Host::Node(2));
    check_contains(&String::from_utf8(output.stderr)?, &[expected.as_str()])
}
