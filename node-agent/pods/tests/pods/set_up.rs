//! How a container's process is set up, and what its status says if that fails.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use fairlead_pods::Objects;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod, PodStatus};
use nix::sys::signal::{Signal, kill};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::Pid;
use serde_json::{Value, json};
use testbed::Deadline;

use crate::node::{Node, container, on_node, pod, program};
use crate::pod_fields::{run, status_line};
use crate::recipes::{Layer, import};
use crate::streams::converse_with;

/// Prints its own path.
const SCRIPT: &[u8] = b"#!/program print\n";

/// Runs the pod `p`, whose image is there already.
async fn start(node: &mut Node, spec: Value) -> Pod {
    let pod = pod("p", spec);
    node.assign(&[&pod]).await;
    node.wait_until_ready(&pod).await;
    pod
}

async fn say(node: &Node, container: &str, command: &str) -> String {
    let said = converse_with(node, container, command, false).await;
    said.map_or_else(|error| error, |(text, _)| text)
}

/// A path as the process `pid` sees it.
fn inside(pid: i32, path: &str) -> PathBuf {
    format!("/proc/{pid}/root{path}").into()
}

fn is_read_only(path: PathBuf) -> bool {
    statvfs(&path).unwrap().flags().contains(FsFlags::ST_RDONLY)
}

fn end_of(status: &PodStatus, name: &str) -> ContainerStateTerminated {
    let mut all = status.container_statuses.iter().flatten();
    let state = all.find(|one| one.name == name).unwrap().state.clone();
    state.unwrap().terminated.unwrap()
}

#[test]
fn program_needs_only_its_users_permission() {
    on_node(|mut node| async move {
        let layer = Layer::new()
            .file("bin/roots", 0o700, 0, SCRIPT)
            .file("bin/own", 0o750, 1000, SCRIPT)
            .file("sbin/roots", 0o644, 0, b"passed over");
        import(&node, json!({}), [layer]).await;
        let spec = json!({"containers": [
            {"name": "a", "command": ["/program", "sleep"]},
            {"name": "b", "securityContext": {"runAsUser": 1000}},
        ]});
        start(&mut node, spec).await;
        assert_eq!(say(&node, "a", "roots").await, "/bin/roots\n");
        assert_eq!(say(&node, "b", "/bin/own").await, "/bin/own\n");
    });
}

#[test]
fn missing_working_directory_is_made() {
    on_node(|mut node| async move {
        import(
            &node,
            json!({"WorkingDir": "/of/image", "User": "1000"}),
            [],
        )
        .await;
        let spec = json!({
            "containers": [
                {"name": "a", "securityContext": {"readOnlyRootFilesystem": true}},
                {"name": "b", "workingDir": "/job/source", "volumeMounts": [{"name": "v", "mountPath": "/job"}]},
            ],
            "volumes": [{"name": "v", "emptyDir": {}}],
        });
        let pod = start(&mut node, spec).await;
        for (run, expected) in [("a-0", "/of/image"), ("b-0", "/job/source")] {
            let cwd = format!("/proc/{}/cwd", node.pid(&pod, run));
            assert_eq!(fs::read_link(&cwd).unwrap(), PathBuf::from(expected));
            assert_eq!(fs::metadata(cwd).unwrap().mode() & 0o777, 0o755);
        }
        let a = node.pid(&pod, "a-0");
        let frozen = ["/", "/etc/resolv.conf", "/etc/hostname", "/etc/hosts"];
        let frozen = frozen.map(|path| is_read_only(inside(a, path)));
        assert_eq!(frozen, [true, true, true, false]);
    });
}

#[test]
fn user_keeps_file_capabilities_and_binds_low_ports() {
    on_node(|mut node| async move {
        let layer = Layer::new()
            .capability(10)
            .file("capable", 0o755, 0, &program());
        import(&node, json!({"User": "65532:65532"}), [layer]).await;
        let rights = |profile: &str| {
            json!({"allowPrivilegeEscalation": false, "seccompProfile": {"type": profile},
                   "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}})
        };
        let spec = json!({"containers": [
            {"name": "a", "command": ["/capable", "sleep"], "securityContext": rights("Unconfined")},
            {"name": "b", "command": ["/capable", "sleep"], "securityContext": rights("RuntimeDefault")},
            {"name": "c", "args": ["serve", "80"], "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1}},
        ]});
        let pod = start(&mut node, spec).await;
        let effective = ["a-0", "b-0", "c-0"].map(|run| status_line(node.pid(&pod, run), "CapEff"));
        assert_eq!(
            effective,
            [0x400, 0x400, 0].map(|set| format!("{set:016x}"))
        );
        let range = say(
            &node,
            "c",
            "/program cat /proc/sys/net/ipv4/ping_group_range",
        )
        .await;
        assert_eq!(range, "0\t2147483647\n");
    });
}

#[test]
fn start_error_names_the_path_and_the_cause() {
    on_node(|mut node| async move {
        let mut foreign = program();
        // The ELF header's `e_machine`.
        foreign[18] = 0xff;
        let layer = Layer::new()
            .file("plain", 0o644, 0, b"")
            .file("orphan", 0o755, 0, b"#!/bin/bash\n")
            .file("foreign", 0o755, 0, &foreign[..4096])
            .link("kernel", "/proc/sys");
        import(&node, json!({}), [layer]).await;
        let at = |path: &str| json!({"volumeMounts": [{"name": "v", "mountPath": path}]});
        let nested = json!({"volumeMounts": [
            {"name": "v", "mountPath": "/v", "readOnly": true}, {"name": "v", "mountPath": "/v/inner"},
        ]});
        let cases = [
            (
                json!({"command": ["/plain"]}),
                r#"exec: "/plain": permission denied"#,
            ),
            (
                json!({"command": ["/none"]}),
                "stat /none: no such file or directory",
            ),
            (
                json!({"command": ["/orphan"]}),
                "exec /orphan: no such file or directory; the image lacks",
            ),
            (
                json!({"command": ["/foreign"]}),
                "exec /foreign: exec format error",
            ),
            (
                json!({"env": [{"name": "A", "value": "\0"}]}),
                "the variable A contains a NUL byte",
            ),
            (
                json!({"workingDir": "/plain/x"}),
                "working directory /plain/x: Not a directory",
            ),
            (
                json!({"workingDir": "/proc/self/fd/4"}),
                "working directory /proc/self/fd/4: ",
            ),
            (
                at("/plain"),
                "at /plain: the source is a directory, and the container has a file",
            ),
            (at("/kernel"), "at /kernel: /proc/sys is not a valid mount"),
            (
                nested,
                "at /v/inner: the mount point is missing from a read-only volume",
            ),
        ];
        let containers = cases.iter().enumerate().map(|(index, (fields, _))| {
            let mut container = fields.clone();
            container["name"] = format!("c{index}").into();
            container
        });
        let spec = json!({
            "restartPolicy": "Never", "containers": Vec::from_iter(containers), "volumes": [{"name": "v", "emptyDir": {}}],
        });
        let pod = pod("p", spec);
        node.assign(&[&pod]).await;
        let status = node.wait_until_ended(&pod).await;
        for (index, (_, expected)) in cases.iter().enumerate() {
            let end = end_of(&status, &format!("c{index}"));
            assert_eq!(end.reason.as_deref(), Some("StartError"), "{expected}");
            let message = end.message.unwrap();
            assert!(message.contains(expected), "{message}");
        }
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        node.assert_nothing_left();
    });
}

#[test]
fn image_cannot_move_dev_by_a_link() {
    on_node(|mut node| async move {
        let outside = node.config.data_dir.with_file_name("outside");
        fs::create_dir(&outside).unwrap();
        let layer = Layer::new().link("dev", outside.to_str().unwrap());
        import(&node, json!({}), [layer]).await;
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": "a"}]});
        let pod = pod("p", spec);
        node.assign(&[&pod]).await;
        let message = end_of(&node.wait_until_ended(&pod).await, "a").message;
        let expected =
            "cannot mount tmpfs at /dev: the image has a link there, where it needs a directory";
        assert_eq!(message.as_deref(), Some(expected));
        assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
    });
}

#[test]
fn container_gets_nothing_of_the_agents() {
    on_node(|mut node| async move {
        fairlead_pods::protect_agent();
        let spec = json!({"containers": [{"name": "a", "args": ["print", "up", "sleep"]}]});
        let pod = run(&mut node, "p", spec).await;
        // Before `main`, the program has a file of its own open: /proc/self/maps.
        node.wait_for_log(&pod, "up\n").await;
        let (own, shim) = (nix::unistd::gettid().as_raw(), node.shim_pid(&pod));
        let pid = node.pid(&pod, "a-0");
        let read =
            |pid: i32, file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        // Field 19 of proc_pid_stat(5).
        let niceness = [own, shim, pid].map(|pid| {
            let stat = read(pid, "stat");
            let mut fields = stat.rsplit_once(") ").unwrap().1.split(' ');
            fields.nth(16).unwrap().parse::<i32>().unwrap()
        });
        // A test that began with a niceness keeps it.
        assert!(
            niceness == [-5, 0, 0] || niceness == [niceness[0].max(1); 3],
            "{niceness:?}"
        );
        let scores = [own, shim, pid].map(|pid| read(pid, "oom_score_adj"));
        if !fairlead_pods::missing_capabilities().contains(&"CAP_SYS_RESOURCE") {
            assert_eq!(scores[0], "-999\n");
        }
        assert_eq!(scores[1..], [&scores[0], "1000\n"]);
        // The steps, and so the container's process, start from the shim's program.
        assert!(is_read_only(format!("/proc/{shim}/exe").into()));
        assert_eq!(fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count(), 3);
        let null = |path: PathBuf| fs::metadata(path).unwrap().dev();
        assert_eq!(
            null(format!("/proc/{pid}/fd/0").into()),
            null(inside(pid, "/dev"))
        );
        assert_eq!(status_line(pid, "Umask"), "0022");
        let masked = "/program cat /proc/interrupts cat /proc/timer_list cat /proc/keys";
        assert_eq!(say(&node, "a", masked).await, "");
        for path in ["/sys", "/proc/sys"] {
            assert!(is_read_only(inside(pid, path)), "{path}");
        }
    });
}

#[test]
fn accounts_are_those_of_the_merged_layers() {
    on_node(|mut node| async move {
        let lower = Layer::new()
            .file(
                "usr/lib/passwd",
                0o644,
                0,
                b"old:x:1:1:\xff:/:\napp:x:7:8::/app:\n",
            )
            .file("etc/group", 0o644, 0, b"deleted:x:9:app\n");
        let upper = Layer::new().link("etc/passwd", "../usr/lib/passwd").file(
            "etc/.wh.group",
            0o644,
            0,
            b"",
        );
        import(&node, json!({"User": "app"}), [lower, upper]).await;
        let spec =
            json!({"securityContext": {"supplementalGroups": [60]}, "containers": [{"name": "a"}]});
        let pod = start(&mut node, spec).await;
        assert_eq!(status_line(node.pid(&pod, "a-0"), "Groups"), "8 60");
        assert_eq!(say(&node, "a", "/program env HOME").await, "HOME=/app\n");
        let status = node.wait_until_ready(&pod).await;
        let expected = json!({"linux": {"uid": 7, "gid": 8, "supplementalGroups": [8, 60]}});
        assert_eq!(json!(container(&status).user), expected);
    });
}

#[test]
fn image_volume_is_a_writable_copy_that_hides_no_mount() {
    on_node(|mut node| async move {
        let layer = Layer::new()
            .dir("data", 0o2750, 1000)
            .file("data/seed", 0o600, 1000, b"seed\n")
            .link("data/link", "seed")
            .link("alias", "/kept");
        let volumes = json!({"data/": {}, "/new": {}, "/alias/db": {}, "/proc": {}});
        import(&node, json!({"User": "1000", "Volumes": volumes}), [layer]).await;
        for host_users in [true, false] {
            let spec = json!({
                "hostUsers": host_users,
                "containers": [{
                    "name": "a", "args": ["cat", "/data/link", "touch", "/data/made", "print", "done", "sleep"],
                    "securityContext": {"readOnlyRootFilesystem": true},
                    "volumeMounts": [{"name": "v", "mountPath": "/kept"}],
                }],
                "volumes": [{"name": "v", "emptyDir": {}}],
            });
            let pod = pod(&format!("users-{host_users}"), spec);
            node.assign(&[&pod]).await;
            node.wait_until_ready(&pod).await;
            node.wait_for_log(&pod, "seed\ndone\n").await;
            let pid = node.pid(&pod, "a-0");
            assert_eq!(
                fs::metadata(inside(pid, "/data")).unwrap().mode() & 0o7777,
                0o2750
            );
            assert!(!is_read_only(inside(pid, "/new")));
            assert!(!inside(pid, "/kept/db").exists());
            node.assign(&[]).await;
            node.wait_until_gone(&pod).await;
        }
        node.assert_nothing_left();
    });
}

#[test]
fn mounts_nest_in_any_order_and_spelling() {
    on_node(|mut node| async move {
        // The link leads nowhere, as in images that were built with systemd-resolved.
        let layer = Layer::new().link("etc/resolv.conf", "../run/resolve/stub.conf");
        import(&node, json!({}), [layer]).await;
        let spec = json!({
            "containers": [{"name": "a", "volumeMounts": [
                {"name": "inner", "mountPath": "/data/tls"},
                {"name": "data", "mountPath": "/data//"},
                {"name": "inner", "mountPath": "/etc/app/more/tls"},
                {"name": "inner", "mountPath": "/etc/app/extra", "subPath": "key"},
                {"name": "outer", "mountPath": "/etc/./app/"},
            ]}],
            "volumes": [
                {"name": "data", "emptyDir": {}},
                {"name": "inner", "configMap": {"name": "m"}},
                {"name": "outer", "configMap": {"name": "m"}},
            ],
        });
        let pod = pod("p", spec);
        let map = json!({"metadata": {"name": "m", "namespace": "default"}, "data": {"key": "1"}});
        let objects = Objects::new([serde_json::from_value(map).unwrap()], []);
        node.assign_with(&[&pod], objects).await;
        node.wait_until_ready(&pod).await;
        let command = "/program cat /data/tls/key cat /etc/app/more/tls/key cat /etc/app/extra cat /etc/app/key open /etc/resolv.conf";
        assert_eq!(say(&node, "a", command).await, "1111opened\n");
        assert!(is_read_only(inside(node.pid(&pod, "a-0"), "/etc/app")));
    });
}

#[test]
fn command_joins_the_group_that_its_container_has_made() {
    on_node(|mut node| async move {
        let pod = run(&mut node, "p", json!({"containers": [{"name": "a"}]})).await;
        let pid = node.pid(&pod, "a-0");
        let groups = node.config.cgroup_v2.join("podp-uid").read_dir().unwrap();
        let mut groups = groups.map(|entry| entry.unwrap().path());
        let own = groups
            .find(|path| path.is_dir())
            .unwrap()
            .join("init.scope");
        fs::create_dir(&own).unwrap();
        fs::write(own.join("cgroup.procs"), pid.to_string()).unwrap();
        let said = say(
            &node,
            "a",
            "/program cat /proc/self/cgroup cat /proc/1/cgroup",
        )
        .await;
        let (commands, firsts) = said.split_at(said.len() / 2);
        assert!(
            commands == firsts && said.contains("/init.scope\n"),
            "{said}"
        );
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        node.assert_nothing_left();
    });
}

#[test]
fn sigterm_ends_the_containers_and_then_the_shim() {
    on_node(|mut node| async move {
        import(&node, json!({"StopSignal": "SIGRTMIN+3"}), []).await;
        let spec = json!({"restartPolicy": "Never", "shareProcessNamespace": true, "containers": [{"name": "a"}]});
        let pod = start(&mut node, spec).await;
        let shim = node.shim_pid(&pod);
        let first = node
            .config
            .cgroup_v2
            .join("podp-uid/processes/cgroup.procs");
        // Without an agent, as at the end of a shutdown.
        node.pods = None;
        kill(Pid::from_raw(shim), Signal::SIGTERM).unwrap();
        let have_ended = async || {
            fairlead_shim::Identity::of(shim).is_none() && fs::read(&first).unwrap().is_empty()
        };
        let deadline = Deadline::seconds(30);
        let ended = deadline.until_async("the shim has ended", have_ended);
        ended.await.unwrap();
        node.restart_agent().await;
        node.assign(&[&pod]).await;
        let end = end_of(&node.wait_until_ended(&pod).await, "a");
        assert_eq!(end.exit_code, 128 + libc::SIGRTMIN() + 3);
    });
}
