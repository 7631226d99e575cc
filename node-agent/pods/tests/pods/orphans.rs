//! A command that fails or loses its step leaves no zombie, which would keep its container from ending.

use std::collections::BTreeSet;
use std::fs;

use fairlead_shim::Identity;
use futures::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::node::{container, deadline, on_node, pod};
use crate::pod_fields::{run, status_line};
use crate::streams::converse_with;

const NOT_FOUND: &str = r#"exec: "bash": executable file not found in $PATH"#;

#[test]
fn pod_is_removed_after_exec_of_a_missing_program() {
    on_node(|mut node| async move {
        let pod = run(&mut node, "p", json!({"containers": [{"name": "a"}]})).await;
        for tty in [false, true] {
            let error = converse_with(&node, "a", "bash", tty).await.unwrap_err();
            assert!(
                error.ends_with(&format!("cannot run the command: {NOT_FOUND}")),
                "{error}"
            );
        }
        // The agent removes a pod before it assigns the others.
        let (pods, none) = (node.pods.as_ref().unwrap(), BTreeSet::new());
        pods.remove_all_but(&none).await;
        node.wait_until_gone(&pod).await;
        node.assert_nothing_left();
    });
}

#[test]
fn probes_and_hooks_with_a_missing_program_end_their_containers() {
    on_node(|mut node| async move {
        node.add_image();
        let exec = json!({"command": ["bash"]});
        let probe = json!({"exec": exec, "timeoutSeconds": 20, "failureThreshold": 1});
        let spec = json!({"restartPolicy": "Never", "containers": [
            {"name": "a", "livenessProbe": probe, "lifecycle": {"preStop": {"exec": exec}}},
            {"name": "b", "lifecycle": {"postStart": {"exec": exec}}},
        ]});
        let pod = pod("p", spec);
        node.assign(&[&pod]).await;
        let status = node.wait_until_ended(&pod).await;
        assert_eq!(status.phase.as_deref(), Some("Failed"));
        for reason in ["Unhealthy", "FailedPreStopHook", "FailedPostStartHook"] {
            node.wait_for_event(reason, NOT_FOUND).await;
        }
    });
}

#[test]
fn container_ends_after_a_command_has_lost_its_step() {
    on_node(|mut node| async move {
        let probe = json!({"exec": {"command": ["/program", "sleep"]}, "timeoutSeconds": 600});
        let spec = json!({"containers": [{"name": "a", "livenessProbe": probe}]});
        let pod = run(&mut node, "p", spec).await;
        let shim = node.shim_pid(&pod);
        let find = async || {
            let mut steps = children(shim).into_iter();
            steps.find(|step| children(*step).into_iter().any(runs_program))
        };
        let step = deadline().until_seen("a step", find, Option::is_some).await;
        kill(Pid::from_raw(step.unwrap().unwrap()), Signal::SIGKILL).unwrap();
        // The probe has failed, and its command is the shim's child now.
        node.wait_for_event("Unhealthy", "Liveness probe failed")
            .await;
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        node.assert_nothing_left();
    });
}

#[test]
fn commands_that_meet_the_containers_end_keep_its_exit_code() {
    on_node(|mut node| async move {
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": "a"}]});
        let pod = run(&mut node, "p", spec).await;
        let main = node.pid(&pod, "a-0");
        assert_eq!(status_line(main, "PPid"), node.shim_pid(&pod).to_string());
        // The first command that returns ends the container, while the others are at some stage of their start.
        let commands = (0..8).map(|_| async {
            let outcome = converse_with(&node, "a", "/program exit 0", false).await;
            if runs_program(main) {
                let _ended_meanwhile = kill(Pid::from_raw(main), Signal::SIGKILL);
            }
            outcome
        });
        assert!(join_all(commands).await.contains(&Ok((String::new(), 0))));
        let status = node.wait_until_ended(&pod).await;
        let state = container(&status).state.as_ref().unwrap();
        assert_eq!(state.terminated.as_ref().unwrap().exit_code, 137);
    });
}

#[test]
fn shims_share_memory_and_outlive_their_parent() {
    on_node(|mut node| async move {
        node.add_image();
        let [a, b, c] =
            ["a", "b", "c"].map(|name| pod(name, json!({"containers": [{"name": "a"}]})));
        node.assign(&[&a, &b]).await;
        node.wait_until_ready(&a).await;
        node.wait_until_ready(&b).await;
        let (shim, container) = (node.shim_pid(&a), node.pid(&a, "a-0"));
        let memory = fs::read_to_string(format!("/proc/{shim}/smaps_rollup")).unwrap();
        let kibibytes = |name| -> u64 {
            let line = memory.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap().trim_end_matches("kB").trim().parse().unwrap()
        };
        assert!(kibibytes("Pss_Anon:") < kibibytes("Anonymous:"), "{memory}");

        let parent = status_line(shim, "PPid").parse().unwrap();
        kill(Pid::from_raw(parent), Signal::SIGKILL).unwrap();
        wait_for_end(parent).await;
        node.assign(&[&a, &b, &c]).await;
        node.wait_until_ready(&c).await;
        assert!(runs_program(container));

        let parent = status_line(node.shim_pid(&c), "PPid").parse().unwrap();
        node.restart_agent().await;
        wait_for_end(parent).await;
        assert!(runs_program(node.pid(&c, "a-0")));
    });
}

async fn wait_for_end(pid: i32) {
    let (deadline, has_ended) = (deadline(), async || Identity::of(pid).is_none());
    let ended = deadline.until_async("the process has ended", has_ended);
    ended.await.unwrap();
}

fn children(parent: i32) -> Vec<i32> {
    let line = format!("\nPPid:\t{parent}\n");
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| {
        fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains(&line))
    })
    .collect()
}

fn runs_program(pid: i32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| command.starts_with(b"/program"))
}
