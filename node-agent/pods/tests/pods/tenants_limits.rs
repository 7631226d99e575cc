//! The bounds on what the node does for a tenant's pod outside that pod's cgroups.

use std::fs;

use fairlead_pods::{LogRequest, Objects};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use crate::node::{Node, deadline, on_node, pod};
use crate::pod_fields::{run, status_line};
use crate::streams::converse_with;

/// Assigns the pods as a tenant's, with the Secret `s`, whose key `K` has 600,000 bytes.
async fn assign(node: &Node, pods: &[&Pod]) {
    let secret = json!({"metadata": {"name": "s", "namespace": "default"}, "stringData": {"K": "x".repeat(600_000)}});
    let objects = Objects::new([], [serde_json::from_value(secret).unwrap()]);
    let objects = objects.with_tenants(["default".to_owned()]);
    node.assign_with(pods, objects).await;
}

fn with_mounts(volume: Value, mounts: impl IntoIterator<Item = Value>) -> Value {
    let mounts = Vec::from_iter(mounts);
    json!({"volumes": [volume], "containers": [{"name": "a", "args": ["sleep"], "volumeMounts": mounts}]})
}

#[test]
fn pod_over_a_limit_gets_an_event_that_names_it_and_its_neighbour_runs() {
    on_node(|mut node| async move {
        node.add_image();
        let with_env =
            |env: Vec<Value>| json!({"containers": [{"name": "a", "args": ["sleep"], "env": env}]});
        let doubling = vec![json!({"name": "PATH", "value": "$(PATH)$(PATH)"}); 40];
        // JSON needs six bytes for each of these.
        let escaped = json!({"name": "A", "value": "\u{1}".repeat(100_000)});
        let mut escapes = with_env(vec![escaped]);
        let containers = escapes["containers"].as_array_mut().unwrap();
        containers.push(json!({"name": "b", "args": ["sleep"]}));
        let secret = |count: u32| {
            let items = (0..count).map(|path| json!({"key": "K", "path": path.to_string()}));
            json!({"name": "v", "secret": {"secretName": "s", "items": Vec::from_iter(items)}})
        };
        let whole = || [json!({"name": "v", "mountPath": "/v"})];
        let empty_dir = || json!({"name": "v", "emptyDir": {}});
        let part =
            |index: u32| json!({"name": "v", "mountPath": format!("/{index}"), "subPath": "p"});
        let deep = json!({"name": "v", "mountPath": "/v", "subPath": "d/".repeat(33)});
        let token = |path: u32| json!({"serviceAccountToken": {"path": path.to_string(), "expirationSeconds": 600}});
        let tokens =
            json!({"name": "v", "projected": {"sources": Vec::from_iter((0..17).map(token))}});
        let mut deep_message = with_mounts(secret(1), whole());
        deep_message["containers"][0]["terminationMessagePath"] = json!("/v".repeat(33));
        let cases = [
            (deep_message, "FailedMount", "at most 32 parts"),
            (
                with_mounts(tokens, whole()),
                "FailedMount",
                "at most 16 sources",
            ),
            (
                with_env(doubling),
                "Failed",
                "mounts exceed the limit of 1024 KiB",
            ),
            (escapes, "Failed", "mounts exceed the limit of 512 KiB"),
            (
                with_mounts(secret(7), whole()),
                "FailedMount",
                "volumes exceed the limit of 4096 KiB",
            ),
            (
                with_mounts(empty_dir(), (0..129).map(part)),
                "Failed",
                "at most 128 mounts",
            ),
            (
                with_mounts(empty_dir(), [deep]),
                "Failed",
                "at most 32 parts",
            ),
        ];
        let specs = cases.iter().map(|(spec, ..)| spec.clone()).enumerate();
        let mut pods =
            Vec::from_iter(specs.map(|(index, spec)| pod(&format!("over{index}"), spec)));
        let honest = pod("p", with_mounts(secret(6), whole()));
        pods.push(honest.clone());
        assign(&node, &Vec::from_iter(&pods)).await;
        for (_, reason, text) in &cases {
            node.wait_for_event(reason, text).await;
        }
        node.wait_until_ready(&honest).await;
        let secrets = nix::sys::statvfs::statvfs(&node.config.run_dir.join("secrets/p-uid"));
        let secrets = secrets.unwrap();
        assert_eq!(secrets.blocks() * secrets.fragment_size(), 9 << 20);
        assert_eq!(secrets.files(), 4096);
        assign(&node, &[]).await;
        for pod in &pods {
            node.wait_until_gone(pod).await;
        }
        node.assert_nothing_left();
    });
}

#[test]
fn commands_count_towards_the_pod_and_open_logs_towards_the_tenant() {
    on_node(|mut node| async move {
        node.add_image();
        let spec = json!({"containers": [{"name": "a", "args": ["print", "one", "sleep"]}]});
        let first = pod("p", spec);
        assign(&node, &[&first]).await;
        node.wait_until_ready(&first).await;
        node.wait_for_log(&first, "one\n").await;
        let said = converse_with(&node, "a", "/program print two", false).await;
        assert_eq!(said, Ok(("two\n".to_owned(), 0)));

        let request = LogRequest {
            namespace: "default".to_owned(),
            pod: "p".to_owned(),
            uid: "p-uid".to_owned(),
            follow: true,
            ..LogRequest::default()
        };
        let (pods, mut open) = (node.pods.as_ref().unwrap(), Vec::new());
        for _ in 0..256 {
            open.push(pods.logs(request.clone()).await.unwrap());
        }
        let refusal = pods.logs(request).await.unwrap_err();
        assert!(refusal.contains("at most 256 open logs"), "{refusal}");
        drop(open);

        // The parent of a hook's command is its step.
        let hook = json!({"postStart": {"exec": {"command": ["/program", "sleep"]}}});
        let pod = pod(
            "q",
            json!({"containers": [{"name": "a", "args": ["sleep"], "lifecycle": hook}]}),
        );
        assign(&node, &[&pod]).await;
        let steps = async || {
            let groups = node.pod_cgroups().into_iter();
            let own = groups.filter(|group| group.ends_with("podq-uid"));
            let lists =
                own.filter_map(|group| fs::read_to_string(group.join("steps/cgroup.procs")).ok());
            Vec::from_iter(lists.filter_map(|list| list.lines().next()?.parse::<i32>().ok()))
        };
        let deadline = deadline();
        let found = deadline.until_seen("a step in the pod's groups", steps, |found| {
            !found.is_empty()
        });
        let step = found.await.unwrap()[0];
        assert_eq!(status_line(step, "PPid"), node.shim_pid(&pod).to_string());
        assign(&node, &[]).await;
        node.wait_until_gone(&pod).await;
    });
}

#[test]
fn high_bits_take_no_family_of_sockets_past_the_filter() {
    on_node(|mut node| async move {
        let spec = json!({
            "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{"name": "a", "args": ["sleep"]}],
        });
        run(&mut node, "p", spec).await;
        let inet = u64::try_from(libc::AF_INET).unwrap();
        let command = format!("/program socket {inet} socket {}", inet + (1 << 32));
        let said = converse_with(&node, "a", &command, false).await;
        assert_eq!(said, Ok(("opened\nPermissionDenied\n".to_owned(), 0)));
    });
}

#[test]
fn deleted_pod_starts_no_further_container() {
    on_node(|mut node| async move {
        node.add_image();
        let container = |index: u32| json!({"name": format!("c{index}"), "args": ["exit", "0"]});
        let containers = Vec::from_iter((0..30).map(container));
        let mut many = pod(
            "p",
            json!({"restartPolicy": "Never", "containers": containers}),
        );
        node.assign(&[&many]).await;
        node.wait_for_event("Created", "c0").await;
        many.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::now()));
        node.assign(&[&many]).await;
        node.wait_until_gone(&many).await;
        assert!(!node.has_event("Created", "c29"));
    });
}
