//! Ends a tenant's pod whose shim does not. A container can hold up its shim for ever: by the lock of its output's pipe,
//! or by tracing a process that the shim must reap.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fairlead_shim::{Identity, PodCgroups};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// When each stopping container must have ended, by the path of its spec. The shim removes that file at the end.
#[derive(Clone, Default)]
pub(super) struct Watchdog(Arc<Mutex<BTreeMap<PathBuf, Instant>>>);

impl Watchdog {
    /// Kills the pod if the container of `spec` outlasts `wait`. A later call can only bring that time forward.
    pub(super) fn expect_end(&self, spec: PathBuf, wait: Duration, shim: String, pod: PodCgroups) {
        let at = Instant::now() + wait;
        let mut deadlines = self.deadlines();
        if let Some(earlier) = deadlines.get_mut(&spec) {
            *earlier = at.min(*earlier);
            return;
        }
        deadlines.insert(spec.clone(), at);
        let watchdog = self.clone();
        tokio::spawn(async move {
            while spec.exists() && Identity::living(&shim).is_some() {
                if watchdog.deadlines()[&spec] <= Instant::now() {
                    kill(&shim, &pod);
                    break;
                }
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
            watchdog.deadlines().remove(&spec);
        });
    }

    fn deadlines(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Kills a shim and its pod. A shim that waits for a pipe's lock dies only after the process that holds it.
pub(super) fn kill(shim: &str, pod: &PodCgroups) {
    let group = pod.oci_path("");
    tracing::warn!(?group, "the pod's shim did not end when asked: killing it");
    Identity::kill(shim);
    if let Err(error) = pod.kill_pod() {
        tracing::warn!(?group, %error, "cannot kill the pod's processes");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::process::ExitStatusExt as _;

    use fairlead_shim::Mounts;

    use super::*;

    #[tokio::test]
    async fn pod_is_killed_only_if_its_container_outlasts_the_shortest_wait() {
        for has_ended in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let (spec, group) = (dir.path().join("spec"), dir.path().join("poda"));
            fs::create_dir(&group).unwrap();
            if !has_ended {
                fs::write(&spec, "").unwrap();
            }
            let mut command = tokio::process::Command::new("sleep");
            let mut shim = command.arg("60").kill_on_drop(true).spawn().unwrap();
            let pid = shim.id().unwrap();
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
            let start_time = stat.rsplit_once(") ").unwrap().1.split(' ').nth(19);
            let identity = format!("{pid} {}", start_time.unwrap());
            let pod = PodCgroups::of_pod(&Mounts::parse(""), "", dir.path(), "a");
            let watchdog = Watchdog::default();
            for wait in [3600, 0, 3600].map(Duration::from_secs) {
                watchdog.expect_end(spec.clone(), wait, identity.clone(), pod.clone());
            }
            while !watchdog.deadlines().is_empty() {
                tokio::task::yield_now().await;
            }
            assert_eq!(group.join("cgroup.kill").exists(), !has_ended);
            if !has_ended {
                assert_eq!(shim.wait().await.unwrap().signal(), Some(libc::SIGKILL));
            }
        }
    }
}
