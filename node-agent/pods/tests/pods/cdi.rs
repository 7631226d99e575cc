//! The devices of CDI files, as device plugins name them, and their hooks.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use fairlead_proto_device_plugin::{Allocation, CdiDevice};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::devices::{RESOURCE, register};
use crate::node::{Node, container, on_node, pod};
use crate::pod_fields::status_line;
use crate::storage::merged;

/// Sets `state`, and `root` as NVIDIA's hooks find it.
const FIND_ROOT: &str = r#"state=$(cat); bundle=$(echo "$state" | sed 's/.*"bundle":"\([^"]*\)".*/\1/')
    root=$bundle/$(sed 's/.*"root":{"path":"\([^"]*\)".*/\1/' "$bundle/config.json")"#;

/// Writes a file with the devices of `kind`, each with its edits.
fn describe(node: &Node, kind: &str, devices: &[(&str, Value)]) {
    let dir = &node.config.settings.cdi_dirs[0];
    fs::create_dir_all(dir).unwrap();
    let devices = devices
        .iter()
        .map(|(name, edits)| json!({"name": name, "containerEdits": edits}));
    let file = json!({"cdiVersion": "1.1.0", "kind": kind, "devices": Vec::from_iter(devices)});
    fs::write(dir.join("devices.json"), file.to_string()).unwrap();
    fs::write(dir.join("broken.yaml"), "kind: [").unwrap();
}

fn hook(moment: &str, script: &str) -> Value {
    json!({"hookName": moment, "path": "/bin/sh", "args": ["sh", "-ec", format!("{FIND_ROOT}\n{script}")]})
}

fn by_name(ids: String) -> Allocation {
    Allocation {
        cdi_devices: vec![CdiDevice {
            name: format!("example.com/card={ids}"),
        }],
        ..Allocation::default()
    }
}

/// A pod whose container gets the plugin's device `two`, or `one` if that is taken.
fn user(name: &str, own: &Value, spec: &Value) -> Pod {
    let own = merged(
        json!({"name": "a", "resources": {"limits": {RESOURCE: "1"}}}),
        own,
    );
    pod(
        name,
        merged(json!({"restartPolicy": "Never", "containers": [own]}), spec),
    )
}

#[test]
fn container_gets_a_devices_nodes_libraries_variables_and_groups() {
    on_node(|mut node| async move {
        node.add_image();
        let library = node.config.data_dir.with_file_name("libcard.so.1.2");
        fs::write(&library, "library\n").unwrap();
        // As update-ldcache does, it changes the root in namespaces of its own.
        let cache = r#"unshare --mount --pid --fork sh -ec 'mount -t proc proc "$0/proc"; cd "$0"; pivot_root . .' "$root"
            echo cache > "$root/etc/ld.so.cache""#;
        let edits = json!({
            "env": ["CARD=given"], "additionalGids": [44],
            "deviceNodes": [
                {"path": "/dev/dri/card", "hostPath": "/dev/loop-control", "fileMode": 0o600},
                {"path": "/dev/closed", "type": "b", "major": 7, "minor": 250, "permissions": "none"},
            ],
            "mounts": [{"hostPath": library, "containerPath": "/lib/libcard.so.1.2", "options": ["ro", "nosuid", "nodev", "rbind", "rprivate"]},
                {"hostPath": "/sys/kernel", "containerPath": "/of-sysfs"}],
            "hooks": [hook("createContainer", r#"ln -s libcard.so.1.2 "$root/lib/libcard.so""#), hook("createContainer", cache)],
        });
        describe(&node, "example.com/card", &[("two", edits)]);
        register(&node, |ids| Allocation {
            annotations: HashMap::from([(
                "cdi.k8s.io/test".to_owned(),
                format!("example.com/card={ids}"),
            )]),
            ..Allocation::default()
        })
        .await;
        let args = "env CARD cat /lib/libcard.so cat /etc/ld.so.cache open /dev/dri/card open /dev/closed sleep";
        let own = json!({
            "args": Vec::from_iter(args.split(' ')), "env": [{"name": "CARD", "value": "own"}],
            "securityContext": {"runAsUser": 1000, "runAsGroup": 2000, "readOnlyRootFilesystem": true},
        });
        for host_users in [true, false] {
            let pod = user(
                &format!("users-{host_users}"),
                &own,
                &json!({"hostUsers": host_users}),
            );
            let mut thief = crate::node::pod(
                "thief",
                json!({"containers": [{"name": "a", "args": ["open", "/dev/dri/card", "sleep"]}]}),
            );
            thief.metadata.annotations = Some(
                [(
                    "cdi.k8s.io/own".to_owned(),
                    "example.com/card=two".to_owned(),
                )]
                .into(),
            );
            node.assign(&[&pod, &thief]).await;
            let status = node.wait_until_ready(&pod).await;
            node.wait_for_log(
                &pod,
                "CARD=given\nlibrary\ncache\nopened\nPermissionDenied\n",
            )
            .await;
            let groups = &json!(container(&status).user)["linux"]["supplementalGroups"];
            assert_eq!(*groups, json!([2000, 44]));
            let pid = node.pid(&pod, "a-0");
            let card = fs::metadata(format!("/proc/{pid}/root/dev/dri/card")).unwrap();
            let first_id = card.uid() - 1000;
            assert_eq!((first_id == 0, card.gid()), (host_users, first_id + 2000));
            assert_eq!(
                status_line(pid, "Groups"),
                format!("{} {}", first_id + 44, first_id + 2000)
            );
            let library = fs::metadata(format!("/proc/{pid}/root/lib/libcard.so.1.2"));
            assert_eq!(library.unwrap().uid(), 0);
            assert!(fs::write(format!("/proc/{pid}/root/lib/libcard.so.1.2"), "").is_err());
            node.wait_until_ready(&thief).await;
            node.wait_for_log(&thief, "NotFound\n").await;
            node.assign(&[&thief]).await;
            node.wait_until_gone(&pod).await;
        }
    });
}

#[test]
fn hooks_run_in_order_each_in_its_namespaces() {
    on_node(|mut node| async move {
        node.add_image();
        let log = node.config.data_dir.with_file_name("hooks");
        let noting = |moment: &str| {
            let script = format!(
                r#"test -e "$root/proc/1" && mounts=inside || mounts=outside
                echo "{moment} $mounts $(readlink /proc/self/ns/net) $(readlink /proc/self/ns/pid) $state" >> {}"#,
                log.display()
            );
            hook(moment, &script)
        };
        let inside = json!({"hookName": "startContainer", "path": "/program", "args": ["program", "write", "/started:before\n"]});
        let mut hooks = Vec::from(
            [
                "poststop",
                "poststart",
                "createContainer",
                "createRuntime",
                "prestart",
            ]
            .map(noting),
        );
        hooks.push(inside);
        describe(
            &node,
            "example.com/card",
            &[("two", json!({"hooks": hooks}))],
        );
        register(&node, by_name).await;
        let pod = user(
            "p",
            &json!({"args": ["cat", "/started", "sleep"]}),
            &json!({}),
        );
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
        node.wait_for_log(&pod, "before\n").await;
        let pid = node.pid(&pod, "a-0");
        let namespaces = |process: &str| {
            let links = ["net", "pid"]
                .map(|kind| fs::read_link(format!("/proc/{process}/ns/{kind}")).unwrap());
            format!("{} {}", links[0].display(), links[1].display())
        };
        let outside = format!("outside {}", namespaces("thread-self"));
        let inside = format!("inside {}", namespaces(&pid.to_string()));
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;

        let said = fs::read_to_string(log).unwrap();
        let said = said.lines().map(|line| {
            let (location, state) = line.rsplit_once(' ').unwrap();
            let state: Value = serde_json::from_str(state).unwrap();
            format!(
                "{location} {} {}",
                state["status"].as_str().unwrap(),
                state["pid"]
            )
        });
        let expected = [
            format!("prestart {outside} creating {pid}"),
            format!("createRuntime {outside} creating {pid}"),
            format!("createContainer {inside} creating 1"),
            format!("poststart {outside} running {pid}"),
            format!("poststop {outside} stopped null"),
        ];
        assert_eq!(Vec::from_iter(said), expected);
        node.assert_nothing_left();
    });
}

#[test]
fn failed_hook_is_quoted_and_a_missing_device_is_named() {
    on_node(|mut node| async move {
        node.add_image();
        register(&node, by_name).await;
        let failing = |moment: &str| hook(moment, "echo no driver >&2; exit 3");
        let hanging = merged(
            hook("createContainer", "echo stuck; sleep 600"),
            &json!({"timeout": 1}),
        );
        let absent = json!({"hookName": "startContainer", "path": "/bin/sh"});
        let cases = [
            (
                json!([failing("createRuntime")]),
                r#"the createRuntime hook "/bin/sh -ec" has failed (exit status: 3): no driver"#,
            ),
            (
                json!([hanging, failing("poststop")]),
                "was killed after 1 s: stuck; the poststop hook",
            ),
            (
                json!([absent]),
                r#"the startContainer hook "/bin/sh" cannot be started: No such file"#,
            ),
            (json!([failing("poststart")]), "the poststart hook"),
        ];
        for (index, (hooks, expected)) in cases.into_iter().enumerate() {
            describe(
                &node,
                "example.com/card",
                &[("two", json!({"hooks": hooks}))],
            );
            let pod = user(&format!("p{index}"), &json!({}), &json!({}));
            node.assign(&[&pod]).await;
            let status = node.wait_until_ended(&pod).await;
            let end = container(&status)
                .state
                .clone()
                .unwrap()
                .terminated
                .unwrap();
            assert_eq!(end.reason.as_deref(), Some("StartError"));
            assert!(end.message.as_ref().unwrap().contains(expected), "{end:?}");
            node.assign(&[]).await;
            node.wait_until_gone(&pod).await;
        }
        node.assert_nothing_left();

        describe(
            &node,
            "example.com/other",
            &[("two", json!({"env": ["A=1"]}))],
        );
        node.assign(&[&user("p", &json!({}), &json!({}))]).await;
        node.wait_for_event(
            "Failed",
            "has the CDI device example.com/card=two; cannot use",
        )
        .await;
        assert!(node.has_event("Failed", "broken.yaml"));
    });
}

#[test]
fn container_waits_while_its_cdi_file_is_stale() {
    on_node(|mut node| async move {
        node.add_image();
        register(&node, by_name).await;
        let pod = user("p", &json!({"args": ["env", "CARD", "sleep"]}), &json!({}));
        let stale = [
            (
                "/old.so",
                json!({"mounts": [{"hostPath": "/old.so", "containerPath": "/a"}]}),
            ),
            (
                "/old-hook",
                json!({"hooks": [{"hookName": "createContainer", "path": "/old-hook"}]}),
            ),
            (
                "device /dev/old",
                json!({"deviceNodes": [{"path": "/dev/old"}]}),
            ),
        ];
        for (missing, edits) in stale {
            describe(&node, "example.com/card", &[("two", edits)]);
            retry(&node, &pod, missing).await;
            let why =
                format!("devices.json: the node has no {missing}: install the driver, or generate");
            node.wait_for_event("Failed", &why).await;
        }
        describe(
            &node,
            "example.com/card",
            &[("two", json!({"env": ["CARD=given"]}))],
        );
        retry(&node, &pod, "fixed").await;
        node.wait_until_ready(&pod).await;
        node.wait_for_log(&pod, "CARD=given\n").await;
    });
}

#[test]
fn nvidias_plugin_and_its_variable_work_without_its_runtime() {
    on_node(|mut node| async move {
        node.add_image();
        let cards = ["all", "two"].map(|name| (name, json!({"env": [format!("CARD={name}")]})));
        describe(&node, "nvidia.com/gpu", &cards);
        register(&node, |ids| Allocation {
            envs: HashMap::from([("NVIDIA_VISIBLE_DEVICES".to_owned(), ids)]),
            ..Allocation::default()
        })
        .await;
        let own = json!({"name": "a", "args": ["env", "CARD", "sleep"], "env": [{"name": "NVIDIA_VISIBLE_DEVICES", "value": "all"}]});
        let mounting = merged(
            own.clone(),
            &json!({"volumeMounts": [{"name": "v", "mountPath": "/plugins"}]}),
        );
        let volume = json!({"name": "v", "hostPath": {"path": node.config.device_plugins_dir()}});
        let mut pods = [
            pod(
                "plugin",
                json!({"containers": [mounting], "volumes": [volume]}),
            ),
            user("user", &own, &json!({})),
            pod("plain", json!({"containers": [own]})),
            pod("thief", json!({"containers": [own]})),
        ];
        for index in [1, 3] {
            let handler = (
                "node.fairlead.io/runtime-handler".to_owned(),
                "nvidia".to_owned(),
            );
            pods[index].metadata.annotations = Some([handler].into());
        }
        node.assign(&pods.each_ref()).await;
        for (pod, expected) in pods.iter().zip(["CARD=all\n", "CARD=two\n", "CARD=\n"]) {
            node.wait_until_ready(pod).await;
            node.wait_for_log(pod, expected).await;
        }
        node.wait_for_event("Failed", "own NVIDIA_VISIBLE_DEVICES grants no GPU")
            .await;

        let late = user("late", &own, &json!({}));
        node.assign(&[&pods[1], &late]).await;
        node.wait_for_event("Failed", "run `nvidia-ctk cdi generate")
            .await;
    });
}

#[test]
fn privileged_container_starts_without_cards_that_it_cannot_get() {
    on_node(|mut node| async move {
        node.add_image();
        register(&node, |ids| Allocation {
            envs: HashMap::from([("NVIDIA_VISIBLE_DEVICES".to_owned(), ids)]),
            ..Allocation::default()
        })
        .await;
        let faults = [
            (
                "device",
                json!({"deviceNodes": [{"path": "/dev/absent", "type": "c", "major": 195}]}),
            ),
            (
                "library",
                json!({"mounts": [{"hostPath": "/absent", "containerPath": "/a"}]}),
            ),
            (
                "hook",
                json!({"hooks": [{"hookName": "createContainer", "path": "/absent"}]}),
            ),
            (
                "type",
                json!({"deviceNodes": [{"path": "/dev/zero", "type": "b"}]}),
            ),
            ("sound", json!({})),
        ];
        let cards =
            faults.map(|(name, edits)| (name, merged(json!({"env": ["CARD=given"]}), &edits)));
        describe(&node, "nvidia.com/gpu", &cards);
        let own = json!({"name": "a", "args": ["env", "CARD", "sleep"], "securityContext": {"privileged": true}});
        let mut pods = vec![user("requester", &own, &json!({}))];
        for (card, _) in cards {
            let variable = json!({"env": [{"name": "NVIDIA_VISIBLE_DEVICES", "value": card}]});
            pods.push(pod(
                card,
                json!({"containers": [merged(own.clone(), &variable)]}),
            ));
        }
        node.assign(&Vec::from_iter(&pods)).await;
        for pod in &pods {
            node.wait_until_ready(pod).await;
            let is_sound = pod.metadata.name.as_deref() == Some("sound");
            node.wait_for_log(pod, if is_sound { "CARD=given\n" } else { "CARD=\n" })
                .await;
        }
    });
}

/// Any change of a pod ends its containers' back-off.
async fn retry(node: &Node, pod: &Pod, version: &str) {
    let mut changed = pod.clone();
    changed.metadata.resource_version = Some(version.to_owned());
    node.assign(&[&changed]).await;
}
