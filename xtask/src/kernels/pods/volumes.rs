//! NFS and iSCSI volumes. The machine's own kernel serves them, on its loopback.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testbed::Progress;
use testbed::machine::Request;

use super::{Pods, at_data, claim, from_claim, pod};
use crate::kernels::control::READY_S;
use crate::kernels::guest::{DATA, Guest, words};
use crate::kernels::initramfs::Cpio;

const TARGET: &str = "iqn.2003-01.com.example:disk";
const INITIATOR: &str = "iqn.2003-01.com.example:node";
const PASSWORD: &str = "open sesame 1234";

/// Adds the programs of both ends from the unpacked `packages`, and their files.
pub(super) fn equip(memory: &mut Cpio, packages: &Path) -> Result<()> {
    for path in words(
        "sbin/mount.nfs usr/sbin/exportfs usr/sbin/rpc.mountd usr/sbin/rpc.nfsd sbin/iscsiadm sbin/iscsid",
    ) {
        memory.program(&Path::new("/").join(&path), &packages.join(&path))?;
    }
    memory.file(Path::new("/etc/netconfig"), Path::new("/etc/netconfig"))?;
    for (path, text) in [
        ("/etc/passwd", "root:x:0:0::/:/usr/bin/sh\n"),
        ("/etc/protocols", "tcp 6 TCP\nudp 17 UDP\n"),
        ("/etc/services", "nfs 2049/tcp\nnfs 2049/udp\n"),
        ("/etc/iscsi/iscsid.conf", ""),
        (
            "/etc/iscsi/initiatorname.iscsi",
            &format!("InitiatorName={INITIATOR}\n"),
        ),
        // It comes first on the agent's PATH, and records what any user could read in /proc.
        (
            "/usr/local/sbin/iscsiadm",
            "#!/usr/bin/sh\necho \"$@\" >> /run/iscsiadm.log\nexec /sbin/iscsiadm \"$@\"\n",
        ),
    ] {
        memory.text(path, text);
    }
    Ok(())
}

/// Exports a directory, and a file as a disk that demands CHAP.
pub(super) fn serve(node: &mut Guest) -> Result<()> {
    node.shell(&format!(
        "mkdir -p {DATA}/export /var/lib/nfs/v4recovery /run/lock; : > /var/lib/nfs/etab; : > /var/lib/nfs/rmtab
         mount -t nfsd nfsd /proc/fs/nfsd
         /usr/sbin/exportfs -i -o rw,fsid=0,no_root_squash,no_subtree_check 127.0.0.1:{DATA}/export
         /usr/sbin/rpc.nfsd --no-nfs-version 3 --grace-time 10 2

         mount -t configfs configfs /sys/kernel/config; cd /sys/kernel/config/target
         disk=$PWD/core/fileio_0/disk; mkdir -p $disk
         echo fd_dev_name={DATA}/lun,fd_dev_size=33554432 > $disk/control; echo 1 > $disk/enable
         mkdir -p iscsi/{TARGET}/tpgt_1; cd iscsi/{TARGET}/tpgt_1
         mkdir lun/lun_0 np/127.0.0.1:3260 acls/{INITIATOR} acls/{INITIATOR}/lun_0
         busybox ln -s $disk lun/lun_0/disk; busybox ln -s $PWD/lun/lun_0 acls/{INITIATOR}/lun_0/disk
         printf user > acls/{INITIATOR}/auth/userid; printf '{PASSWORD}' > acls/{INITIATOR}/auth/password
         echo 1 > attrib/authentication; echo 1 > enable"
    ))?;
    for (daemon, log) in [
        (
            "/usr/sbin/rpc.mountd --foreground --no-nfs-version 3",
            "/run/mountd.log",
        ),
        ("/sbin/iscsid --foreground", "/run/iscsid.log"),
    ] {
        node.ask(Request {
            command: words(daemon),
            log: Some(log.into()),
            netns: None,
        })?;
    }
    Ok(())
}

/// Checks both kinds. `others` runs pods while the NFS server does not answer.
pub(super) fn check(
    pods: &Pods<'_>,
    node: &mut Guest,
    progress: &Progress,
    others: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let export = persistent("export", "nfs", json!({"server": "127.0.0.1", "path": "/"}));
    let part = json!({"volumeMounts": [{"name": "v", "mountPath": "/data", "subPath": "part"}]});
    let [secret, volume] = disk();
    pods.apply(&[
        secret,
        volume,
        export,
        claim("disk", "disk"),
        claim("export", "export"),
        pod(
            "nfs",
            "echo shared > /data/file; echo written; sleep 3600",
            part,
            from_claim("export"),
        ),
        pod(
            "iscsi-writer",
            "echo kept > /data/file",
            at_data(),
            from_claim("disk"),
        ),
    ])?;
    pods.wait("nfs", ".status.phase", "Running")?;
    pods.expect_log("nfs", "written\n")?;
    let found = node.run(&format!("tail {DATA}/export/part/file"))?;
    ensure!(found == "shared\n", "the NFS server has {found:?}");
    node.run("nft add chain inet hardened outage { type filter hook input priority filter ; }")?;
    node.run("nft add rule inet hardened outage tcp dport 2049 drop")?;

    pods.wait("iscsi-writer", ".status.phase", "Succeeded")?;
    delete(pods, "iscsi-writer")?;
    pods.apply(&[pod(
        "iscsi-reader",
        "cat /data/file",
        at_data(),
        from_claim("disk"),
    )])?;
    others()?;
    pods.wait("iscsi-reader", ".status.phase", "Succeeded")?;
    pods.expect_log("iscsi-reader", "kept\n")?;
    pods.wait_for_event("nfs", "VolumeConditionAbnormal")?;
    let summary = pods
        .0
        .kubectl("get --raw /api/v1/nodes/node/proxy/stats/summary", "")?;
    ensure!(
        summary.contains("\"nfs\""),
        "the summary lacks the pod: {summary}"
    );
    node.run("nft flush chain inet hardened outage")?;

    delete(pods, "--all")?;
    let left = node
        .shell("busybox ls /sys/class/iscsi_session; busybox grep ' nfs4 ' /proc/mounts || true")?;
    ensure!(left.is_empty(), "sessions or mounts are left: {left}");
    let commands = node.run("tail -n 1000 /run/iscsiadm.log")?;
    ensure!(
        commands.contains("--login") && !commands.contains(PASSWORD),
        "iscsiadm was called with:\n{commands}"
    );
    progress
        .step("check: NFS and iSCSI volumes keep data, and a dead server holds up only its pod");
    Ok(())
}

fn delete(pods: &Pods<'_>, which: &str) -> Result<()> {
    pods.0
        .kubectl(&format!("delete pod {which} --timeout={READY_S}s"), "")
        .map(drop)
}

/// The target's Secret and PersistentVolume.
fn disk() -> [Value; 2] {
    let login =
        json!({"node.session.auth.username": "user", "node.session.auth.password": PASSWORD});
    let source = json!({
        "targetPortal": "127.0.0.1", "iqn": TARGET, "lun": 0,
        "chapAuthSession": true, "secretRef": {"namespace": "default", "name": "chap"},
    });
    [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "chap"}, "stringData": login}),
        persistent("disk", "iscsi", source),
    ]
}

/// A PersistentVolume in a class of its own name.
fn persistent(name: &str, kind: &str, source: Value) -> Value {
    let spec = json!({"storageClassName": name, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "32Mi"}, kind: source});
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
}
