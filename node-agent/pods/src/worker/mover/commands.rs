//! Runs a mover's hooks in the application's container.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use fairlead_api::volume_backup::mover::Hooks;
use fairlead_api::volume_backup::{AFTER, BEFORE, COMMAND};
use fairlead_backups::hook::{Hook, send_end, send_output};
use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use fairlead_runtime::{Runtime, read_sandbox};
use fairlead_shim::protocol::{ContainerRecord, Phase};
use fairlead_stream::Stream;
use fairlead_stream::pod::{Output, StdioOptions};
use k8s_openapi::api::core::v1::Pod;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;

use crate::worker::Shared;
use crate::worker::context::Context;
use crate::worker::events::Events;

/// The reason of the mover's events about its hooks.
pub(super) const FAILED: &str = "FailedBackupHook";

/// In the mover's directory, from before `before` until after `after`. It holds the hooks, because a restarted agent
/// may never see the pod's spec again.
const OWED_FILE: &str = "mover-after.json";
/// Beside it while `before` runs. The command outlasts an agent, whose successor cannot see its end.
const RUNNING_FILE: &str = "mover-before";
/// The time for `before`, and for `after`.
const HOOK_SECONDS: u64 = 60;
/// By then a hook has ended, or has been killed.
const HOOK_LIFE_MAX: Duration = Duration::from_secs(HOOK_SECONDS + 2);
/// How long the application's runtime may take to list its containers.
const RUNTIME_WAIT_MAX: Duration = Duration::from_secs(40);
/// An error quotes this much of the end of a command's output.
const QUOTE_BYTES_MAX: usize = 800;

/// The hooks of one mover.
pub(super) struct Commands {
    shared: Arc<Shared>,
    events: Events,
    /// The mover's. Hooks run in no other.
    namespace: String,
    owed_file: PathBuf,
    running_file: PathBuf,
    hooks: Hooks,
}

impl Commands {
    pub(super) fn new(cx: &Context, hooks: Hooks) -> Self {
        Self {
            shared: Arc::clone(&cx.shared),
            events: cx.events.clone(),
            namespace: cx.namespace.clone(),
            owed_file: cx.data_dir().join(OWED_FILE),
            running_file: cx.data_dir().join(RUNNING_FILE),
            hooks,
        }
    }

    /// The pod's hooks, if `after` has yet to run.
    pub(super) fn owed(cx: &Context) -> Option<Self> {
        let json = fs::read(cx.data_dir().join(OWED_FILE)).ok()?;
        Some(Self::new(cx, serde_json::from_slice(&json).ok()?))
    }

    /// Serves one request. Only a dump ends early if the mover leaves.
    pub(super) async fn respond(&self, socket: UnixStream) -> io::Result<()> {
        let (mut requests, mut responses) = socket.into_split();
        let result = match Hook::receive(&mut requests).await? {
            Hook::Before => self.before().await,
            Hook::After if self.owed_file.exists() => self.after().await,
            Hook::After => Err(format!(
                "the command of {AFTER} ran before the backup had ended: make another backup"
            )),
            Hook::Dump => tokio::select! {
                dumped = self.dump(&mut responses) => dumped.map_err(|why| self.failure(COMMAND, &why)),
                _ = requests.read_u8() => return Ok(()),
            },
        };
        send_end(&mut responses, result).await
    }

    async fn before(&self) -> Result<(), String> {
        let json = serde_json::to_vec(&self.hooks).expect("hooks are plain data");
        write_atomically(&self.owed_file, &json, Survives::ProcessCrash)
            .map_err(|error| format!("cannot write {}: {error}", self.owed_file.display()))?;
        let ran = self.run(&self.hooks.before, Some(&self.running_file)).await;
        let _otherwise_after_waits = remove_file_if_any(&self.running_file);
        ran.map_err(|why| self.failure(BEFORE, &why))
    }

    /// A failure is also an event, because the mover may be gone.
    pub(super) async fn after(&self) -> Result<(), String> {
        tokio::time::sleep(time_left(&self.running_file)).await;
        let ran = self.run(&self.hooks.after, None).await;
        if let Err(error) = remove_file_if_any(&self.owed_file) {
            tracing::warn!(%error, "cannot remove {}", self.owed_file.display());
        }
        let Err(why) = ran else { return Ok(()) };
        let message = self.failure(AFTER, &why);
        self.events.warning(FAILED, message.clone()).await;
        Err(message)
    }

    /// The file `stamp` gets the time at which the command begins.
    async fn run(&self, argv: &[String], stamp: Option<&Path>) -> Result<(), String> {
        if argv.is_empty() {
            return Ok(());
        }
        let (runtime, run) = self.target().await?;
        if let Some(file) = stamp {
            fs::write(file, "")
                .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        }
        let running = runtime.exec(&self.hooks.pod_uid, &run.id, argv, HOOK_SECONDS * 1000);
        let executed = running.await.map_err(|error| error.to_string())?;
        if executed.timed_out {
            return Err(format!("it did not end within {HOOK_SECONDS} s"));
        }
        verdict(executed.code, executed.output.as_bytes())
    }

    /// Passes the output on as fast as the mover reads it.
    async fn dump(&self, responses: &mut OwnedWriteHalf) -> Result<(), String> {
        let Hooks { pod_uid, dump, .. } = &self.hooks;
        if dump.is_empty() {
            return Err("it is empty".to_owned());
        }
        let (runtime, run) = self.target().await?;
        let stdio = StdioOptions {
            stdout: true,
            stderr: true,
            ..StdioOptions::default()
        };
        let (ours, theirs) = Stream::pair();
        let (copied, ()) = tokio::join!(
            copy(ours, responses),
            runtime.serve(pod_uid, &run, dump, stdio, theirs)
        );
        copied
    }

    /// The application's running container.
    async fn target(&self) -> Result<(Arc<dyn Runtime>, ContainerRecord), String> {
        let (hooks, uid) = (&self.hooks, &self.hooks.pod_uid);
        let gone = || format!("its container {} is not running", hooks.container);
        let sandbox = read_sandbox(&self.shared.config.pod_run_dir(uid)).map_err(|_| gone())?;
        if sandbox.uid != *uid || sandbox.namespace != self.namespace || sandbox.name != hooks.pod {
            return Err(gone());
        }
        // The uid is enough to find the runtime of a pod that has started.
        let mut pod = Pod::default();
        pod.metadata.uid = Some(uid.clone());
        let (runtime, _) = self.shared.runtimes.of(&pod);
        let watched = tokio::time::timeout(RUNTIME_WAIT_MAX, runtime.watch(uid)).await;
        let watched = watched.map_err(|_| "its runtime does not answer".to_owned())?;
        let states = watched.map_err(|error| error.to_string())?;
        let runs = states.borrow().containers.clone();
        let run = runs.into_iter().find(|run| {
            run.record.name == hooks.container && matches!(run.phase, Phase::Running { .. })
        });
        Ok((runtime, run.ok_or_else(gone)?.record))
    }

    fn failure(&self, annotation: &str, why: &str) -> String {
        let pod = &self.hooks.pod;
        format!("the command of {annotation} failed in the pod {pod}: {why}")
    }
}

/// How long the command that has left `stamp` may still run.
fn time_left(stamp: &Path) -> Duration {
    let begun = fs::metadata(stamp).and_then(|found| found.modified());
    begun.map_or(Duration::ZERO, |time| {
        HOOK_LIFE_MAX.saturating_sub(time.elapsed().unwrap_or_default())
    })
}

/// The command ends if `stream` is dropped.
async fn copy(mut stream: Stream, responses: &mut OwnedWriteHalf) -> Result<(), String> {
    let mut errors = Vec::<u8>::new();
    loop {
        let output = Output::recv(&mut stream.receiver).await;
        match output.map_err(|error| error.to_string())? {
            Output::Stdout(data) => {
                let sent = send_output(responses, &data).await;
                sent.map_err(|error| error.to_string())?;
            }
            Output::Stderr(data) => {
                errors.extend_from_slice(&data);
                errors.drain(..errors.len().saturating_sub(QUOTE_BYTES_MAX));
            }
            Output::Exit(code) => return verdict(code.into(), &errors),
        }
    }
}

fn verdict(code: i32, output: &[u8]) -> Result<(), String> {
    if code == 0 {
        return Ok(());
    }
    let end = &output[output.len().saturating_sub(QUOTE_BYTES_MAX)..];
    let quote = String::from_utf8_lossy(end);
    Err(format!("it ended with code {code}: {}", quote.trim()))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn after_waits_for_as_long_as_a_former_agents_before_may_run() {
        let dir = tempfile::tempdir().unwrap();
        let stamp = dir.path().join(RUNNING_FILE);
        assert_eq!(time_left(&stamp), Duration::ZERO);
        let file = fs::File::create(&stamp).unwrap();
        for (age_s, expected_s) in [(20, 30..=42), (90, 0..=0)] {
            let begun = SystemTime::now() - Duration::from_secs(age_s);
            file.set_modified(begun).unwrap();
            assert!(expected_s.contains(&time_left(&stamp).as_secs()), "{age_s}");
        }
    }
}
