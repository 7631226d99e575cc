//! What happens to pods when their node runs short, shuts down or reboots.

use std::num::NonZero;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use serde_json::json;

use crate::node::{DEADLINE, container, on_node, pod};
use crate::pod_fields::run;

fn with_priority(name: &str, priority: i32) -> Pod {
    pod(
        name,
        json!({"priority": priority, "containers": [{"name": "a"}]}),
    )
}

pub(crate) fn finished_at(status: &PodStatus) -> jiff::Timestamp {
    container(status)
        .state
        .clone()
        .unwrap()
        .terminated
        .unwrap()
        .finished_at
        .unwrap()
        .0
}

#[test]
fn node_under_pressure_evicts_by_priority_and_spares_critical_pods() {
    on_node(|mut node| async move {
        let eviction = &mut node.config.settings.eviction;
        (eviction.memory, eviction.period_seconds) = ("1Ei".to_owned(), NonZero::<u32>::MIN);
        node.restart_agent().await;
        node.add_image();
        let [high, low, critical] = [("high", 9), ("low", 1), ("critical", 2_000_000_000)]
            .map(|(name, priority)| with_priority(name, priority));
        // It holds memory, but no container of it runs.
        let filling = json!([{"name": "i", "args": ["fill", "/dev/shm/file"]}]);
        let waiting = json!([{"name": "a", "envFrom": [{"configMapRef": {"name": "absent"}}]}]);
        let idle = pod(
            "idle",
            json!({"initContainers": filling, "containers": waiting}),
        );
        node.assign(&[&high, &low, &critical, &idle]).await;
        node.wait_for_event("Failed", "absent").await;
        for pod in [&high, &low, &critical] {
            node.wait_until_ready(pod).await;
        }
        let pods = node.pods.take().unwrap();
        let ended = async {
            node.wait_until_ended(&idle).await;
            [
                node.wait_until_ended(&low).await,
                node.wait_until_ended(&high).await,
            ]
        };
        let [first, second] = tokio::select! {
            statuses = ended => statuses,
            () = pods.monitor() => unreachable!(),
        };
        assert!(pods.availability().borrow().pressure.memory);
        let counted = "kubelet_evictions{eviction_signal=\"memory.available\"} 3\n";
        assert!(pods.metrics().contains(counted), "{}", pods.metrics());
        assert_eq!(first.reason.as_deref(), Some("Evicted"));
        assert!(
            first
                .message
                .as_ref()
                .unwrap()
                .starts_with("The node was low on resource: memory")
        );
        assert!(finished_at(&first) < finished_at(&second));
        assert!(
            !node
                .config
                .data_dir
                .join("pods/low-uid/containers")
                .exists()
        );
        assert!(container(&node.wait_for(&critical, "its status", |_| true).await).ready);
    });
}

#[test]
fn full_disk_frees_ended_pods_and_evicts_the_writer_of_a_termination_message_first() {
    on_node(|mut node| async move {
        let eviction = &mut node.config.settings.eviction;
        (eviction.disk_percent, eviction.period_seconds) = (100, NonZero::<u32>::MIN);
        node.restart_agent().await;
        node.add_image();
        let filling = json!({
            "name": "a", "args": ["fill", "/dev/termination-log", "print", "full", "sleep"],
            "resources": {"requests": {"ephemeral-storage": "1Mi"}},
        });
        let writer = pod("writer", json!({"containers": [filling]}));
        let once = json!([{"name": "a", "args": ["fill", "/file"]}]);
        let done = pod(
            "done",
            json!({"restartPolicy": "Never", "containers": once}),
        );
        let neighbour = with_priority("neighbour", 0);
        node.assign(&[&writer, &done, &neighbour]).await;
        // The control plane does not send the pod again with the status that its node has reported.
        node.wait_until_ended(&done).await;
        node.wait_until_ready(&neighbour).await;
        node.wait_for_log(&writer, "full\n").await;
        let pods = node.pods.take().unwrap();
        let ended = async {
            [
                node.wait_until_ended(&writer).await,
                node.wait_until_ended(&neighbour).await,
            ]
        };
        let [first, second] = tokio::select! {
            statuses = ended => statuses,
            () = pods.monitor() => unreachable!(),
        };
        assert!(finished_at(&first) < finished_at(&second));
        let dir = node.config.data_dir.join("pods");
        assert!(!dir.join("done-uid/containers").exists());
        let message = dir.join("writer-uid/termination/a-0");
        assert_eq!(message.metadata().unwrap().len(), 4096);
    });
}

#[test]
fn shutdown_ends_critical_pods_last() {
    on_node(|mut node| async move {
        node.config.settings.shutdown = fairlead_pods::Shutdown {
            ordinary_seconds: 20,
            critical_seconds: 20,
        };
        node.restart_agent().await;
        node.add_image();
        let (ordinary, critical) = (
            with_priority("ordinary", 0),
            with_priority("critical", 2_000_000_000),
        );
        node.assign(&[&critical, &ordinary]).await;
        for pod in [&ordinary, &critical] {
            node.wait_until_ready(pod).await;
        }
        tokio::time::timeout(DEADLINE, node.pods.as_ref().unwrap().shut_down())
            .await
            .unwrap();
        let (first, last) = (
            node.wait_until_ended(&ordinary).await,
            node.wait_until_ended(&critical).await,
        );
        assert_eq!(last.reason.as_deref(), Some("Terminated"));
        assert!(finished_at(&first) < finished_at(&last));
    });
}

#[test]
fn pods_come_back_from_a_reboot_as_their_policy_says() {
    for (policy, phase, restarts) in [("Always", "Running", 1), ("Never", "Failed", 0)] {
        on_node(|mut node| async move {
            let spec = json!({"restartPolicy": policy, "initContainers": [{"name": "i", "args": ["exit", "0"]}], "containers": [{"name": "a"}]});
            let mut pod = run(&mut node, "p", spec).await;
            pod.status = Some(node.wait_until_ready(&pod).await);
            node.lose_power(&pod).await;
            node.restart_agent().await;
            node.assign(&[&pod]).await;
            let status = node
                .wait_for(&pod, phase, |status| {
                    status.phase.as_deref() == Some(phase)
                        && container(status).restart_count == restarts
                })
                .await;
            assert_eq!(
                status.init_container_statuses.as_ref().unwrap()[0].restart_count,
                restarts
            );
            let lost = [&container(&status).state, &container(&status).last_state]
                .into_iter()
                .flatten()
                .find_map(|state| state.terminated.as_ref());
            assert_eq!(lost.unwrap().exit_code, 255);
        });
    }
}

#[test]
fn new_image_restarts_its_container_only() {
    on_node(|mut node| async move {
        let mut pod = run(
            &mut node,
            "p",
            json!({"containers": [{"name": "a"}, {"name": "b"}]}),
        )
        .await;
        let other = node.pid(&pod, "b-0");
        pod.spec.as_mut().unwrap().containers[0].image = Some("test/program:2".to_owned());
        node.assign(&[&pod]).await;
        node.wait_for_event("Killing", "Container a definition changed")
            .await;
        node.wait_for_event("Failed", "test/program:2").await;
        assert!(std::path::Path::new(&format!("/proc/{other}")).exists());
    });
}
