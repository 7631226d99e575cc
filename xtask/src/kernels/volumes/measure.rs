//! The measurements of `cargo xtask bench volumes`. Ours and the plain way take turns, on the same machines.

use std::time::Instant;

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::json;
use testbed::{Progress, Workspace, percentile};

use super::objects::{self, claim, holder};
use super::site::{NODES, POOL_DISK, Site};

/// Of each pool's disk, which is a sparse file.
const POOL_BYTES: u64 = 10 << 30;
/// Of 4 KiB, in each round.
const WRITES: u32 = 200;
/// What each backup finds new.
const BACKUP_MIB: u32 = 64;
/// How many volumes of each size share the measured memory.
const VOLUMES: u32 = 8;

/// Each pair has ours first, and then the plain way.
#[derive(Default, Serialize)]
pub(crate) struct Figures {
    pub(crate) synced_writes_per_s: [f64; 2],
    /// Without the time of a backup that finds nothing new.
    pub(crate) backup_mib_per_s: [f64; 2],
    /// That time.
    pub(crate) empty_backup_s: [f64; 2],
    /// For each size of a volume in MiB: its memory on the primary and on the secondary.
    pub(crate) memory_kib: Vec<(u32, [f64; 2])>,
}

/// Boots two nodes, and returns the medians of so many rounds. The programs must be built.
///
/// # Errors
/// A measurement fails; the error has the state of the cluster and of both nodes.
pub(crate) fn measure(workspace: &Workspace, progress: &Progress, rounds: u8) -> Result<Figures> {
    let mut site = Site::new(workspace, progress, POOL_BYTES)?;
    all(&mut site, rounds).with_context(|| site.evidence("bench"))
}

fn all(site: &mut Site, rounds: u8) -> Result<Figures> {
    site.start()?;
    site.progress.step("measure: synced writes");
    let mut figures = Figures {
        synced_writes_per_s: synced_writes(site, rounds)?,
        ..Figures::default()
    };
    site.progress.step("measure: backups");
    (figures.backup_mib_per_s, figures.empty_backup_s) = backups(site, rounds)?;
    site.progress.step("measure: memory");
    for mib in [64, 640] {
        figures.memory_kib.push((mib, memory(site, mib)?));
    }
    Ok(figures)
}

/// Makes a claim with a pod on node `a`, and returns where that node has mounted it.
fn mounted(site: &mut Site, name: &str, class: &str, size: &str) -> Result<String> {
    site.create([claim(name, class, size)])?;
    site.run_pod(holder(name, Some("a")))?;
    let volume = site.volume_of(name)?;
    site.wait(
        &format!("poolvolume/{volume}"),
        "jsonpath={.status.state}=Healthy",
    )?;
    site.mount_of("a", &volume)
}

fn synced_writes(site: &mut Site, rounds: u8) -> Result<[f64; 2]> {
    let folders = [
        mounted(site, "writes", "replicated", "64Mi")?,
        by_hand(site)?,
    ];
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..=rounds {
        for (folder, rates) in folders.iter().zip(&mut rates) {
            let write = format!(
                "dd if=/dev/zero of={folder}/file bs=4k count={WRITES} oflag=dsync conv=notrunc"
            );
            let seconds = seconds(|| site.shell("a", &write))?;
            // The first round allocates the file's blocks.
            if round > 0 {
                rates.push(f64::from(WRITES) / seconds);
            }
        }
    }
    Ok(rates.map(|rates| percentile(rates, 50)))
}

/// Sets up DRBD in the same pools with its own tools, and returns where node `a` has mounted it.
fn by_hand(site: &mut Site) -> Result<String> {
    let [a, b] = [site.address("a")?, site.address("b")?];
    for (node, own, peer) in [("a", &a, &b), ("b", &b, &a)] {
        site.shell(
            node,
            &format!(
                "lvm lvcreate --devices {POOL_DISK} -T fairlead/pool -V 64m -n hand
             lvm lvcreate --devices {POOL_DISK} -T fairlead/pool -V 8m -n notes
             drbdmeta --force 900 v08 /dev/fairlead/notes flex-external create-md
             drbdsetup new-resource hand; drbdsetup new-minor hand 900 0
             drbdsetup attach 900 /dev/fairlead/hand /dev/fairlead/notes flexible
             drbdsetup connect hand ipv4:{own}:27900 ipv4:{peer}:27900 --protocol=C"
            ),
        )?;
    }
    site.shell(
        "a",
        "busybox timeout 60 drbdsetup wait-connect 900; drbdsetup new-current-uuid 900 --clear-bitmap
         drbdsetup primary 900; mkfs.ext4 -q /dev/drbd900; mkdir /run/hand; mount /dev/drbd900 /run/hand",
    )?;
    Ok("/run/hand".to_owned())
}

/// Returns the rates, and the times of a backup that finds nothing new.
fn backups(site: &mut Site, rounds: u8) -> Result<([f64; 2], [f64; 2])> {
    site.shell("a", "umount /run/hand")?;
    for node in NODES {
        site.shell(node, "drbdsetup down hand")?;
    }
    let files = mounted(site, "files", "pool", "128Mi")?;
    let destination = mounted(site, "destination", "pool", "2Gi")?;
    site.create(objects::backups("destination"))?;
    let restic = format!(
        "cd {files}; RESTIC_PASSWORD=bench restic --quiet --cache-dir /tmp/restic --repo {destination}/plain"
    );
    let save = |site: &mut Site, side: usize| match side {
        0 => seconds(|| site.admin("netctl volume backup files")),
        _ => seconds(|| site.shell("a", &format!("{restic} backup ."))),
    };
    let renew = format!("dd if=/dev/urandom of={files}/file bs=1M count={BACKUP_MIB} conv=fsync");
    // Both make their repositories first.
    site.shell("a", &format!("{restic} init"))?;
    save(site, 0)?;
    let (mut rates, mut empty) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for _ in 0..rounds {
        site.shell("a", &renew)?;
        for (side, (rates, empty)) in rates.iter_mut().zip(&mut empty).enumerate() {
            let (full_s, empty_s) = (save(site, side)?, save(site, side)?);
            rates.push(f64::from(BACKUP_MIB) / (full_s - empty_s));
            empty.push(empty_s);
        }
    }
    Ok((
        rates.map(|rates| percentile(rates, 50)),
        empty.map(|times| percentile(times, 50)),
    ))
}

/// What each further volume with two copies takes on both nodes, in KiB. One pod on the primary mounts them all.
fn memory(site: &mut Site, mib: u32) -> Result<[f64; 2]> {
    let before = [used_kib(site, "a")?, used_kib(site, "b")?];
    let names = Vec::from_iter((0..VOLUMES).map(|number| format!("memory-{mib}-{number}")));
    site.create(
        names
            .iter()
            .map(|name| claim(name, "replicated", &format!("{mib}Mi"))),
    )?;
    let mut pod = holder(&names[0], Some("a"));
    let volumes = names
        .iter()
        .map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    let mounts = names
        .iter()
        .map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    pod["spec"]["volumes"] = volumes.collect();
    pod["spec"]["containers"][0]["volumeMounts"] = mounts.collect();
    site.create([pod])?;
    site.admin(&format!(
        "kubectl wait pod/{} --for=condition=Ready --timeout=500s",
        names[0]
    ))?;
    site.wait("poolvolumes --all", "jsonpath={.status.state}=Healthy")?;
    let after = [used_kib(site, "a")?, used_kib(site, "b")?];
    Ok([0, 1].map(|node| (after[node] - before[node]) / f64::from(VOLUMES)))
}

/// The memory of a node's kernel and processes, without what caches files.
fn used_kib(site: &mut Site, node: &str) -> Result<f64> {
    let listed = site.shell(
        node,
        "sync; echo 3 > /proc/sys/vm/drop_caches; cat /proc/meminfo /proc/zoneinfo",
    )?;
    let sum = |label: &str| -> f64 {
        let values = listed
            .lines()
            .filter_map(|line| line.trim_start().strip_prefix(label));
        values
            .filter_map(|rest| rest.split_whitespace().next()?.parse::<f64>().ok())
            .sum()
    };
    // Each processor has a list of free pages of 4 KiB, which `MemFree` leaves out.
    Ok(sum("MemTotal:") - sum("MemFree:") - sum("Buffers:") - sum("Cached:") - 4.0 * sum("count:"))
}

fn seconds(work: impl FnOnce() -> Result<String>) -> Result<f64> {
    let started = Instant::now();
    work()?;
    Ok(started.elapsed().as_secs_f64())
}
