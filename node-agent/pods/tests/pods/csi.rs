//! A small CSI driver with its registrar. It reads and writes fields by their numbers in the specification, and
//! shares no message with the agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use fairlead_api::storage::digest;
use fairlead_pods::Report;
use nix::mount::{MsFlags, mount, umount};
use serde_json::{Value, json};
use test_drivers::grpc::{self, field, fields, text};
use tokio::net::UnixListener;
use tokio::sync::Semaphore;

use crate::node::{Node, on_node};
use crate::storage::{bound, claim, merged, objects, plain, run, shell};

pub(crate) const NAME: &str = "test.example.com";

fn entry(message: &[u8], number: u64, key: &str) -> String {
    let found = fields(message, number)
        .into_iter()
        .find(|entry| text(entry, &[1]) == key);
    found.map(|entry| text(&entry, &[2])).unwrap_or_default()
}

pub(crate) struct Driver {
    /// Holds a directory for each volume.
    dir: PathBuf,
    socket: PathBuf,
    calls: Mutex<Vec<String>>,
    /// The staging path and the target of each publication.
    pub(crate) published: Mutex<Vec<[PathBuf; 2]>>,
    /// Staging the volume `slow` waits for a permit.
    brake: Semaphore,
}

impl Driver {
    /// Serves the agent whose data directory is `root`.
    pub(crate) fn listen(root: &Path) -> Arc<Self> {
        let driver = Arc::new(Self {
            dir: root.join("driver"),
            socket: root.join("plugins/s"),
            calls: Mutex::default(),
            published: Mutex::default(),
            brake: Semaphore::new(0),
        });
        for socket in [driver.socket.clone(), root.join("plugins_registry/s")] {
            let (driver, listener) = (Arc::clone(&driver), UnixListener::bind(socket).unwrap());
            tokio::spawn(grpc::serve(listener, move |method, request| {
                let driver = Arc::clone(&driver);
                async move { driver.respond(&method, &request).await }
            }));
        }
        driver
    }

    /// Makes a volume or a snapshot, empty or as a copy of another one: CreateVolume and CreateSnapshot.
    pub(crate) fn create(&self, handle: &str, source: Option<&str>) {
        fs::create_dir_all(self.dir.join(handle)).unwrap();
        for file in source
            .into_iter()
            .flat_map(|source| fs::read_dir(self.dir.join(source)).unwrap())
        {
            let file = file.unwrap();
            fs::copy(file.path(), self.dir.join(handle).join(file.file_name())).unwrap();
        }
    }

    async fn start(node: &mut Node) -> Arc<Self> {
        let driver = Self::listen(&node.config.data_dir);
        let is_registered = |report: &Report| {
            matches!(report, Report::Storage { drivers, .. }
                if drivers.iter().any(|one| (&*one.name, &*one.node_id, one.volumes_max, &*one.topology["rack"]) == (NAME, "id-1", 9, "r1")))
        };
        node.wait_for_storage("the driver is registered", is_registered)
            .await;
        driver
    }

    async fn respond(&self, method: &str, request: &[u8]) -> Result<Vec<u8>, &'static str> {
        let at = |path: &[u64]| text(request, path);
        let bind = |from: &Path, to: &str| {
            fs::create_dir_all(from)
                .and_then(|()| fs::create_dir_all(to))
                .unwrap();
            let _ = umount(to);
            mount(Some(from), to, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        };
        let call = match method {
            "/pluginregistration.Registration/GetInfo" => {
                return Ok([
                    field(1, "CSIPlugin"),
                    field(2, NAME),
                    field(3, self.socket.to_str().unwrap()),
                    field(4, "1.0.0"),
                ]
                .concat());
            }
            "/pluginregistration.Registration/NotifyRegistrationStatus" => {
                format!("registered {}", at(&[1]))
            }
            "/csi.v1.Node/NodeGetInfo" => {
                let topology = field(1, [field(1, "rack"), field(2, "r1")].concat());
                return Ok([field(1, "id-1"), vec![2 << 3, 9], field(3, topology)].concat());
            }
            // STAGE_UNSTAGE_VOLUME and EXPAND_VOLUME.
            "/csi.v1.Node/NodeGetCapabilities" => {
                return Ok([1, 3]
                    .map(|kind| field(1, field(1, [1 << 3, kind])))
                    .concat());
            }
            "/csi.v1.Node/NodeStageVolume" if at(&[1]) == "broken" => return Err("no-such-disk"),
            "/csi.v1.Node/NodeStageVolume" => {
                if at(&[1]) == "slow" {
                    drop(self.brake.acquire().await);
                }
                bind(&self.dir.join(at(&[1])), &at(&[3]));
                let (lun, password, tier) = (
                    entry(request, 2, "lun"),
                    entry(request, 5, "password"),
                    entry(request, 6, "tier"),
                );
                format!(
                    "stage {} {} mode={} {lun} {password} {tier}",
                    at(&[4, 2, 1]),
                    at(&[4, 2, 2]),
                    at(&[4, 3, 1])
                )
            }
            "/csi.v1.Node/NodePublishVolume" => {
                let paths = [at(&[3]), at(&[4])].map(PathBuf::from);
                self.published.lock().unwrap().push(paths);
                let staged = Some(at(&[3])).filter(|path| !path.is_empty());
                bind(
                    &staged.map_or(self.dir.join("inline"), PathBuf::from),
                    &at(&[4]),
                );
                let [pod, inline] = ["pod.name", "ephemeral"]
                    .map(|key| entry(request, 8, &format!("csi.storage.k8s.io/{key}")));
                format!(
                    "publish {pod} inline={inline} ro={} {}",
                    at(&[6]),
                    entry(request, 7, "password")
                )
            }
            "/csi.v1.Node/NodeUnpublishVolume" | "/csi.v1.Node/NodeUnstageVolume" => {
                let _ = umount(at(&[2]).as_str());
                method.trim_start_matches("/csi.v1.Node/").to_owned()
            }
            "/csi.v1.Node/NodeExpandVolume" => format!("expand {} {}", at(&[1]), at(&[3, 1])),
            _ => return Err("unknown-method"),
        };
        self.calls.lock().unwrap().push(call.trim_end().to_owned());
        Ok(Vec::new())
    }

    /// The calls since the last look, each once.
    fn calls(&self) -> Vec<String> {
        let mut calls = std::mem::take(&mut *self.calls.lock().unwrap());
        calls.dedup();
        calls
    }
}

pub(crate) fn driver_object(spec: &Value) -> Value {
    json!({"kind": "CSIDriver", "metadata": {"name": NAME}, "spec": merged(json!({"podInfoOnMount": true}), spec)})
}

pub(crate) fn volume(handle: &str, patch: &Value) -> [Value; 2] {
    bound(
        handle,
        &merged(
            json!({"spec": {"csi": {"driver": NAME, "volumeHandle": handle}}}),
            patch,
        ),
    )
}

#[test]
fn volume_that_no_container_mounts_needs_no_driver() {
    on_node(|mut node| async move {
        node.add_image();
        let mut pod = plain("unused", "true", &json!({"csi": {"driver": NAME}}));
        let mounts = &mut pod.spec.as_mut().unwrap().containers[0].volume_mounts;
        mounts.as_mut().unwrap().retain(|mount| mount.name != "v");
        run(&mut node, &pod, &[driver_object(&json!({}))]).await;
        node.assert_nothing_left();
    });
}

#[test]
fn volume_is_staged_after_its_attachment_until_its_last_pod() {
    on_node(|mut node| async move {
        node.add_image();
        let driver = Driver::start(&mut node).await;
        assert_eq!(driver.calls(), ["registered 1"]);
        let source = json!({"fsType": "ext4", "volumeAttributes": {"tier": "gold"}, "nodeStageSecretRef": {"namespace": "default", "name": "key"}});
        let mut all = volume(
            "disk",
            &json!({"spec": {"csi": source, "mountOptions": ["noatime"]}}),
        )
        .to_vec();
        all.push(driver_object(&json!({})));
        let user = json!({"securityContext": {"runAsUser": 7, "fsGroup": 99}, "terminationGracePeriodSeconds": 0});
        let first = shell(
            "first",
            "echo kept > /data/file; trap exit TERM; echo done; sleep 600 & wait",
            &claim("disk"),
            &json!({}),
            &user,
        );
        node.assign_with(&[&first], objects(&all)).await;
        node.wait_for_event("FailedMount", "not attached").await;
        all.push(json!({
            "kind": "VolumeAttachment", "metadata": {"name": format!("csi-{}", digest(&format!("disk{NAME}node-1")))},
            "spec": {"attacher": NAME, "nodeName": "node-1", "source": {}},
            "status": {"attached": true, "attachmentMetadata": {"lun": "3"}},
        }));
        node.assign_with(&[&first], objects(&all)).await;
        node.wait_until_ready(&first).await;
        node.wait_for_log(&first, "done\n").await;
        let stage = "stage ext4 noatime mode=1 3 sesame gold";
        assert_eq!(driver.calls(), [stage, "publish first inline=false ro="]);
        let uses = |count: usize| move |report: &Report| matches!(report, Report::Storage { volumes_in_use, .. } if volumes_in_use.len() == count);
        node.wait_for_storage("the volume is in use", uses(1)).await;

        let second = plain("second", "grep kept /data/file", &claim("disk"));
        node.assign_with(&[&first, &second], objects(&all)).await;
        assert_eq!(
            node.wait_until_ended(&second).await.phase.as_deref(),
            Some("Succeeded")
        );
        node.assign_with(&[&first], objects(&all)).await;
        node.wait_until_gone(&second).await;
        assert_eq!(
            driver.calls(),
            [
                stage,
                "publish second inline=false ro=",
                "NodeUnpublishVolume"
            ]
        );

        all[0]["status"] =
            json!({"conditions": [{"type": "FileSystemResizePending", "status": "True"}]});
        node.assign_with(&[&first], objects(&all)).await;
        node.wait_for_storage("it has grown", |report| {
            matches!(report, Report::Volume { outcome: Ok(_), .. })
        })
        .await;
        assert_eq!(driver.calls(), ["expand disk 16777216"]);

        // The next agent needs no object to undo it all.
        node.restart_agent().await;
        node.assign(&[]).await;
        node.wait_until_gone(&first).await;
        assert!(driver.calls().ends_with(&[
            "NodeUnpublishVolume".to_owned(),
            "NodeUnstageVolume".to_owned()
        ]));
        node.wait_for_storage("the volume is free", uses(0)).await;
        assert_eq!(
            fs::read_to_string(driver.dir.join("disk/file")).unwrap(),
            "kept\n"
        );
        node.assert_nothing_left();
    });
}

#[test]
fn failing_and_hanging_volumes_hold_up_only_their_pods() {
    on_node(|mut node| async move {
        node.add_image();
        let driver = Driver::start(&mut node).await;
        let mut all = [volume("slow", &json!({})), volume("broken", &json!({}))].concat();
        all.push(driver_object(
            &json!({"attachRequired": false, "volumeLifecycleModes": ["Persistent", "Ephemeral"]}),
        ));
        let (slow, broken) = (
            plain("slow", "true", &claim("slow")),
            plain("broken", "true", &claim("broken")),
        );
        let source = json!({"csi": {"driver": NAME, "readOnly": true, "nodePublishSecretRef": {"name": "key"}}});
        let inline = plain("inline", "! touch /data/file", &source);
        let unknown = plain("unknown", "true", &json!({"csi": {"driver": "other"}}));
        node.assign_with(&[&slow, &broken, &inline, &unknown], objects(&all))
            .await;
        node.wait_for_event(
            "FailedMount",
            "NodeStageVolume: rpc error: code = Internal desc = no-such-disk",
        )
        .await;
        node.wait_for_event("FailedMount", "not supported by driver other")
            .await;
        assert_eq!(
            node.wait_until_ended(&inline).await.phase.as_deref(),
            Some("Succeeded")
        );
        assert!(
            driver
                .calls()
                .contains(&"publish inline inline=true ro=1 sesame".to_owned())
        );
        driver.brake.add_permits(1);
        run(&mut node, &slow, &all).await;
        for pod in [&broken, &inline, &unknown] {
            node.wait_until_gone(pod).await;
        }
        node.assert_nothing_left();
    });
}
