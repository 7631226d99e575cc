//! Log pipelines, from the object to the receiver. Jobs run on node-1 and print one line each. A `sink` in each
//! namespace runs on node-2, and accepts every POST.

mod files;

use std::{fs, ops::RangeBounds};

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step};
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, Spec};

use crate::{ingress_networks::apply, log_load::kill_follower};

#[test]
#[ignore = "cargo xtask test --long logs"]
fn pipelines_send_every_line_as_far_as_policies_allow() {
    Scenario::new(Spec::named("pipelines").nodes(2), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed("missing_secret_is_named_until_it_exists", secrets),
    Step::new(
        "cluster_pipeline_resolves_a_services_name",
        cluster_pipeline,
    )
    .long(),
    Step::new("annotation_and_rules_leave_lines_out", left_out).long(),
    Step::needed("egress_policy_holds_deleted_pods_lines_back", held_back).long(),
    Step::needed(
        "policies_that_name_the_pipeline_let_them_through",
        let_through,
    )
    .long(),
    Step::new(
        "follower_and_connectors_go_with_the_last_pipeline",
        last_pipeline,
    )
    .long(),
    Step::new(
        "short_pods_files_arrive_from_each_kind_of_volume",
        files::volumes,
    )
    .long(),
    Step::new("access_log_and_flow_records_arrive", files::node_records).long(),
];

const OURS: &str = "net.fairlead.io/v1alpha1";
/// The second is a tenant's.
const NAMESPACES: [&str; 2] = ["plain", "red"];
const JOBS: u64 = 3;

fn object(version: &str, kind: &str, namespace: Option<&str>, name: &str, spec: Value) -> Value {
    let mut object =
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    if let Some(namespace) = namespace {
        object["metadata"]["namespace"] = namespace.into();
    }
    object
}

fn pod(namespace: &str, name: &str, app: &str) -> Value {
    let (node, args) = if app == "job" {
        ("node-1", json!(["--version"]))
    } else {
        ("node-2", json!([]))
    };
    let container = json!({"name": "hello", "image": "fairlead/hello:0.1", "imagePullPolicy": "IfNotPresent", "args": args});
    let spec = json!({"nodeName": node, "restartPolicy": "Never", "containers": [container]});
    let mut pod = object("v1", "Pod", Some(namespace), name, spec);
    pod["metadata"]["labels"] = json!({"app": app});
    pod
}

fn policy(namespace: &str, name: &str, spec: Value) -> Value {
    object(
        "networking.k8s.io/v1",
        "NetworkPolicy",
        Some(namespace),
        name,
        spec,
    )
}

fn wait_until(
    cluster: &Cluster,
    object: &str,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Result<Value> {
    cluster.wait_for(Deadline::seconds(120), &format!("{object}: {what}"), || {
        let found = cluster.kubectl()?.json(&format!("get {object} -o json"))?;
        Ok(Some(found["status"].clone()).filter(&holds))
    })
}

fn wait_for_reason(cluster: &Cluster, namespace: &str, reason: &str) -> Result<Value> {
    let object = format!("logpipeline logs -n {namespace}");
    wait_until(cluster, &object, reason, |status| {
        status["conditions"][0]["reason"] == reason
    })
}

fn wait_for_lines(cluster: &Cluster, object: &str, lines: u64) -> Result<()> {
    let status = wait_until(cluster, object, "its lines", |status| {
        status["sentLines"].as_u64() >= Some(lines)
    })?;
    ensure!(
        status["sentLines"] == lines && status["missedLines"] == 0,
        "{status}"
    );
    Ok(())
}

/// Waits until node-1's `fairlead_log_NAME` for a namespace's pipeline is in a range.
fn wait_for_metric(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    range: impl RangeBounds<f64>,
) -> Result<()> {
    let series = format!(r#"fairlead_log_{name}{{namespace="{namespace}",pipeline="logs"}} "#);
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(60), &series, || {
        let page = kubectl.ok("get --raw /api/v1/nodes/node-1/proxy/metrics")?;
        let value = page.lines().find_map(|line| line.strip_prefix(&series));
        let value: f64 = value.context("it is missing")?.parse()?;
        ensure!(range.contains(&value), "it is {value}");
        Ok(Some(()))
    })
}

fn secrets(cluster: &mut Cluster) -> Result<()> {
    let namespace = |name: &str, labels: Value| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
    let mut objects = vec![
        object(OURS, "Vpc", None, "red", json!({"cidrs": ["10.0.0.0/16"]})),
        object(
            OURS,
            "Subnet",
            None,
            "red",
            json!({"vpc": "red", "cidrs": ["10.0.1.0/24"]}),
        ),
        namespace("plain", json!({})),
        namespace("red", json!({"net.fairlead.io/vpc": "red"})),
    ];
    for namespace in NAMESPACES {
        let service = json!({"selector": {"app": "sink"}, "ports": [{"port": 8080}]});
        let output = json!({"http": {"url": "http://sink:8080/"}, "bearerToken": {"name": "token", "key": "token"}});
        let pipeline = json!({"podSelector": {"matchLabels": {"app": "job"}}, "output": output});
        objects.extend([
            pod(namespace, "sink", "sink"),
            object("v1", "Service", Some(namespace), "sink", service),
            object(OURS, "LogPipeline", Some(namespace), "logs", pipeline),
            pod(namespace, "first", "job"),
        ]);
    }
    apply(cluster, &objects)?;
    for namespace in NAMESPACES {
        let status = wait_for_reason(cluster, namespace, "SecretMissing")?;
        ensure!(
            status.to_string().contains(&format!("{namespace}/token")),
            "{status}"
        );
        cluster.kubectl()?.ok(&format!(
            "create secret generic token -n {namespace} --from-literal token=a"
        ))?;
    }
    for namespace in NAMESPACES {
        wait_for_lines(cluster, &format!("logpipeline logs -n {namespace}"), 1)?;
    }
    wait_for_metric(cluster, "plain", "sent_lines_total", 1.0..=1.0)?;
    for name in ["missed_lines_total", "lag_bytes", "lag_seconds", "failing"] {
        wait_for_metric(cluster, "plain", name, 0.0..=0.0)?;
    }
    let idle = cluster.layout().run(Host::Node(2)).join("follower.sock");
    ensure!(!idle.exists(), "a node without sources runs a log shipper");
    Ok(())
}

fn cluster_pipeline(cluster: &mut Cluster) -> Result<()> {
    let spec = json!({"podSelector": {"matchLabels": {"app": "job"}}, "output": {"http": {"url": "http://sink.plain:8080/"}}});
    apply(
        cluster,
        &[object(OURS, "ClusterLogPipeline", None, "all", spec)],
    )?;
    wait_for_lines(cluster, "clusterlogpipeline all", 2)?;
    cluster
        .kubectl()?
        .ok("delete clusterlogpipeline all")
        .map(drop)
}

fn left_out(cluster: &mut Cluster) -> Result<()> {
    let pipeline = |kind: &str, namespace: Option<&str>, name: &str| {
        let spec = json!({
            "podSelector": {"matchLabels": {"app": "quiet"}},
            "drop": {"patterns": ["."]},
            "output": {"http": {"url": "http://sink.plain:8080/"}},
        });
        object(OURS, kind, namespace, name, spec)
    };
    let pods = [("loud", "false"), ("private", "true")].map(|(name, excludes)| {
        let mut pod = pod("plain", name, "job");
        pod["metadata"]["labels"]["app"] = "quiet".into();
        pod["metadata"]["annotations"] = json!({"net.fairlead.io/exclude-logs": excludes});
        pod
    });
    apply(cluster, &pods)?;
    for name in ["loud", "private"] {
        let has_ended = |status: &Value| status["phase"] == "Succeeded";
        wait_until(
            cluster,
            &format!("pod {name} -n plain"),
            "its end",
            has_ended,
        )?;
    }
    let own = pipeline("LogPipeline", Some("plain"), "own");
    apply(
        cluster,
        &[own, pipeline("ClusterLogPipeline", None, "audit")],
    )?;
    for (object, lines) in [
        ("clusterlogpipeline audit", 2),
        ("logpipeline own -n plain", 1),
    ] {
        let status = wait_until(cluster, object, "its dropped lines", |status| {
            status["droppedLines"].as_u64() >= Some(lines)
        })?;
        ensure!(
            status["droppedLines"] == lines && status["sentLines"] == 0,
            "{status}"
        );
        cluster.kubectl()?.ok(&format!("delete {object}"))?;
    }
    cluster
        .kubectl()?
        .ok("delete pods -n plain -l app=quiet")
        .map(drop)
}

fn held_back(cluster: &mut Cluster) -> Result<()> {
    let names = || (0..JOBS).map(|number| format!("job-{number}"));
    for namespace in NAMESPACES {
        let deny =
            json!({"podSelector": {"matchLabels": {"app": "job"}}, "policyTypes": ["Egress"]});
        apply(cluster, &[policy(namespace, "deny", deny)])?;
        apply(
            cluster,
            &Vec::from_iter(names().map(|name| pod(namespace, &name, "job"))),
        )?;
    }
    for namespace in NAMESPACES {
        for name in names() {
            wait_until(
                cluster,
                &format!("pod {name} -n {namespace}"),
                "its end",
                |status| status["phase"] == "Succeeded",
            )?;
        }
        cluster
            .kubectl()?
            .ok(&format!("delete pods -n {namespace} -l app=job"))?;
    }
    // Its kept connections would fail only after a minute.
    kill_follower(cluster)?;
    cluster.kill(Host::Node(1))?;
    cluster.restart(Host::Node(1))?;
    for namespace in NAMESPACES {
        let status = wait_for_reason(cluster, namespace, "Failing")?;
        ensure!(
            status["sentLines"] == 1,
            "a line has passed the policy: {status}"
        );
        for name in ["failed_sends_total", "lag_bytes", "lag_seconds", "failing"] {
            wait_for_metric(cluster, namespace, name, 1.0..)?;
        }
    }
    Ok(())
}

fn let_through(cluster: &mut Cluster) -> Result<()> {
    let connector = json!({"matchLabels": {"fairlead.io/log-pipeline": "logs"}});
    for namespace in NAMESPACES {
        let admit = json!({"podSelector": {"matchLabels": {"app": "sink"}}, "ingress": [{"from": [{"podSelector": connector}]}]});
        let allow = json!({"podSelector": connector, "policyTypes": ["Egress"], "egress": [{}]});
        apply(
            cluster,
            &[
                policy(namespace, "admit", admit),
                policy(namespace, "allow", allow),
            ],
        )?;
    }
    for namespace in NAMESPACES {
        wait_for_lines(
            cluster,
            &format!("logpipeline logs -n {namespace}"),
            1 + JOBS,
        )?;
        wait_for_reason(cluster, namespace, "NoSources")?;
    }
    Ok(())
}

fn last_pipeline(cluster: &mut Cluster) -> Result<()> {
    let (layout, node) = (cluster.layout(), Host::Node(1));
    let (connectors, positions) = (
        layout.run(node).join("log-legs"),
        layout.data(node).join("state/follower"),
    );
    apply(cluster, &[pod("plain", "last", "job")])?;
    for (count, deletion) in [
        (1, None),
        (0, Some("delete logpipelines --all --all-namespaces")),
    ] {
        if let Some(deletion) = deletion {
            cluster.kubectl()?.ok(deletion)?;
        }
        cluster.wait_for(
            Deadline::seconds(60),
            &format!("{count} VPC connectors"),
            || {
                Ok((fs::read_dir(&connectors)?.count() == count
                    && positions.exists() == (count > 0))
                    .then_some(()))
            },
        )?;
    }
    Ok(())
}
