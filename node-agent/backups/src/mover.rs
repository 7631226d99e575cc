//! The mover's process: from the task in its environment to the outcome in its termination message.

use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;
use std::time::Duration;

use fairlead_api::volume_backup::mover::{
    HOLD_SECONDS, NO_BACKUP, Outcome, TASK_VARIABLE, Task, Work,
};
use fairlead_http::Proxies;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::backup::Saving;
use crate::hook::{Call, Hook};
use crate::paths::Paths;
use crate::restic::Restic;
use crate::{listing, log, restore};

const TERMINATION_MESSAGE: &str = "/dev/termination-log";
/// JSON can double a text, and the whole message must fit into 4,096 bytes.
const TEXT_BYTES_MAX: usize = 1800;
/// The port that the readiness probe of [`Work::Hold`] dials.
const HOLD_PORT: u16 = 8099;
/// The node runs the hook `after` of a stopped mover only when it has ended.
const UNLOCK_WAIT_MAX: Duration = Duration::from_secs(10);

/// Does the task of this process's pod.
pub fn main() -> ExitCode {
    let outcome = run().unwrap_or_else(|error| Outcome {
        error,
        ..Outcome::default()
    });
    for text in [&outcome.warning, &outcome.error] {
        if !text.is_empty() {
            eprintln!("{text}");
        }
    }
    let has_failed = !outcome.error.is_empty();
    if let Err(error) = fs::write(TERMINATION_MESSAGE, message(outcome)) {
        eprintln!("cannot write {TERMINATION_MESSAGE}: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::from(u8::from(has_failed))
}

#[tokio::main(flavor = "current_thread")]
async fn run() -> Result<Outcome, String> {
    // A container's first process gets only the signals that it has asked for.
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|error| format!("cannot await signals: {error}"))?;
    let json = std::env::var(TASK_VARIABLE).unwrap_or_default();
    let task: Task = serde_json::from_str(&json).map_err(|error| {
        format!("this node cannot read the mover's task ({error}): upgrade its agent")
    })?;
    let stop = async {
        terminate.recv().await;
    };
    perform(&task, &Paths::below(""), &Proxies::from_environment(), stop).await
}

async fn perform(
    task: &Task,
    paths: &Paths,
    proxies: &Proxies,
    stop: impl Future<Output = ()>,
) -> Result<Outcome, String> {
    if task.work == Work::Hold {
        return hold(paths, stop).await;
    }
    let restic = Restic::new(task, paths, proxies).await?;
    let result = tokio::select! {
        result = work(&restic, task, paths) => result,
        () = stop => Err("the mover was stopped before it had finished: try again".to_owned()),
    };
    if result.is_err() && matches!(task.work, Work::Backup { .. }) {
        // Only here can restic see that the lock's process is dead. Any later pod must wait for 30 minutes.
        let _lock_may_stay = timeout(UNLOCK_WAIT_MAX, restic.run(&["unlock"])).await;
    }
    result
}

async fn work(restic: &Restic, task: &Task, paths: &Paths) -> Result<Outcome, String> {
    match &task.work {
        Work::Backup {
            series,
            exclude,
            keep,
        } => {
            let saving = Saving {
                restic,
                task,
                paths,
                series,
                exclude,
            };
            saving.run(keep.as_ref()).await
        }
        Work::Check { percent } => {
            restic.open().await?;
            let subset = format!("--read-data-subset={percent}%");
            let mut arguments = vec!["check", "--no-lock"];
            arguments.extend((*percent > 0).then_some(subset.as_str()));
            restic.run(&arguments).await.map(|()| Outcome::default())
        }
        Work::Restore { backup, or_empty } => {
            if *or_empty && backup.is_empty() && restic.has_no_backup().await? {
                return Ok(Outcome {
                    backup: NO_BACKUP.to_owned(),
                    ..Outcome::default()
                });
            }
            restore::run(restic, paths, backup, task.is_block).await
        }
        Work::List => listing::list(restic, log::write).await,
        Work::Browse { backup, path } => listing::browse(restic, backup, path, log::write).await,
        Work::Hold => unreachable!("it needs no repository"),
    }
}

/// Is ready between the two hooks.
async fn hold(paths: &Paths, stop: impl Future<Output = ()>) -> Result<Outcome, String> {
    Call::run(&paths.hooks, Hook::Before).await?;
    let listener = match TcpListener::bind((Ipv6Addr::UNSPECIFIED, HOLD_PORT)).await {
        Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, HOLD_PORT)).await,
        bound => bound,
    };
    // The kernel answers the probes, which are fewer than its backlog.
    let listener =
        listener.map_err(|error| format!("cannot listen on port {HOLD_PORT}: {error}"))?;
    if timeout(Duration::from_secs(HOLD_SECONDS), stop)
        .await
        .is_err()
    {
        // The node runs `after` only once this process has ended, so no later snapshot can count.
        return Err(format!(
            "the snapshot was not taken within {HOLD_SECONDS} s: look at the volume's driver, or set spec.snapshot to Never"
        ));
    }
    drop(listener);
    let resumed = Call::run(&paths.hooks, Hook::After).await;
    Ok(Outcome {
        warning: resumed.err().unwrap_or_default(),
        ..Outcome::default()
    })
}

/// An outcome has an error or a warning, never both.
fn message(mut outcome: Outcome) -> String {
    for text in [&mut outcome.error, &mut outcome.warning] {
        *text = text.replace(char::is_control, " ");
        let end = text.floor_char_boundary(TEXT_BYTES_MAX);
        text.truncate(end);
    }
    serde_json::to_string(&outcome).expect("an outcome is plain data")
}

#[cfg(test)]
mod tests;
