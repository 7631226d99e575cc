//! User namespaces, and the node's devices.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use fairlead_pods::Objects;
use serde_json::json;

use crate::node::{Node, on_node, pod};
use crate::pod_fields::{run, status_line};
use crate::streams::converse_with;

#[test]
fn root_of_a_user_namespace_is_nobody_on_the_node() {
    on_node(|mut node| async move {
        let spec = json!({
            "hostUsers": false,
            "containers": [{
                "name": "a", "args": ["touch", "/in-the-image", "touch", "/work/made", "serve", "80"],
                "volumeMounts": [{"name": "work", "mountPath": "/work"}],
                "readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 1},
            }],
            "volumes": [{"name": "work", "emptyDir": {}}],
        });
        let first = run(&mut node, "p", spec.clone()).await;
        let second = pod("q", spec);
        node.assign(&[&first, &second]).await;
        node.wait_until_ready(&second).await;
        let owners = [&first, &second].map(|pod| status_line(node.pid(pod, "a-0"), "Uid"));
        assert!(
            owners[0] != owners[1] && !owners[0].starts_with('0'),
            "{owners:?}"
        );
        let (inside, _) = converse_with(&node, "a", "/program cat /proc/self/status", false)
            .await
            .unwrap();
        assert!(inside.contains("Uid:\t0\t0"), "{inside}");
        // Files keep the ids of the pod, so a later pod with another range can use them.
        let made = fs::metadata(node.config.data_dir.join("pods/p-uid/volumes/work/made"));
        assert_eq!(made.unwrap().uid(), 0);
        node.assign(&[]).await;
        for pod in [&first, &second] {
            node.wait_until_gone(pod).await;
        }
        node.assert_nothing_left();
    });
}

#[test]
fn only_a_privileged_container_opens_a_device_of_the_node() {
    on_node(|mut node| async move {
        let mounts = json!([{"name": "device", "mountPath": "/device"}, {"name": "device", "mountPath": "/dev/kmsg"}]);
        let spec = json!({
            "containers": [
                {"name": "a", "volumeMounts": mounts},
                {"name": "b", "volumeMounts": mounts, "securityContext": {"privileged": true}},
            ],
            "volumes": [{"name": "device", "hostPath": {"path": "/dev/loop-control"}}],
        });
        run(&mut node, "p", spec).await;
        for (name, expected) in [
            ("a", "PermissionDenied\nNotFound\nopened\n"),
            ("b", "opened\nopened\nopened\n"),
        ] {
            let said = converse_with(
                &node,
                name,
                "/program open /device open /dev/loop-control open /dev/null",
                false,
            )
            .await;
            assert_eq!(said, Ok((expected.to_owned(), 0)), "{name}");
        }
    });
}

#[test]
fn tenants_pods_share_one_limit_on_processes_and_one_weight() {
    on_node(|mut node| async move {
        let settings = &mut node.config.settings;
        (settings.processes, settings.tenant_processes) = (Some(200), Some(300));
        node.restart_agent().await;
        node.add_image();
        let resources = json!({"requests": {"cpu": "100m"}});
        let spec =
            json!({"containers": [{"name": "a", "args": ["sleep"], "resources": resources}]});
        let mut pods = ["a", "b", "other"].map(|name| pod(name, spec.clone()));
        pods[2].metadata.namespace = Some("other".to_owned());
        let objects = Objects::default().with_tenants(["default".to_owned()]);
        // No monitor runs here, so only a later pod's start weighs the group that the first one has made.
        node.assign_with(&[&pods[0]], objects.clone()).await;
        node.wait_until_ready(&pods[0]).await;
        node.assign_with(&pods.each_ref(), objects).await;
        for pod in &pods {
            node.wait_until_ready(pod).await;
        }
        let limits = ["a", "b", "other"].map(|name| process_limit(&node, name));
        assert_eq!(limits, [Some(200); 3]);
        let of_tenant = |file: &str| {
            let groups = node.pod_cgroups().into_iter();
            let mut own = groups.filter(|group| group.ends_with("pods-of-default/podb-uid"));
            own.find_map(|group| fs::read_to_string(group.with_file_name(file)).ok())
        };
        assert_eq!(of_tenant("pids.max").as_deref(), Some("300\n"));
        // The weight of 200m, in v1 and in v2.
        let weight = of_tenant("cpu.shares").or_else(|| of_tenant("cpu.weight"));
        assert!(
            matches!(weight.as_deref(), Some("204\n" | "29\n")),
            "{weight:?}"
        );
    });
}

fn process_limit(node: &Node, pod: &str) -> Option<u32> {
    let groups = node.pod_cgroups().into_iter();
    let mut own = groups.filter(|group| group.ends_with(format!("pod{pod}-uid")));
    let text = own.find_map(|group| fs::read_to_string(group.join("pids.max")).ok());
    text.unwrap().trim().parse().ok()
}

#[test]
fn pod_keeps_the_limit_on_processes_that_it_started_with() {
    on_node(|mut node| async move {
        node.add_image();
        let mut pods = Vec::new();
        for (name, most) in [("earlier", Some(0)), ("usual", None), ("small", Some(50))] {
            node.config.settings.processes = most;
            node.restart_agent().await;
            let spec = json!({"containers": [{"name": "a", "args": ["sleep"]}]});
            pods.push(pod(name, spec));
            node.assign(&Vec::from_iter(&pods)).await;
            node.wait_until_ready(pods.last().unwrap()).await;
        }
        let limit = |name: &str| process_limit(&node, name);
        assert_eq!((limit("earlier"), limit("small")), (None, Some(50)));
        assert!(limit("usual").is_some_and(|most| most >= 4096));
        node.assign(&[]).await;
        for pod in &pods {
            node.wait_until_gone(pod).await;
        }
        node.assert_nothing_left();
    });
}
