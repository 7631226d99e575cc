//! The end of the cluster, and a new one on the same machine.

use anyhow::{Result, ensure};

use super::server::Server;
use super::workloads;

/// Prints what is left of a member, an agent and their pods, in both runtimes.
const REMAINS: &str = "
    grep -E '/(run|var/lib)/fairlead' /proc/self/mounts || true
    grep -lsE '^(fairlead|hello|postgres)' /proc/[0-9]*/comm || true
    cat /sys/block/loop*/loop/backing_file 2>/dev/null || true
    ip -oneline link | grep -E ': fl|xdp' || true
    ip route show proto 250
    tc filter show dev eth0 ingress; tc filter show dev eth0 egress
    ctr --namespace k8s.io containers list --quiet
    find /sys/fs/cgroup -maxdepth 2 -type d -name '*pod*'
    for path in /var/lib/fairlead/agent /var/lib/fairlead/control /run/fairlead /sys/fs/bpf/fairlead \\
        /var/log/pods .kube/config /etc/systemd/system/*.wants/fairlead*; do
        ls -d $path 2>/dev/null || true
    done
    systemctl --failed --no-legend";

/// The last step has turned the machine off.
pub(super) fn reset(server: &mut Server) -> Result<()> {
    server.boot_again()?;
    workloads::check(server)?;
    let reset = server.guide.command("fairlead reset")?;
    let said = server.run(&format!("echo yes | {reset} 2>&1"))?;
    for loss in ["END THE CLUSTER", "delete the local volume"] {
        ensure!(said.contains(loss), "{said}");
    }
    let remains = server.run(REMAINS)?;
    ensure!(remains.is_empty(), "the machine still has:\n{remains}");
    Ok(())
}

pub(super) fn start_over(server: &mut Server) -> Result<()> {
    server.follow("fairlead init")?;
    let namespaces = server.run("kubectl get namespaces")?;
    ensure!(!namespaces.contains("hello"), "{namespaces}");
    Ok(())
}
