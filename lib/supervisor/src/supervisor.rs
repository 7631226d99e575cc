//! Adopts, starts, restarts and replaces a daemon.

use std::{
    ffi::{OsStr, OsString},
    io,
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use fairlead_types::BackOff;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use crate::{Connection, protocol::program_id};

/// How long a new daemon may take until it listens.
const START_MAX: Duration = Duration::from_secs(10);
const START_POLL: Duration = Duration::from_millis(20);
/// A daemon that fails sooner than this is restarted after a pause.
const STEADY_MIN: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// How to run a daemon, and where to find it.
#[derive(Clone, Debug)]
pub struct Daemon {
    /// Its name in the log, such as "the proxy of this node".
    pub name: &'static str,
    /// The program file. A daemon that runs another file is replaced.
    pub program: PathBuf,
    /// The program's arguments.
    pub arguments: Vec<OsString>,
    /// Where it binds its [`Listener`](crate::Listener).
    pub socket: PathBuf,
    /// The pause before a restart doubles with each quick failure, from 1 s up to this.
    pub pause_max: Duration,
}

/// Keeps one [`Daemon`] running. Its user repeats these steps:
///
/// 1. [`connect`](Self::connect);
/// 2. send the daemon all that it needs to serve;
/// 3. [`retire_predecessor`](Self::retire_predecessor);
/// 4. send requests until the connection fails;
/// 5. [`back_off`](Self::back_off).
#[derive(Debug)]
pub struct Supervisor {
    daemon: Daemon,
    /// A daemon that was started with other values of this flag is replaced.
    minded_flag: Option<&'static str>,
    /// A daemon that was not adopted. It serves until its successor is ready.
    predecessor: Option<Connection>,
    /// When `connect` was last called.
    began: Instant,
    /// The last pause before a restart.
    pause: Duration,
}

impl Supervisor {
    /// Starts nothing yet.
    pub fn new(daemon: Daemon) -> Self {
        Self {
            daemon,
            minded_flag: None,
            predecessor: None,
            began: Instant::now(),
            pause: Duration::ZERO,
        }
    }

    /// Also replaces a daemon that was started with other values after `flag`.
    #[must_use]
    pub fn minding(mut self, flag: &'static str) -> Self {
        self.minded_flag = Some(flag);
        self
    }

    /// Adopts the running daemon if it runs our program file, and starts one otherwise. Kills one that does not greet
    /// within 10 s.
    ///
    /// # Errors
    /// The daemon cannot be started, ends at once, or does not listen within 10 s.
    pub async fn connect(&mut self) -> io::Result<Connection> {
        self.adopt_or_start(false).await
    }

    /// As [`connect`](Self::connect), for a daemon that must never run twice: ends one that is not adopted first.
    ///
    /// # Errors
    /// As for `connect`, or the other daemon does not end.
    pub async fn connect_alone(&mut self) -> io::Result<Connection> {
        self.adopt_or_start(true).await
    }

    async fn adopt_or_start(&mut self, is_alone: bool) -> io::Result<Connection> {
        self.began = Instant::now();
        let program = &self.daemon.program;
        let ours = program_id(program).map_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                return error;
            }
            let message = format!(
                "{} is missing: install it beside the agent",
                program.display()
            );
            io::Error::new(error.kind(), message)
        })?;
        match Connection::find(&self.daemon.socket).await {
            Ok(Some(connection)) if self.suits(&connection, &ours) => {
                tracing::info!("adopted {}", self.daemon.name);
                return Ok(connection);
            }
            Ok(Some(other)) => self.predecessor = Some(other),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "{} hangs: end its process", self.daemon.name),
        }
        if is_alone {
            self.retire_predecessor().await?;
        }
        self.start(&ours).await
    }

    /// Ends the daemon that [`connect`](Self::connect) has replaced, if any. Kills one that does not answer within 10 s.
    ///
    /// # Errors
    /// It does not end.
    pub fn retire_predecessor(&mut self) -> impl Future<Output = io::Result<()>> + use<> {
        let (predecessor, name) = (self.predecessor.take(), self.daemon.name);
        async move {
            if let Some(predecessor) = predecessor {
                predecessor.stop().await?;
                tracing::info!("{name} has been replaced");
            }
            Ok(())
        }
    }

    /// Logs a failure, and waits until the next [`connect`](Self::connect) is due.
    pub async fn back_off(&mut self, error: &io::Error) {
        tracing::warn!(%error, "{} is away; starting it again", self.daemon.name);
        self.pause = next_pause(self.pause, self.began.elapsed(), self.daemon.pause_max);
        sleep(self.pause).await;
    }

    fn suits(&self, running: &Connection, ours: &str) -> bool {
        let agrees =
            |flag: &str| values(&running.arguments, flag) == values(&self.daemon.arguments, flag);
        running.program == ours && self.minded_flag.is_none_or(agrees)
    }

    async fn start(&self, ours: &str) -> io::Result<Connection> {
        let mut child = Command::new(&self.daemon.program)
            .args(&self.daemon.arguments)
            .stdin(Stdio::null())
            .spawn()?;
        tracing::info!(pid = child.id(), "started {}", self.daemon.name);
        let deadline = Instant::now() + START_MAX;
        loop {
            // The predecessor has the socket until the new daemon binds it.
            if let Ok(connection) = Connection::open(&self.daemon.socket).await
                && self.suits(&connection, ours)
            {
                // Only reaps it: the connection reports its end.
                tokio::spawn(async move { child.wait().await });
                return Ok(connection);
            }
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("it ended: {status}")));
            }
            if Instant::now() > deadline {
                child.start_kill()?;
                return Err(io::Error::other("it did not listen in time"));
            }
            sleep(START_POLL).await;
        }
    }
}

/// The arguments that follow `flag`.
fn values<T: AsRef<OsStr>>(arguments: &[T], flag: &str) -> Vec<OsString> {
    let pairs = arguments.windows(2);
    let flagged = pairs.filter(|pair| pair[0].as_ref() == OsStr::new(flag));
    flagged
        .map(|pair| pair[1].as_ref().to_os_string())
        .collect()
}

fn next_pause(last: Duration, lived: Duration, max: Duration) -> Duration {
    if lived >= STEADY_MIN {
        return Duration::ZERO;
    }
    BackOff::new(FIRST_PAUSE, max).next(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_until_a_daemon_runs_steadily() {
        let mut pause = Duration::ZERO;
        let pauses = [0, 0, 0, 0, 0, 60, 0].map(|lived| {
            pause = next_pause(pause, Duration::from_secs(lived), Duration::from_secs(5));
            pause.as_secs()
        });
        assert_eq!(pauses, [1, 2, 4, 5, 5, 0, 1]);
    }
}
