//! The steps that need no fault.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::objects::{backups, claim, holder};
use super::site::{POOL_DISK, SPARE_DISK, Site};

/// It does not sync: a snapshot must have the file all the same.
const FILL: &str = "dd if=/dev/urandom of=/data/file bs=1M count=4; md5sum /data/file";

/// A claim with a file, and the pod of the same name that has written it on node `a`.
pub(super) struct Filled {
    pub(super) name: String,
    sum: String,
}

impl Filled {
    pub(super) fn new(site: &Site, base: &str, class: &str) -> Result<Self> {
        let name = site.name(base);
        site.create([claim(&name, class, "32Mi")])?;
        site.run_pod(holder(&name, Some("a")))?;
        let sum = site.exec(&name, FILL)?;
        Ok(Self { name, sum })
    }

    pub(super) fn expect_in(&self, site: &Site, pod: &str) -> Result<()> {
        let sum = site.exec(pod, "md5sum /data/file")?;
        ensure!(
            sum == self.sum,
            "the pod {pod} reads {sum:?}, not {:?}",
            self.sum
        );
        Ok(())
    }
}

pub(super) fn disk(site: &mut Site) -> Result<()> {
    site.shell("a", &format!("mkfs.ext4 -qF {SPARE_DISK}"))?;
    let state = format!(
        "dd if={SPARE_DISK} bs=1M count=2 | md5sum; lvm pvs --devices {POOL_DISK},{SPARE_DISK}"
    );
    let before = site.shell("a", &state)?;
    let refusal = site
        .add_disk("a", SPARE_DISK)
        .map_err(|error| format!("{error:#}"));
    let is_named = refusal.as_ref().is_err_and(|text| text.contains("ext4"));
    ensure!(
        is_named,
        "a disk with ext4 is not refused by that name: {refusal:?}"
    );
    ensure!(
        site.add_disk("a", "/dev/vda").is_err(),
        "a mounted disk was taken"
    );
    site.add_disk("a", POOL_DISK)?;
    let after = site.shell("a", &state)?;
    ensure!(
        after == before,
        "the disks have changed from\n{before}to\n{after}"
    );
    let pools = site.admin("netctl volume pools")?;
    ensure!(pools.lines().count() > 2, "netctl lacks a pool:\n{pools}");
    Ok(())
}

pub(super) fn life(site: &mut Site) -> Result<()> {
    let huge = site.name("huge");
    site.create([claim(&huge, "pool", "100Gi"), holder(&huge, None)])?;
    site.wait(&format!("pod/{huge}"), "condition=PodScheduled=false")?;

    let filled = Filled::new(site, "life", "pool")?;
    let name = &filled.name;
    site.delete(&format!("pod/{name}"))?;
    site.run_pod(holder(name, None))?;
    filled.expect_in(site, name)?;
    ensure!(
        site.volume_of(&huge).is_err(),
        "a claim that is larger than any pool got a volume"
    );

    let volume = site.volume_of(name)?;
    site.delete(&format!("pod/{name} pvc/{name}"))?;
    site.expect_removed("a", &volume)
}

pub(super) fn snapshot(site: &Site, class: &str) -> Result<()> {
    let filled = Filled::new(site, "saved", class)?;
    let (name, group) = (&filled.name, "snapshot.storage.k8s.io");
    site.create([json!({
        "apiVersion": format!("{group}/v1"),
        "kind": "VolumeSnapshot",
        "metadata": {"name": name},
        "spec": {"volumeSnapshotClassName": "pool", "source": {"persistentVolumeClaimName": name}},
    })])?;
    site.wait(
        &format!("volumesnapshot/{name}"),
        "jsonpath={.status.readyToUse}=true",
    )?;
    site.exec(name, &format!("{FILL}; sync /data/file"))?;
    let restored = copy_of(
        site,
        class,
        json!({"apiGroup": group, "kind": "VolumeSnapshot", "name": name}),
    )?;
    filled.expect_in(site, &restored)
}

pub(super) fn clone(site: &Site) -> Result<()> {
    let filled = Filled::new(site, "source", "pool")?;
    let cloned = copy_of(
        site,
        "pool",
        json!({"kind": "PersistentVolumeClaim", "name": filled.name}),
    )?;
    filled.expect_in(site, &cloned)?;
    site.exec(&cloned, &format!("{FILL}; sync /data/file"))?;
    // A new pod reads the disk, and not what the node remembers of it.
    site.delete(&format!("pod/{}", filled.name))?;
    site.run_pod(holder(&filled.name, None))?;
    filled.expect_in(site, &filled.name)
}

/// Starts a pod with a new claim that has this `dataSource`, and returns the name of both.
fn copy_of(site: &Site, class: &str, source: Value) -> Result<String> {
    let name = site.name("copy");
    let mut copy = claim(&name, class, "32Mi");
    copy["spec"]["dataSource"] = source;
    site.create([copy])?;
    site.run_pod(holder(&name, None))?;
    Ok(name)
}

pub(super) fn growth(site: &Site, class: &str) -> Result<()> {
    let filled = Filled::new(site, "growing", class)?;
    let name = &filled.name;
    site.create([claim(name, class, "64Mi")])?;
    site.wait(
        &format!("pvc/{name}"),
        "jsonpath={.status.capacity.storage}=64Mi",
    )?;
    site.exec(
        name,
        "dd if=/dev/zero of=/data/more bs=1M count=33 conv=fsync",
    )?;
    filled.expect_in(site, name)
}

pub(super) fn block(site: &Site) -> Result<()> {
    const SUM: &str = "dd if=/dev/data bs=1M count=1 iflag=direct | md5sum";
    let name = site.name("block");
    let mut device = claim(&name, "pool", "32Mi");
    device["spec"]["volumeMode"] = "Block".into();
    let mut pod = holder(&name, Some("b"));
    let container = &mut pod["spec"]["containers"][0];
    container["volumeMounts"] = json!([]);
    container["volumeDevices"] = json!([{"name": "v", "devicePath": "/dev/data"}]);
    site.create([device])?;
    site.run_pod(pod.clone())?;
    let size = site.exec(
        &name,
        "blockdev --getsize64 /dev/data; cmp -n 65536 /dev/data /dev/zero",
    )?;
    ensure!(size.trim() == "33554432", "the device has {size} bytes");
    let written = site.exec(
        &name,
        &format!("dd if=/dev/urandom of=/dev/data bs=1M count=1 conv=fsync; {SUM}"),
    )?;
    site.delete(&format!("pod/{name}"))?;
    site.run_pod(pod)?;
    ensure!(
        site.exec(&name, SUM)? == written,
        "the next pod reads other data"
    );
    Ok(())
}

/// Moves a claim of `local-path` into the pool of `node`. The data goes through a backup in a claim of the class `way`.
pub(super) fn relocation(site: &Site, node: &str, way: &str) -> Result<()> {
    let filled = Filled::new(site, "moving", "local-path")?;
    let (name, backup) = (&filled.name, site.name("way"));
    site.create([claim(&backup, way, "32Mi")])?;
    site.create(backups(&backup))?;
    site.delete(&format!("pod/{name}"))?;
    site.admin(&format!(
        "netctl volume move {name} --class pool --node {node} --volume-backup {backup}"
    ))?;
    site.run_pod(holder(name, Some(node)))?;
    site.control
        .get(&format!("poolvolume {}", site.volume_of(name)?))?;
    filled.expect_in(site, name)
}
