//! Notices changes in the kernel, and new calls of the handler. An event says only that a resource must be read again.

use std::collections::BTreeSet;
use std::io;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_files::TOOLS_PATH;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::calls::Calls;
use crate::storage::locked;

/// The kernel announces a call before the handler has made its file. The agent looks for it this often, and this long.
const CALL_PERIOD: Duration = Duration::from_millis(50);
const CALL_WAIT_MAX: Duration = Duration::from_secs(5);
const RESTART_PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Events {
    /// The resources that have changed since they were read.
    changed: Mutex<BTreeSet<String>>,
    woken: Notify,
}

impl Events {
    /// Waits for a change, unless there has been one since the last call.
    pub(super) async fn next(&self) {
        self.woken.notified().await;
    }

    pub(super) fn note(&self, resource: &str) {
        locked(&self.changed).insert(resource.to_owned());
        self.woken.notify_one();
    }

    /// Whether a resource has changed since the last call.
    pub(super) fn take(&self, resource: &str) -> bool {
        locked(&self.changed).remove(resource)
    }

    /// Never returns.
    pub(super) async fn follow(self: Arc<Self>, calls: Calls) {
        loop {
            let error = self.read(&calls).await.err().map(|error| error.to_string());
            tracing::warn!(error, "DRBD's events have ended; asking again");
            sleep(RESTART_PAUSE).await;
        }
    }

    /// The stream begins with a line for each resource, so a restart misses nothing.
    async fn read(&self, calls: &Calls) -> io::Result<()> {
        let mut child = Command::new("drbdsetup")
            .args(["events2", "all"])
            .env_clear()
            .env("PATH", TOOLS_PATH)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let (mut known, mut look_until) = (BTreeSet::new(), Instant::now());
        loop {
            tokio::select! {
                line = lines.next_line() => {
                    let Some(line) = line? else {
                        return Ok(());
                    };
                    if line.starts_with("call ") {
                        look_until = Instant::now() + CALL_WAIT_MAX;
                    }
                    if let Some(name) = line.split(' ').find_map(|word| word.strip_prefix("name:")) {
                        self.note(name);
                    }
                }
                () = sleep(CALL_PERIOD), if Instant::now() < look_until => {
                    let waiting = calls.all();
                    if !waiting.is_subset(&known) {
                        self.woken.notify_one();
                    }
                    known = waiting;
                }
            }
        }
    }
}
