//! The sources beside containers' logs. The receiver runs on the client's host.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Result, ensure};
use cluster_tests::programs_of_the_node;
use follower_kit::Receiver;
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host};

use super::{OURS, apply, object, pod, wait_until};

/// Starts a receiver, and the LogPipeline plain/`name` that sends to it.
fn start(cluster: &Cluster, name: &str, port: u16, mut spec: Value) -> Result<Receiver> {
    let address = SocketAddr::new(IpAddr::V4(CLIENT), port);
    let host = cluster.netns(Host::Client)?;
    let receiver = host.run(|| Receiver::start_at(address))?;
    spec["output"] = json!({"http": {"url": format!("http://{address}")}});
    let pipeline = object(OURS, "LogPipeline", Some("plain"), name, spec);
    apply(cluster, &[pipeline])?;
    Ok(receiver)
}

pub(super) fn volumes(cluster: &mut Cluster) -> Result<()> {
    let names = ["claim", "disk", "ephemeral", "memory"];
    let files = names.map(|name| json!({"volume": name, "path": "*.log"}));
    let selector = json!({"matchLabels": {"app": "writer"}});
    let spec = json!({"podSelector": selector, "containerLogs": false, "files": files});
    let receiver = start(cluster, "files", 9200, spec)?;

    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}});
    let (mut volumes, mut mounts) = programs_of_the_node();
    volumes.extend([
        json!({"name": "claim", "persistentVolumeClaim": {"claimName": "logs"}}),
        json!({"name": "disk", "emptyDir": {}}),
        json!({"name": "ephemeral", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}),
        json!({"name": "memory", "emptyDir": {"medium": "Memory"}}),
    ]);
    mounts.extend(names.map(|name| json!({"name": name, "mountPath": format!("/{name}")})));
    let claim = object("v1", "PersistentVolumeClaim", Some("plain"), "logs", claim);
    apply(cluster, &[claim])?;

    let mut expected = Vec::new();
    // The second pod finds the first one's file in the claim.
    for pod in ["first", "second"] {
        // Without a line feed, only the pod's end completes the line.
        let script = names.map(|name| format!("printf {pod}-{name} >> /{name}/last.log"));
        let container = json!({
            "name": "writer", "image": "fairlead/hello:0.1", "volumeMounts": mounts,
            "command": ["/bin/sh", "-ec", script.join("; ")], "securityContext": {"runAsUser": 0},
        });
        let spec = json!({"restartPolicy": "Never", "containers": [container], "volumes": volumes});
        let mut writer = object("v1", "Pod", Some("plain"), pod, spec);
        writer["metadata"]["labels"] = json!({"app": "writer"});
        apply(cluster, &[writer])?;
        let writer = format!("pod {pod} -n plain");
        wait_until(cluster, &writer, "its end", |status| {
            status["phase"] == "Succeeded"
        })?;
        cluster.kubectl()?.ok(&format!("delete {writer}"))?;

        let earlier = expected.len() as u64;
        wait_until(cluster, "logpipeline files -n plain", "its end", |status| {
            status["conditions"][0]["reason"] == "NoSources"
                && status["sentLines"].as_u64() > Some(earlier)
        })?;
        expected.extend(names.map(|name| format!(r#""{pod}" "{name}/last.log" "{pod}-{name}""#)));
    }
    let records = receiver.records();
    let lines = records
        .iter()
        .map(|record| format!("{} {} {}", record["pod"], record["file"], record["message"]));
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    ensure!(lines == expected, "{lines:?}");
    Ok(())
}

pub(super) fn node_records(cluster: &mut Cluster) -> Result<()> {
    let spec = json!({"accessLogs": true, "flows": true});
    let receiver = start(cluster, "records", 9201, spec)?;
    let service = json!({"selector": {"app": "web"}, "ports": [{"port": 8080}]});
    let backend = json!({"service": {"name": "web", "port": {"number": 8080}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    let rules = json!({"rules": [{"http": {"paths": paths}}]});
    let plain = Some("plain");
    let objects = [
        object(
            OURS,
            "ProxySettings",
            None,
            "default",
            json!({"accessLog": true}),
        ),
        pod("plain", "web", "web"),
        object("v1", "Service", plain, "web", service),
        object("networking.k8s.io/v1", "Ingress", plain, "web", rules),
    ];
    apply(cluster, &objects)?;
    let address = |status: &Value| {
        let address = status["loadBalancer"]["ingress"][0]["ip"].as_str();
        address.map(str::to_owned)
    };
    let status = wait_until(cluster, "ingress web -n plain", "an address", |status| {
        address(status).is_some()
    })?;
    let vip = address(&status).unwrap_or_default();
    let request = format!("{vip}:80 --requests 2 --per-second 1");
    cluster.wait_for(Deadline::seconds(60), "an answer of the pod", || {
        Ok((cluster.traffic(Host::Client, &request)?.ok == 2).then_some(()))
    })?;

    // The earlier steps have caused flows in `red` too. A minute's flows are written at its end.
    let records = cluster.wait_for(Deadline::seconds(150), "records of both files", || {
        // The flows of the namespace's first minute are left out.
        cluster.traffic(Host::Client, &request)?;
        let records = receiver.records();
        let has = |file: &str| records.iter().any(|record| record["file"] == file);
        let has_both = has("access") && has("flows");
        Ok(has_both.then_some(records))
    })?;
    for record in &records {
        let is_own = record["namespace"] == "plain" && !record.to_string().contains(r#""red""#);
        ensure!(is_own, "{record}");
    }
    Ok(())
}
