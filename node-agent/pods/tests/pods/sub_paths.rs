//! A `subPath` stays in its volume whatever happens to the volume's names, and its mounts go with the pod.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use fairlead_pods::Objects;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::node::{container, deadline, on_node, pod, waiting};
use crate::pod_fields::run;

async fn wait_for_file(path: &Path) {
    let (what, exists) = (path.display().to_string(), async || path.exists());
    deadline().until_async(&what, exists).await.unwrap();
}

fn write(dir: &Path, content: &str) {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("file"), content).unwrap();
}

#[test]
fn link_swapped_in_before_the_start_is_not_followed() {
    for medium in ["", "Memory"] {
        on_node(|mut node| async move {
            node.add_image();
            let spec = json!({
                "containers": [{
                    "name": "a",
                    "args": ["cat", "/data/file", "sleep"],
                    "envFrom": [{"configMapRef": {"name": "go"}}],
                    "volumeMounts": [{"name": "v", "mountPath": "/data", "subPath": "part"}],
                }],
                "volumes": [{"name": "v", "emptyDir": {"medium": medium}}],
            });
            let pod = pod("p", spec);
            node.assign(&[&pod]).await;
            node.wait_for_event("Failed", "configmap \"go\" not found")
                .await;
            let shim = Pid::from_raw(node.shim_pid(&pod));
            let volume = node.config.data_dir.join("pods/p-uid/volumes/v");
            let volume = PathBuf::from(format!("/proc/{shim}/root{}", volume.display()));
            let outside = node.config.data_dir.with_file_name("outside");
            write(&volume.join("part"), "inside\n");
            write(&outside, "outside\n");

            // The agent prepares the container, and the shim cannot create it yet.
            kill(shim, Signal::SIGSTOP).unwrap();
            let map = json!({"metadata": {"name": "go", "namespace": "default"}});
            let objects = Objects::new([serde_json::from_value(map).unwrap()], []);
            node.assign_with(&[&pod], objects).await;
            wait_for_file(&node.run_dir(&pod).join("containers/a-0/record.json")).await;
            fs::rename(volume.join("part"), volume.join("moved")).unwrap();
            symlink(&outside, volume.join("part")).unwrap();
            kill(shim, Signal::SIGCONT).unwrap();
            node.wait_until_ready(&pod).await;
            node.wait_for_log(&pod, "inside\n").await;

            // The next run finds the link.
            kill(Pid::from_raw(node.pid(&pod, "a-0")), Signal::SIGKILL).unwrap();
            node.wait_for_event(
                "Failed",
                "volume \"v\": path \"part\" would leave the volume",
            )
            .await;
            node.assign(&[]).await;
            node.wait_until_gone(&pod).await;
            node.assert_nothing_left();
            assert!(outside.join("file").exists());
        });
    }
}

#[test]
fn restart_and_removal_leave_the_volume_and_its_mounts() {
    on_node(|mut node| async move {
        let (none, shared) = (None::<&str>, node.config.data_dir.with_file_name("shared"));
        let below = shared.join("part/below");
        for dir in [&shared, &below] {
            fs::create_dir_all(dir).unwrap();
            mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), none).unwrap();
            mount(none, dir, none, MsFlags::MS_SHARED, none).unwrap();
        }
        write(&below, "kept\n");
        let spec = json!({
            "containers": [{
                "name": "a",
                "args": ["cat", "/plain/below/file", "cat", "/both/below/file", "sleep"],
                "securityContext": {"privileged": true},
                "volumeMounts": [
                    {"name": "v", "mountPath": "/plain", "subPath": "part"},
                    {"name": "v", "mountPath": "/both", "subPath": "part", "mountPropagation": "Bidirectional"},
                ],
            }],
            "volumes": [{"name": "v", "hostPath": {"path": shared}}],
        });
        let pod = run(&mut node, "p", spec).await;
        kill(Pid::from_raw(node.pid(&pod, "a-0")), Signal::SIGKILL).unwrap();
        node.wait_for(&pod, "restarted", |status| {
            container(status).restart_count == 1 && waiting(status).is_none()
        })
        .await;
        node.wait_for_log(&pod, "kept\nkept\n").await;
        node.clean_up().await;
        assert!(below.join("file").exists());
        umount2(&shared, MntFlags::MNT_DETACH).unwrap();
        node.assert_nothing_left();
    });
}

/// After a rollback, the agent names a `subPath` in a memory volume by an annotation of the spec.
#[test]
fn shim_mounts_the_sub_path_that_an_older_agent_names() {
    on_node(|mut node| async move {
        let spec = json!({
            "containers": [{"name": "a", "volumeMounts": [{"name": "v", "mountPath": "/data"}]}],
            "volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}],
        });
        let pod = run(&mut node, "p", spec).await;
        let pod_dir = node.run_dir(&pod);
        let (first, second) = (
            pod_dir.join("containers/a-0"),
            pod_dir.join("containers/b-0"),
        );
        let id = "b".repeat(64);
        let record = fs::read_to_string(first.join("record.json")).unwrap();
        let mut record: Value = serde_json::from_str(&record).unwrap();
        let spec = fs::read_to_string(first.join("config.json")).unwrap();
        let spec = spec.replace(record["id"].as_str().unwrap(), &id);
        let mut spec: Value = serde_json::from_str(&spec).unwrap();
        spec["annotations"] = json!({"net.fairlead.io/sub-path-of:/data": "part"});
        spec["process"]["args"] = json!(["/program", "touch", "/data/made"]);
        (record["id"], record["name"]) = (id.into(), "b".into());
        record["writable_dir"] = json!(node.config.data_dir.join("pods/p-uid/containers/b-0"));
        fs::create_dir(&second).unwrap();
        fs::write(second.join("config.json"), spec.to_string()).unwrap();
        fs::write(second.join("record.json"), record.to_string()).unwrap();
        // The socket's full path may be too long for an address.
        let dir = fs::File::open(&pod_dir).unwrap();
        let mut socket =
            UnixStream::connect(format!("/proc/self/fd/{}/shim.sock", dir.as_raw_fd())).unwrap();
        writeln!(socket, "{}", json!({"Start": {"record": record}})).unwrap();
        let reply = BufReader::new(socket).lines().next().unwrap().unwrap();
        assert_eq!(reply, "\"Done\"");
        let made = format!("/proc/{}/root/data/part/made", node.pid(&pod, "a-0"));
        wait_for_file(Path::new(&made)).await;
    });
}
