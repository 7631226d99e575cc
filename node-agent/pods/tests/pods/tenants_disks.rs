//! The disks that bound what tenants' pods write to their node.

use std::fs::{self, File};
use std::num::NonZero;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;

use fairlead_pods::Objects;
use fairlead_volumes::PodDisk;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use crate::node::{Node, container, deadline, on_node, pod, waiting};

/// A pod with a limit of 1 MiB, and an `emptyDir` at `/v`.
fn limited(name: &str, policy: &str, steps: &str) -> Pod {
    let container = json!({
        "name": "a", "args": Vec::from_iter(steps.split(' ')),
        "resources": {"limits": {"ephemeral-storage": "1Mi"}},
        "volumeMounts": [{"name": "v", "mountPath": "/v"}],
    });
    let volumes = json!([{"name": "v", "emptyDir": {}}]);
    let spec = json!({"restartPolicy": policy, "containers": [container], "volumes": volumes});
    pod(name, spec)
}

async fn assign_as_tenants(node: &Node, pods: &[&Pod]) {
    let objects = Objects::default().with_tenants(["default".to_owned()]);
    node.assign_with(pods, objects).await;
}

fn data_dir(node: &Node, pod: &Pod) -> PathBuf {
    node.config.pod_data_dir(pod.metadata.uid.as_ref().unwrap())
}

async fn wait_until_disk_is_gone(node: &Node, pod: &Pod) {
    let file = data_dir(node, pod).join("disk.img");
    let is_there = async || {
        let devices = Command::new("losetup").output().unwrap().stdout;
        file.exists() || String::from_utf8_lossy(&devices).contains(file.to_str().unwrap())
    };
    let limit = deadline();
    let gone = limit.until_seen("the disk's removal", is_there, |is_there| !is_there);
    gone.await.unwrap();
}

#[test]
fn deleted_open_file_fills_only_the_pods_disk_and_evicts_its_writer_first() {
    on_node(|mut node| async move {
        let eviction = &mut node.config.settings.eviction;
        (eviction.disk_percent, eviction.period_seconds) = (100, NonZero::<u32>::MIN);
        node.restart_agent().await;
        node.add_image();
        let hoarder = limited("hoarder", "Always", "hoard /file sleep");
        let visible = json!([{"name": "a", "args": ["fill", "/file", "print", "full", "sleep"]}]);
        let mut neighbour = pod("neighbour", json!({"containers": visible}));
        neighbour.metadata.namespace = Some("other".to_owned());
        assign_as_tenants(&node, &[&hoarder, &neighbour]).await;
        for (pod, log) in [(&hoarder, "Err(StorageFull)\n"), (&neighbour, "full\n")] {
            node.wait_until_ready(pod).await;
            node.wait_for_log(pod, log).await;
        }
        assert!(!data_dir(&node, &neighbour).join("disk.img").exists());
        let disk = File::open(data_dir(&node, &hoarder).join("disk")).unwrap();
        nix::unistd::syncfs(disk).unwrap();

        let pods = node.pods.take().unwrap();
        let ended = async {
            [
                node.wait_until_ended(&hoarder).await,
                node.wait_until_ended(&neighbour).await,
            ]
        };
        let statuses = tokio::select! {
            statuses = ended => statuses,
            () = pods.monitor() => unreachable!(),
        };
        let [first, second] = statuses.each_ref().map(crate::monitor::finished_at);
        assert!(first < second);
        wait_until_disk_is_gone(&node, &hoarder).await;
    });
}

#[test]
fn pod_beyond_its_limit_is_evicted_and_an_ended_one_keeps_only_its_message() {
    on_node(|mut node| async move {
        node.add_image();
        let writer = limited("writer", "Always", "fill /v/file print full sleep");
        let mut done = limited("done", "Never", "last-words bye");
        assign_as_tenants(&node, &[&writer, &done]).await;
        done.status = Some(node.wait_until_ended(&done).await);
        wait_until_disk_is_gone(&node, &done).await;
        node.wait_for_log(&writer, "full\n").await;

        // A new agent measures at once.
        node.restart_agent().await;
        assign_as_tenants(&node, &[&writer, &done]).await;
        let evicted = node.wait_until_ended(&writer).await;
        assert!(evicted.message.unwrap().contains("exceeds the total limit"));
        wait_until_disk_is_gone(&node, &writer).await;
        let status = node.wait_until_ended(&done).await;
        let end = container(&status).state.clone().unwrap().terminated;
        assert_eq!(end.unwrap().message.as_deref(), Some("bye"));
    });
}

#[test]
fn pod_without_a_disk_gets_no_image_volume() {
    on_node(|mut node| async move {
        node.add_image();
        let mut pod = limited("p", "Always", "sleep");
        let spec = pod.spec.as_mut().unwrap();
        spec.containers[0].resources = None;
        let volumes = json!([{"name": "v", "image": {"reference": spec.containers[0].image}}]);
        spec.volumes = serde_json::from_value(volumes).unwrap();
        assign_as_tenants(&node, &[&pod]).await;
        let status = node
            .wait_for(&pod, "the refusal", |status| {
                waiting(status) == Some("CreateContainerError")
            })
            .await;
        let state = container(&status).state.clone().unwrap();
        let message = state.waiting.unwrap().message.unwrap();
        assert!(message.contains("limit of ephemeral-storage"), "{message}");
    });
}

#[test]
fn descriptor_that_outlives_its_pod_keeps_no_space() {
    on_node(|mut node| async move {
        node.add_image();
        let pod = limited("p", "Always", "write /v/file:x print written sleep");
        assign_as_tenants(&node, &[&pod]).await;
        node.wait_until_ready(&pod).await;
        node.wait_for_log(&pod, "written\n").await;
        // Through the container's own mount, like a descriptor that it has sent to another pod.
        let _passed = File::open(format!("/proc/{}/root/v/file", node.pid(&pod, "a-0"))).unwrap();
        let disk = File::open(data_dir(&node, &pod).join("disk.img")).unwrap();
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        assert_eq!(disk.metadata().unwrap().blocks(), 0);
    });
}

#[test]
fn disk_that_is_cut_off_takes_no_writes_and_goes_with_its_pod() {
    on_node(|mut node| async move {
        node.add_image();
        let pod = limited("p", "Always", "write /v/file:x print written sleep");
        assign_as_tenants(&node, &[&pod]).await;
        node.wait_until_ready(&pod).await;
        node.wait_for_log(&pod, "written\n").await;
        let dir = data_dir(&node, &pod);
        PodDisk::of_pod(&dir).cut_off().await.unwrap();
        let synced = File::open(dir.join("disk/volumes/v/file")).and_then(|file| file.sync_all());
        let blocks = dir.join("disk.img").metadata().unwrap().blocks();
        assert_eq!(blocks, 0, "{synced:?}");
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        wait_until_disk_is_gone(&node, &pod).await;
    });
}

#[test]
fn file_that_the_log_shipper_has_open_keeps_no_space() {
    on_node(|mut node| async move {
        node.add_image();
        let pod = limited("p", "Always", "write /v/file:x print written sleep");
        assign_as_tenants(&node, &[&pod]).await;
        node.wait_until_ready(&pod).await;
        node.wait_for_log(&pod, "written\n").await;
        let uid = pod.metadata.uid.as_ref().unwrap();
        let shown = node.pods.as_ref().unwrap().volume_folder(uid, "v", false);
        let _followed = File::open(shown.unwrap().join("file")).unwrap();
        let disk = File::open(data_dir(&node, &pod).join("disk.img")).unwrap();
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        assert_eq!(disk.metadata().unwrap().blocks(), 0);
    });
}

#[test]
fn empty_dir_survives_a_reboot_with_a_disk_and_in_a_pod_that_began_without() {
    for has_disk in [true, false] {
        on_node(|mut node| async move {
            node.add_image();
            let mut pod = limited("p", "Always", "cat /v/file print ! sleep");
            if has_disk {
                assign_as_tenants(&node, &[&pod]).await;
            } else {
                node.assign(&[&pod]).await;
            }
            pod.status = Some(node.wait_until_ready(&pod).await);
            let dir = data_dir(&node, &pod);
            let volume = dir
                .join(if has_disk { "disk" } else { "" })
                .join("volumes/v");
            fs::write(volume.join("file"), "kept").unwrap();
            for written in [volume.join("file"), volume] {
                File::open(written).unwrap().sync_all().unwrap();
            }

            node.lose_power(&pod).await;
            node.restart_agent().await;
            assign_as_tenants(&node, &[&pod]).await;
            node.wait_for(&pod, "its second run", |status| {
                container(status).ready && container(status).restart_count == 1
            })
            .await;
            node.wait_for_log(&pod, "kept!\n").await;
            assert_eq!(dir.join("disk.img").exists(), has_disk);

            node.assign(&[]).await;
            node.wait_until_gone(&pod).await;
            wait_until_disk_is_gone(&node, &pod).await;
            node.assert_nothing_left();
        });
    }
}

#[test]
fn tenant_gets_neither_an_image_nor_a_disk_on_a_nearly_full_node() {
    on_node(|mut node| async move {
        node.config.settings.eviction.disk_percent = 100;
        node.restart_agent().await;
        let containers = json!([{"name": "a", "image": "127.0.0.1:1/absent:1"}]);
        let puller = pod("puller", json!({"containers": containers}));
        assign_as_tenants(&node, &[&puller]).await;
        node.wait_for_event("Failed", "a tenant pulls no image")
            .await;
        node.assign(&[]).await;
        node.wait_until_gone(&puller).await;

        let pods = node.pods.as_ref().unwrap();
        let mut availability = pods.availability();
        let pressed = async { availability.wait_for(|it| it.pressure.disk).await.is_ok() };
        tokio::select! {
            is_pressed = pressed => assert!(is_pressed),
            () = pods.monitor() => unreachable!(),
        }
        let writer = limited("writer", "Always", "sleep");
        assign_as_tenants(&node, &[&writer]).await;
        node.wait_for_event("FailedMount", "DiskPressure").await;
        assert!(!data_dir(&node, &writer).join("disk.img").exists());
    });
}
