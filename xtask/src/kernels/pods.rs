//! What pods need a whole machine for: a kernel with NFS, iSCSI, swap, huge pages and cgroup v2 alone, and a disk that
//! outlives a loss of power.

mod reboot;
mod resources;
mod volumes;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use fairlead_oci::Recipe;
use serde_json::{Value, json};
use testbed::{Deadline, NetNs, Progress, Workspace};

use super::control::{Control, READY_S};
use super::guest::{self, DATA, Guest};
use super::wiring;
use crate::cards::Wire;
use crate::cargo;
use crate::setup::guest::root;
use crate::setup::kernels::{SERIES, STORAGE_MODULES, folder};

/// Debian 12's own kernel.
pub(super) const KERNEL: &str = SERIES[0];
pub(super) const MTU: u32 = 1500;
const IMAGE: &str = "test/busybox:1";
/// Of the data directory's disk, and of the swap space. Both are sparse files.
const DISK_BYTES: u64 = 4 << 30;

/// Boots a node, checks its pods, cuts its power, and checks them again. Other checks can use the node `first`,
/// which saves a boot.
///
/// # Errors
/// A check fails; the error has the pods' events and the end of the agent's log.
pub(super) fn check(
    workspace: &Workspace,
    progress: &Progress,
    wires: &[(usize, Wire)],
    first: impl FnOnce(&Control, &mut Guest) -> Result<()>,
) -> Result<()> {
    let files = tempfile::tempdir().context("make a folder for the node")?;
    let netns = wiring::build(wires, MTU)?;
    let control = Control::start(workspace, &netns, files.path())?;
    let parts = Parts::make(workspace, wires, files.path())?;
    let pods = Pods(&control);

    let mut node = parts.boot(workspace, &netns, wires)?;
    node.join(&control, wires, MTU)?;
    node.shell(&format!(
        "printf '[pods]\\nswap = \"limited\"\\n' >> {DATA}/agent.toml; busybox sync"
    ))?;
    node.start_agent()?;
    let before = (|| {
        volumes::serve(&mut node)?;
        control.wait_until_ready("node/node")?;
        first(&control, &mut node)?;
        progress.step(format!("check: pods with kernel {KERNEL}"));
        volumes::check(&pods, &mut node, progress, || {
            resources::check(&pods, progress)
        })?;
        reboot::prepare(&pods)
    })();
    before.with_context(|| pods.evidence(&mut node))?;

    // Kills qemu: whatever the machine has not written to its disk is lost.
    drop(node);
    progress.step("check: the power is cut");
    reboot::meanwhile(&pods)?;
    let mut node = parts.boot(workspace, &netns, wires)?;
    node.start_agent()?;
    reboot::check(&pods, &mut node).with_context(|| pods.evidence(&mut node))?;
    progress.step(
        "check: after a loss of power, pods follow their policies and have addresses of their own",
    );
    Ok(())
}

/// What the machine is made of.
struct Parts {
    initramfs: PathBuf,
    disks: [PathBuf; 2],
}

impl Parts {
    fn make(workspace: &Workspace, wires: &[(usize, Wire)], files: &Path) -> Result<Self> {
        let busybox = root(workspace).join("bin/busybox");
        let mut memory = guest::memory(workspace, KERNEL, wires, files)?;
        memory.modules(
            &folder(workspace, KERNEL).join("modules"),
            STORAGE_MODULES.split(' '),
        )?;
        memory.installed(&["blkid", "mkfs.ext4", "mount"])?;
        memory.file(Path::new("/usr/bin/busybox"), &busybox)?;
        volumes::equip(&mut memory, &root(workspace))?;

        let data = files.join("data");
        fs::create_dir_all(data.join("images"))?;
        fs::copy(workspace.hello_image(), data.join("images/hello.tar"))?;
        pack_busybox(workspace, &data.join("images/busybox.tar"))?;
        let disks = ["disk", "swap"].map(|name| files.join(name));
        for disk in &disks {
            File::create(disk)?.set_len(DISK_BYTES)?;
        }
        let mut format = Command::new("mkfs.ext4");
        format.args(["-q", "-d"]).args([&data, &disks[0]]);
        cargo::run_to_end(&mut format, "format the machine's disk")?;
        Ok(Self {
            initramfs: memory.save(files)?,
            disks,
        })
    }

    fn boot(&self, workspace: &Workspace, netns: &NetNs, wires: &[(usize, Wire)]) -> Result<Guest> {
        let mut node = Guest::boot(
            workspace,
            netns,
            wires,
            KERNEL,
            MTU,
            &self.initramfs,
            &self.disks,
        )?;
        node.configure(wires, MTU)?;
        node.shell(&format!(
            "mkdir {DATA}; mount /dev/vda {DATA}; busybox mkswap /dev/vdb; busybox swapon /dev/vdb
             echo 8 > /proc/sys/vm/nr_hugepages"
        ))?;
        Ok(node)
    }
}

/// Writes the image of each [`pod`] to `archive`.
pub(super) fn pack_busybox(workspace: &Workspace, archive: &Path) -> Result<()> {
    let tree = tempfile::tempdir().context("make a folder for the image")?;
    fs::copy(
        root(workspace).join("bin/busybox"),
        tree.path().join("busybox"),
    )?;
    let recipe = Recipe {
        name: IMAGE.to_owned(),
        ..Recipe::default()
    };
    fairlead_oci::pack(tree.path(), &recipe, archive)?;
    Ok(())
}

/// The cluster's pods. Each runs a script in busybox.
struct Pods<'a>(&'a Control);

impl Pods<'_> {
    fn apply(&self, objects: &[Value]) -> Result<()> {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        self.0.kubectl("create -f -", &list.to_string()).map(drop)
    }

    /// Waits for a value at a JSON path of each of the pods `names`.
    fn wait(&self, names: &str, path: &str, value: &str) -> Result<()> {
        // After the loss of power, the agent must start before the pods do.
        let seconds = 2 * READY_S;
        let wait =
            format!("wait pod {names} --for=jsonpath={{{path}}}={value} --timeout={seconds}s");
        self.0.kubectl(&wait, "").map(drop)
    }

    /// Waits until the pod's log has as many lines as `expected`, and compares them.
    fn expect_log(&self, name: &str, expected: &str) -> Result<()> {
        let log = self.log(name, expected.lines().count())?;
        if log != expected {
            bail!("pod {name} printed {log:?}, not {expected:?}");
        }
        Ok(())
    }

    /// Waits until the pod's log has so many lines.
    fn log(&self, name: &str, lines: usize) -> Result<String> {
        Deadline::seconds(60).wait_for(&format!("{lines} lines from pod {name}"), || {
            let log = self.0.kubectl(&format!("logs {name} -c a"), "")?;
            anyhow::ensure!(log.lines().count() >= lines, "it printed {log:?}");
            Ok(Some(log))
        })
    }

    /// Waits until the pod has an event with this reason.
    fn wait_for_event(&self, name: &str, reason: &str) -> Result<()> {
        let events = format!(
            "get events --field-selector involvedObject.name={name},reason={reason} -o name"
        );
        Deadline::seconds(READY_S).wait_for(&format!("the event {reason} of pod {name}"), || {
            Ok((!self.0.kubectl(&events, "")?.is_empty()).then_some(()))
        })
    }

    fn evidence(&self, node: &mut Guest) -> String {
        let shown = [
            "get pods -o wide",
            "get events --field-selector type=Warning",
        ]
        .map(|what| self.0.kubectl(what, "").unwrap_or_default());
        format!(
            "{}\nthe end of the agent's log:\n{}",
            shown.join("\n"),
            node.log()
        )
    }
}

/// A pod that runs `script` once. The members of `container` and `spec` are added to its own.
pub(super) fn pod(name: &str, script: &str, mut container: Value, mut spec: Value) -> Value {
    container["name"] = "a".into();
    container["image"] = IMAGE.into();
    container["command"] = json!(["/busybox", "sh", "-ec", script]);
    spec["containers"] = json!([container]);
    spec["terminationGracePeriodSeconds"] = 1.into();
    if spec["restartPolicy"].is_null() {
        spec["restartPolicy"] = "Never".into();
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// A claim of 32 MiB.
pub(super) fn claim(name: &str, class: &str) -> Value {
    let spec = json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "32Mi"}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
}

/// A container's mount of the volume `v` at `/data`.
pub(super) fn at_data() -> Value {
    json!({"volumeMounts": [{"name": "v", "mountPath": "/data"}]})
}

/// A pod's volume `v`, from a claim.
pub(super) fn from_claim(name: &str) -> Value {
    json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]})
}
