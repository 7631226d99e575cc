//! The agent's side: keeps the speaker's process running while there are peers, and fills the kernel's tables.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fairlead_proto_bgp::{Settings, Status, TableStatus};
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use prost::Message;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use crate::{
    PROCESS_ARGUMENT,
    files::Files,
    protocol::{Reply, Request},
    tables,
};

/// A restart must fit into BFD's usual detection time of 900 ms, so the pause before it does not grow.
const RESTART_PAUSE: Duration = Duration::from_millis(250);
/// A process that takes longer to reply is killed, and so restarted.
const REPLY_WAIT: Duration = Duration::from_secs(10);
/// Scrapers wait for 10 s.
const STATUS_WAIT: Duration = Duration::from_secs(3);
const QUESTIONS_MAX: usize = 16;
/// How often the kernel's tables are compared with the settings.
const TABLES_PERIOD: Duration = Duration::from_secs(10);

/// The agent's handle. Dropping it leaves the process and the routes as they are.
pub struct Speaker {
    wanted: watch::Sender<Wanted>,
    /// The last generation that the process has taken.
    told: watch::Receiver<u64>,
    /// The last generation that the tables were given, with the outcome.
    tables: watch::Receiver<(u64, Vec<TableStatus>)>,
    questions: mpsc::Sender<oneshot::Sender<Status>>,
}

#[derive(Clone)]
struct Wanted {
    /// 0 until the first call of [`Speaker::set`]. The settings are then an earlier agent's.
    generation: u64,
    settings: Arc<Settings>,
}

/// The task that talks to the process.
struct Keeper {
    files: Files,
    supervisor: Supervisor,
    wanted: watch::Receiver<Wanted>,
    told: watch::Sender<u64>,
    questions: mpsc::Receiver<oneshot::Sender<Status>>,
}

impl Speaker {
    /// Until the first [`set`](Self::set), the last agent's routes stay, and its process is adopted, replaced or
    /// restarted. Must be called in a runtime.
    ///
    /// `program` calls [`process::main`](crate::process::main) when its first argument is [`PROCESS_ARGUMENT`].
    /// `folder` is the speaker's alone. It must not survive a reboot, and is made when first needed.
    pub fn start(program: OsString, folder: PathBuf) -> Self {
        let files = Files(folder);
        let settings = Arc::new(files.read_settings().unwrap_or_default());
        let (wanted, changes) = watch::channel(Wanted {
            generation: 0,
            settings,
        });
        let (tell, told) = watch::channel(0);
        let (report, tables) = watch::channel((0, Vec::new()));
        let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
        let supervisor = Supervisor::new(Daemon {
            name: "the BGP speaker of this node",
            program: program.into(),
            arguments: vec![PROCESS_ARGUMENT.into(), files.0.clone().into()],
            socket: files.socket(),
            pause_max: RESTART_PAUSE,
        });
        tokio::spawn(keep_tables(files.clone(), changes.clone(), report));
        let keeper = Keeper {
            files,
            supervisor,
            wanted: changes,
            told: tell,
            questions: asked,
        };
        tokio::spawn(keeper.run());
        Self {
            wanted,
            told,
            tables,
            questions,
        }
    }

    /// Replaces all settings. Without peers, the sessions are closed and the process ends. A peer, table or route that
    /// is invalid is left out, and the status says why.
    pub fn set(&self, settings: Settings) {
        self.wanted.send_if_modified(|wanted| {
            let is_new = wanted.generation == 0 || *wanted.settings != settings;
            if is_new {
                *wanted = Wanted {
                    generation: wanted.generation + 1,
                    settings: Arc::new(settings),
                };
            }
            is_new
        });
    }

    /// Waits until the last settings have been passed to the established sessions' sockets, and to the kernel's tables.
    /// The wait has no end while the process cannot start.
    pub async fn settled(&self) {
        let generation = self.wanted.borrow().generation;
        let (mut told, mut tables) = (self.told.clone(), self.tables.clone());
        // An error means that the runtime is ending.
        drop(told.wait_for(|told| *told >= generation).await);
        drop(tables.wait_for(|(given, _)| *given >= generation).await);
    }

    /// The sessions, sorted by name, and the tables.
    ///
    /// # Errors
    /// A sentence for people.
    pub async fn status(&self) -> Result<Status, String> {
        let mut status = Status::default();
        let has_peers = !self.wanted.borrow().settings.peers.is_empty();
        if has_peers {
            let away = "the BGP speaker of this node does not run: the agent's log says why";
            let (responder, answered) = oneshot::channel();
            self.questions.try_send(responder).map_err(|_| away)?;
            status = timeout(STATUS_WAIT, answered)
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or(away)?;
        }
        status.peers.sort_by(|one, other| one.name.cmp(&other.name));
        status.tables.clone_from(&self.tables.borrow().1);
        Ok(status)
    }

    /// Withdraws all routes, ends the process and removes `folder`. No [`Speaker`] may be using the folder.
    ///
    /// # Errors
    /// The process does not end, or the routes or files cannot be removed.
    pub async fn stop(folder: &Path) -> io::Result<()> {
        let files = Files(folder.to_owned());
        fairlead_supervisor::stop(&files.socket()).await?;
        tables::sync(&files, &[]).await?;
        fairlead_files::remove_tree_if_any(folder)
    }
}

impl Keeper {
    async fn run(mut self) {
        // Once the `Speaker` is dropped, a process that ends has been stopped on purpose.
        while self.wanted.has_changed().is_ok() {
            let wanted = self.wanted.borrow_and_update().clone();
            let outcome = if wanted.settings.peers.is_empty() {
                self.rest(wanted.generation).await
            } else {
                self.talk(wanted).await
            };
            if let Err(error) = outcome
                && self.wanted.has_changed().is_ok()
            {
                self.supervisor.back_off(&error).await;
            }
        }
    }

    /// Ends any process, and waits for other settings.
    async fn rest(&mut self, generation: u64) -> io::Result<()> {
        if generation > 0 {
            fairlead_supervisor::stop(&self.files.socket()).await?;
            fairlead_files::remove_file_if_any(&self.files.settings())?;
            fairlead_files::remove_file_if_any(&self.files.memory())?;
            self.told.send_replace(generation);
        }
        let _handle_dropped = self.wanted.changed().await;
        Ok(())
    }

    /// Serves one process, until there are no peers or the [`Speaker`] is dropped.
    async fn talk(&mut self, mut wanted: Wanted) -> io::Result<()> {
        self.files
            .write(&self.files.settings(), &wanted.settings.encode_to_vec())?;
        let mut connection = self.supervisor.connect().await?;
        let _ended_by_its_successor = self.supervisor.retire_predecessor().await;
        loop {
            let settings = Some(Settings::clone(&wanted.settings));
            (connection, _) = ask(
                connection,
                &Request {
                    settings,
                    wants_status: false,
                },
            )
            .await?;
            self.told.send_replace(wanted.generation);
            loop {
                let responder = tokio::select! {
                    // A question after a change must see that change.
                    biased;
                    changed = self.wanted.changed() => match changed {
                        Ok(()) => break,
                        Err(_handle_dropped) => return Ok(()),
                    },
                    error = connection.closed() => return Err(error),
                    Some(responder) = self.questions.recv() => responder,
                };
                let reply;
                (connection, reply) = ask(
                    connection,
                    &Request {
                        settings: None,
                        wants_status: true,
                    },
                )
                .await?;
                let _nobody_waits = responder.send(reply.status.unwrap_or_default());
            }
            wanted = self.wanted.borrow_and_update().clone();
            if wanted.settings.peers.is_empty() {
                return Ok(());
            }
            // The file only serves the next process, so a full disk must not hold a withdrawal back.
            if let Err(error) = self
                .files
                .write(&self.files.settings(), &wanted.settings.encode_to_vec())
            {
                tracing::warn!(%error, "cannot save the settings of BGP");
            }
        }
    }
}

async fn ask(mut connection: Connection, request: &Request) -> io::Result<(Connection, Reply)> {
    let replied = timeout(REPLY_WAIT, connection.request::<Reply>(request)).await;
    match replied {
        Ok(reply) => Ok((connection, reply?)),
        Err(_elapsed) => {
            connection.kill().await?;
            Err(io::Error::other("it did not reply in time"))
        }
    }
}

async fn keep_tables(
    files: Files,
    mut wanted: watch::Receiver<Wanted>,
    report: watch::Sender<(u64, Vec<TableStatus>)>,
) {
    let mut is_active = false;
    loop {
        let changed = tokio::select! {
            changed = wanted.changed() => changed,
            () = tokio::time::sleep(TABLES_PERIOD), if is_active => Ok(()),
        };
        if changed.is_err() {
            return;
        }
        let Wanted {
            generation,
            settings,
        } = wanted.borrow_and_update().clone();
        let outcome = tables::sync(&files, &settings.tables).await;
        is_active = outcome.is_err() || !settings.tables.is_empty();
        let statuses = outcome.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot update the routes in the kernel's tables; trying again");
            let error = format!("cannot update the table: {error}");
            let failed = |id| TableStatus {
                id,
                prefixes: Vec::new(),
                error: error.clone(),
            };
            settings
                .tables
                .iter()
                .map(|table| failed(table.id))
                .collect()
        });
        report.send_replace((generation, statuses));
    }
}
