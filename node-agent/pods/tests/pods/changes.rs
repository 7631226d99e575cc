//! Changes to a running pod: ephemeral containers and resizes.

use std::fs;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use serde_json::{Value, json};

use crate::node::{IMAGE, Node, container, on_node, pod};
use crate::pod_fields::run;
use crate::streams::converse_with;

async fn read(node: &Node, container: &str, path: &str) -> String {
    let command = format!("/program cat {path}");
    let (text, _) = converse_with(node, container, &command, false)
        .await
        .unwrap();
    text.trim().to_owned()
}

/// The memory limit and the CPU quota, read in a container of the pod `p`, or in the pod's own group.
async fn limits(node: &Node, container: Option<&str>) -> [i64; 2] {
    let mut found = Vec::new();
    for (controller, file) in [
        ("memory", "memory.limit_in_bytes"),
        ("", "memory.max"),
        ("cpu", "cpu.cfs_quota_us"),
        ("", "cpu.max"),
    ] {
        let text = match container {
            Some(name) => read(node, name, &format!("/sys/fs/cgroup/{controller}/{file}")).await,
            None => {
                let groups = node.pod_cgroups().into_iter();
                let mut own = groups.filter(|group| group.ends_with("podp-uid"));
                let text = own.find_map(|group| fs::read_to_string(group.join(file)).ok());
                text.unwrap_or_default()
            }
        };
        found.extend(
            text.split_whitespace()
                .next()
                .map(|most| most.parse::<i64>().unwrap()),
        );
    }
    found.try_into().unwrap()
}

fn size(cpu: &str, memory: &str) -> Value {
    json!({"requests": {"cpu": "10m", "memory": "4Ki"}, "limits": {"cpu": cpu, "memory": memory}})
}

fn resize(pod: &mut Pod, sizes: &[Value]) {
    for (container, size) in pod.spec.as_mut().unwrap().containers.iter_mut().zip(sizes) {
        container.resources = serde_json::from_value(size.clone()).unwrap();
    }
    *pod.metadata.generation.get_or_insert(1) += 1;
}

/// Waits until the node has seen the pod's generation, and its resize conditions have exactly these reasons.
async fn settle(node: &mut Node, pod: &Pod, reasons: &[&str]) -> PodStatus {
    node.wait_for(pod, &format!("resize conditions {reasons:?}"), |status| {
        let conditions = status.conditions.iter().flatten();
        let of_resize = conditions.filter(|one| one.type_.starts_with("PodResize"));
        let found = of_resize.map(|one| one.reason.as_deref().unwrap_or_default());
        status.observed_generation == pod.metadata.generation && found.eq(reasons.iter().copied())
    })
    .await
}

#[test]
fn resize_changes_cgroups_status_and_volumes_in_place() {
    on_node(|mut node| async move {
        let field = json!({"containerName": "a", "resource": "limits.memory", "divisor": "1Mi"});
        let spec = json!({
            "volumes": [{"name": "v", "downwardAPI": {"items": [{"path": "most", "resourceFieldRef": field}]}}],
            "containers": [
                {"name": "a", "args": ["sleep"], "resources": size("500m", "64Mi"),
                 "volumeMounts": [{"name": "v", "mountPath": "/v"}]},
                {"name": "b", "args": ["sleep"], "resources": size("500m", "64Mi")},
            ],
        });
        let mut pod = run(&mut node, "p", spec).await;
        assert_eq!(limits(&node, None).await, [128 << 20, 100_000]);
        let mounts = read(&node, "a", "/proc/self/mounts").await;
        let mut groups = mounts.lines().filter(|line| line.starts_with("cgroup"));
        assert!(groups.all(|line| line.contains(" ro,")), "{mounts}");

        // `a` grows beyond what the whole pod had, while the agent is away.
        node.restart_agent().await;
        let sizes = [size("1500m", "256Mi"), size("300m", "32Mi")];
        resize(&mut pod, &sizes);
        node.assign(&[&pod]).await;
        let status = settle(&mut node, &pod, &[]).await;
        assert_eq!(limits(&node, Some("a")).await, [256 << 20, 150_000]);
        assert_eq!(limits(&node, Some("b")).await, [32 << 20, 30_000]);
        assert_eq!(limits(&node, None).await, [288 << 20, 180_000]);
        assert_eq!(read(&node, "a", "/v/most").await, "256");
        let own = json!(container(&status));
        assert_eq!(
            (&own["resources"], &own["restartCount"]),
            (&sizes[0], &json!(0))
        );
        assert_eq!(own["allocatedResources"], sizes[0]["requests"]);
        let mut conditions = status.conditions.iter().flatten();
        assert!(conditions.all(|one| one.observed_generation == Some(2)));
        node.wait_for_event("ResizeCompleted", r#""generation":2"#)
            .await;

        resize(&mut pod, &[size("1500m", "4Ki")]);
        node.assign(&[&pod]).await;
        let status = settle(&mut node, &pod, &["Error"]).await;
        assert_eq!(json!(container(&status).resources), sizes[0]);
        node.wait_for_event("ResizeError", "memory limit (4096) below current usage")
            .await;

        resize(&mut pod, &[size("500m", "64Mi")]);
        node.assign(&[&pod]).await;
        let status = settle(&mut node, &pod, &[]).await;
        assert_eq!(limits(&node, None).await, [96 << 20, 80_000]);
        assert_eq!(container(&status).restart_count, 0);
    });
}

#[test]
fn resize_waits_for_capacity_and_restarts_by_its_policy() {
    on_node(|mut node| async move {
        let policy = json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
        let spec = json!({"containers": [
            {"name": "a", "args": ["sleep"], "resources": size("500m", "64Mi"), "resizePolicy": policy},
        ]});
        let mut resized = run(&mut node, "p", spec).await;
        let all = fairlead_pods::node_resources(&node.config.data_dir, 1)["cpu"].clone();
        let rest = format!("{}m", all.0.parse::<u32>().unwrap() * 1000 - 10);
        let greedy =
            json!({"name": "a", "image": "absent", "resources": {"requests": {"cpu": rest}}});
        let greedy = pod("greedy", json!({"containers": [greedy]}));
        for (cpu, reason) in [("100k", "Infeasible"), ("1", "Deferred")] {
            resize(
                &mut resized,
                &[json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu, "memory": "64Mi"}})],
            );
            node.assign(&[&resized, &greedy]).await;
            let status = json!(settle(&mut node, &resized, &[reason]).await);
            assert_eq!(
                status["containerStatuses"][0]["allocatedResources"]["cpu"],
                "10m"
            );
            node.wait_for_event(&format!("Resize{reason}"), "cpu, requested")
                .await;
        }
        node.restart_agent().await;
        node.assign(&[&resized, &greedy]).await;
        settle(&mut node, &resized, &["Deferred"]).await;

        node.assign(&[&resized]).await;
        settle(&mut node, &resized, &[]).await;
        let status = node.wait_until_ready(&resized).await;
        assert_eq!(container(&status).restart_count, 1);
        assert_eq!(limits(&node, Some("a")).await, [64 << 20, 100_000]);
    });
}

#[test]
fn ephemeral_container_sees_its_target_and_runs_once() {
    on_node(|mut node| async move {
        let mut pod = run(
            &mut node,
            "p",
            json!({"containers": [{"name": "a", "args": ["sleep"]}]}),
        )
        .await;
        let args = ["cat", "/proc/1/cmdline", "input", "exit", "3"];
        let debugger = json!({
            "name": "e", "image": IMAGE, "args": args, "targetContainerName": "a", "stdin": true, "stdinOnce": true,
        });
        pod.spec.as_mut().unwrap().ephemeral_containers =
            serde_json::from_value(json!([debugger])).unwrap();
        let own = |status: &PodStatus| json!(status.ephemeral_container_statuses)[0].clone();
        let is =
            |state: &'static str| move |status: &PodStatus| own(status)["state"][state].is_object();
        node.assign(&[&pod]).await;
        let before = node.wait_for(&pod, "debugger runs", is("running")).await;

        node.restart_agent().await;
        node.assign(&[&pod]).await;
        let after = node.wait_for(&pod, "debugger adopted", is("running")).await;
        assert_eq!(own(&after), own(&before));
        assert_eq!(
            read(&node, "e", "/proc/1/cmdline").await,
            "/program\0sleep\0"
        );
        converse_with(&node, "e", "", false).await.unwrap();
        let status = node.wait_for(&pod, "debugger ends", is("terminated")).await;
        assert_eq!(own(&status)["state"]["terminated"]["exitCode"], 3);
        assert_eq!(status.phase.as_deref(), Some("Running"));
        let log = node
            .logs(&pod, |request| request.container = Some("e".to_owned()))
            .await;
        assert_eq!(log, "/program\0sleep\0input ended\n");

        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        let starts = node
            .events
            .iter()
            .filter(|(_, text)| text == "Container created: e");
        assert_eq!(starts.count(), 1);
        node.assert_nothing_left();
    });
}

#[test]
fn pod_level_limits_are_inherited_and_resized() {
    on_node(|mut node| async move {
        let field = json!({"containerName": "a", "resource": "limits.memory", "divisor": "1Mi"});
        let own = json!({"limits": {"cpu": "100m", "memory": "32Mi"}});
        let spec = json!({
            "resources": size("500m", "64Mi"),
            "volumes": [{"name": "v", "downwardAPI": {"items": [{"path": "most", "resourceFieldRef": field}]}}],
            "containers": [
                {"name": "a", "args": ["sleep"], "volumeMounts": [{"name": "v", "mountPath": "/v"}]},
                {"name": "b", "args": ["sleep"], "resources": own},
            ],
        });
        let mut pod = run(&mut node, "p", spec).await;
        // The first size is the pod's already.
        for (generation, (cpu_millis, memory_mib)) in (1..).zip([(500, 64), (1500, 128), (200, 48)])
        {
            let wanted = size(&format!("{cpu_millis}m"), &format!("{memory_mib}Mi"));
            pod.spec.as_mut().unwrap().resources = serde_json::from_value(wanted.clone()).unwrap();
            pod.metadata.generation = Some(generation);
            node.restart_agent().await;
            node.assign(&[&pod]).await;
            let status = settle(&mut node, &pod, &[]).await;
            for group in [None, Some("a")] {
                assert_eq!(
                    limits(&node, group).await,
                    [memory_mib << 20, cpu_millis * 100]
                );
            }
            assert_eq!(limits(&node, Some("b")).await, [32 << 20, 10_000]);
            assert_eq!(read(&node, "a", "/v/most").await, memory_mib.to_string());
            assert_eq!(json!(status.resources), wanted);
            assert_eq!(json!(status.allocated_resources), wanted["requests"]);
            assert_eq!(container(&status).restart_count, 0);
        }

        let huge = json!({"requests": {"cpu": "100k"}, "limits": {"cpu": "100k"}});
        pod.spec.as_mut().unwrap().resources = serde_json::from_value(huge).unwrap();
        resize(&mut pod, &[]);
        node.assign(&[&pod]).await;
        let status = settle(&mut node, &pod, &["Infeasible"]).await;
        assert_eq!(json!(status.resources), size("200m", "48Mi"));
    });
}
