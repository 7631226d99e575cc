//! VolumeSnapshots in a whole cluster. The test's CSI driver holds the data, and the test does what the driver's
//! sidecars do: they use nothing but the API.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testbed::cluster::{Host, Spec, TestCluster};
use testbed::{Deadline, Kubectl};

use crate::csi::{Driver, NAME};
use crate::storage::{claim as from_claim, shell};

const GROUP: &str = "snapshot.storage.k8s.io";

#[test]
fn cluster_restores_a_claim_from_the_drivers_snapshot() -> Result<()> {
    if testbed::skip_without_root() {
        return Ok(());
    }
    let runtime = tokio::runtime::Runtime::new()?;
    let cluster = TestCluster::up(Spec::named("snapshots").nodes(1))?;
    let driver = runtime.block_on(async { Driver::listen(&cluster.layout().data(Host::Node(1))) });
    let api = Api(cluster.kubectl()?);
    let class = |name: &str, provisioner: &str| {
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
               "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"})
    };
    api.create(&[
        json!({"apiVersion": format!("{GROUP}/v1"), "kind": "VolumeSnapshotClass", "metadata": {"name": "driver"},
               "driver": NAME, "deletionPolicy": "Delete"}),
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": NAME}, "spec": {"attachRequired": false}}),
        class("driver", NAME),
        class("local", "local.fairlead.io"),
        claim("original", "driver", &Value::Null),
        pod("writer", "echo before > /data/file; sleep 600", "original"),
    ])?;
    api.provision(&driver, "original")?;
    api.0
        .ok("wait --for=condition=Ready pod/writer --timeout=60s")?;
    let written = || api.0.ok("exec writer -- /bin/cat /data/file");
    Deadline::seconds(30).wait_for("the file", || Ok((written()? == "before\n").then_some(())))?;

    let spec = json!({"volumeSnapshotClassName": "driver", "source": {"persistentVolumeClaimName": "original"}});
    api.create(&[json!({"apiVersion": format!("{GROUP}/v1"), "kind": "VolumeSnapshot", "metadata": {"name": "backup"}, "spec": spec})])?;
    api.take_snapshot(&driver, "backup")?;
    api.0
        .ok("wait --for=jsonpath={.status.readyToUse}=true volumesnapshot/backup")?;
    api.0
        .ok("exec writer -- /usr/bin/truncate --size=0 /data/file")?;

    let source = json!({"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": "backup"});
    api.create(&[
        claim("restored", "driver", &source),
        pod("reader", "cat /data/file", "restored"),
        claim("local", "local", &source),
        pod("refused", "true", "local"),
    ])?;
    api.provision(&driver, "restored")?;
    api.0
        .ok("wait --for=jsonpath={.status.phase}=Succeeded pod/reader --timeout=60s")?;
    assert_eq!(api.0.ok("logs reader")?, "before\n");
    assert_eq!(written()?, "");

    Deadline::seconds(30).wait_for("the local claim is refused", || {
        let events = api.0.ok(
            "get events --field-selector involvedObject.name=local,reason=ProvisioningFailed",
        )?;
        Ok(events.contains("spec.dataSource").then_some(()))
    })?;
    assert_eq!(
        api.0.json("get pvc local -o json")?["status"]["phase"],
        "Pending"
    );
    api.0.ok("delete pods --all --timeout=60s")?;
    cluster.down()
}

struct Api(Kubectl);

impl Api {
    fn create(&self, objects: &[Value]) -> Result<()> {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        let outcome = self.0.run_with("create -f -", &list.to_string())?;
        ensure!(outcome.success, "{}", outcome.stderr);
        Ok(())
    }

    fn text(&self, object: &str, pointer: &str) -> Result<String> {
        let found = self.0.json(&format!("get {object} -o json"))?;
        let text = found.pointer(pointer).and_then(Value::as_str);
        Ok(text
            .with_context(|| format!("{object} lacks {pointer}"))?
            .to_owned())
    }

    /// As external-provisioner: makes the volume of a claim that is marked for the driver and for a node.
    fn provision(&self, driver: &Driver, name: &str) -> Result<()> {
        let claim = Deadline::seconds(60).wait_for("the claim is marked for the driver", || {
            let claim = self.0.json(&format!("get pvc {name} -o json"))?;
            let marks = &claim["metadata"]["annotations"];
            let is_marked = marks["volume.kubernetes.io/storage-provisioner"] == NAME
                && marks["volume.kubernetes.io/selected-node"] == "node-1";
            Ok(is_marked.then_some(claim))
        })?;
        let mut snapshot = None;
        if let Some(source) = claim["spec"]["dataSourceRef"]["name"].as_str() {
            let content = self.text(
                &format!("volumesnapshot {source}"),
                "/status/boundVolumeSnapshotContentName",
            )?;
            snapshot = Some(self.text(
                &format!("volumesnapshotcontent {content}"),
                "/status/snapshotHandle",
            )?);
        }
        driver.create(name, snapshot.as_deref());
        let spec = json!({
            "storageClassName": "driver", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "16Mi"},
            "claimRef": {"namespace": "default", "name": name, "uid": claim["metadata"]["uid"]},
            "csi": {"driver": NAME, "volumeHandle": name},
        });
        self.create(&[json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})])
    }

    /// As external-snapshotter: takes the snapshot that the control plane's content asks for.
    fn take_snapshot(&self, driver: &Driver, name: &str) -> Result<()> {
        let snapshot = format!("volumesnapshot {name}");
        let content = Deadline::seconds(30).wait_for("the snapshot has a content", || {
            Ok(self
                .text(&snapshot, "/status/boundVolumeSnapshotContentName")
                .ok())
        })?;
        let content = format!("volumesnapshotcontent {content}");
        let handle = self.text(&content, "/spec/source/volumeHandle")?;
        driver.create("snapshot-1", Some(&handle));
        let patch = json!({"status": {"snapshotHandle": "snapshot-1", "readyToUse": true}});
        self.0.ok(&format!(
            "patch {content} --subresource=status --type=merge -p {patch}"
        ))?;
        Ok(())
    }
}

fn claim(name: &str, class: &str, source: &Value) -> Value {
    let spec = json!({
        "storageClassName": class, "accessModes": ["ReadWriteOnce"], "dataSource": source,
        "resources": {"requests": {"storage": "16Mi"}},
    });
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
}

fn pod(name: &str, script: &str, claim: &str) -> Value {
    let container = json!({"image": "fairlead/hello:0.1", "securityContext": {"runAsUser": 0}});
    let mut pod = shell(name, script, &from_claim(claim), &container, &json!({}));
    pod.metadata.uid = None;
    json!(pod)
}
