//! Sets a pod's sysctls, once. A container that restarts finds what an init container has changed since.

use std::fs::{self, File};
use std::path::{Component, Path, PathBuf};

use nix::sched::{CloneFlags, setns};

use super::protocol::Sandbox;
use crate::failure::Cannot;

/// The beginnings of the paths that the kernel keeps for each IPC namespace.
const OF_IPC: [&str; 4] = ["kernel/msg", "kernel/sem", "kernel/shm", "fs/mqueue/"];

/// Must be called in the pod's IPC namespace.
pub(super) fn apply(sandbox: &Sandbox) -> Result<(), String> {
    let own = File::open("/proc/self/ns/net").cannot("open the node's network namespace")?;
    if let Some(path) = &sandbox.netns {
        File::open(path)
            .and_then(|netns| Ok(setns(netns, CloneFlags::CLONE_NEWNET)?))
            .cannot(format_args!("enter {}", path.display()))?;
    }
    for (name, value) in &sandbox.sysctls {
        let path = path_of(name, sandbox.netns.is_some(), !sandbox.host_ipc)
            .ok_or_else(|| format!("the sysctl {name} belongs to the whole node"))?;
        fs::write(path, value).cannot(format_args!("set the sysctl {name} to {value:?}"))?;
    }
    setns(own, CloneFlags::CLONE_NEWNET).cannot("leave the pod's network namespace")
}

/// The sysctl's file, if it is the pod's own. As in sysctl.d(5), a name's first separator tells whether dots or
/// slashes separate its parts.
fn path_of(name: &str, has_network: bool, has_ipc: bool) -> Option<PathBuf> {
    let is_dotted = name.chars().find(|one| matches!(one, '.' | '/')) == Some('.');
    let path = String::from_iter(name.chars().map(|one| match one {
        '.' if is_dotted => '/',
        '/' if is_dotted => '.',
        other => other,
    }));
    let is_own = (has_network && path.starts_with("net/"))
        || (has_ipc && OF_IPC.iter().any(|prefix| path.starts_with(prefix)));
    let mut parts = Path::new(&path).components();
    (is_own && parts.all(|part| part != Component::ParentDir))
        .then(|| Path::new("/proc/sys").join(&path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pods_own_sysctls_have_a_path() {
        let vlan = Some("net/ipv4/conf/eth0.7/rp_filter");
        for (name, is_isolated, expected) in [
            ("net.ipv4.conf.eth0/7.rp_filter", true, vlan),
            ("net/ipv4/conf/eth0.7/rp_filter", true, vlan),
            ("kernel.shmmax", true, Some("kernel/shmmax")),
            ("kernel.shmmax", false, None),
            ("net.core.somaxconn", false, None),
            ("vm.swappiness", true, None),
            ("net.//.vm.swappiness", true, None),
        ] {
            let expected = expected.map(|path| Path::new("/proc/sys").join(path));
            assert_eq!(path_of(name, is_isolated, is_isolated), expected, "{name}");
        }
    }
}
