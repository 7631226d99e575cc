//! Runs the node's restic.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use fairlead_api::volume_backup::mover::Task;
use fairlead_http::Proxies;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::failure::{Complaints, Failure};
use crate::image::PATH;
use crate::paths::Paths;
use crate::repository::{Repository, SSH_KEY_FILE};

/// restic 0.18 would try a wrong key or a missing bucket again for 15 minutes.
const OPEN_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long ssh may keep restic's standard error open after restic has ended.
const LAST_WORDS_WAIT_MAX: Duration = Duration::from_secs(2);
/// Each thread has buffers of its own, so a large machine would exceed the memory limit.
const THREADS_MAX: usize = 8;
/// The container's memory limit under both versions of cgroups.
const MEMORY_LIMIT_FILES: [&str; 2] = [
    "/sys/fs/cgroup/memory.max",
    "/sys/fs/cgroup/memory/memory.limit_in_bytes",
];

/// restic, set up for one repository.
pub(crate) struct Restic {
    program: PathBuf,
    repository: Repository,
}

/// One command. Dropping it kills restic.
pub(crate) struct Process {
    /// It is dropped before `stdin`: restic would take the end of its input for the end of the data, and save them.
    child: Child,
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: BufReader<ChildStdout>,
    complaints: watch::Receiver<Complaints>,
}

impl Restic {
    pub(crate) async fn new(task: &Task, paths: &Paths, proxies: &Proxies) -> Result<Self, String> {
        let secret = |key: &str| {
            let bytes = fs::read(Path::new(&paths.secret).join(key)).ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let mut repository = Repository::of(task, paths, secret)?;
        repository.add_proxy(task, proxies).await?;
        let program = find("restic", "restic")?;
        if let Some(key) = &repository.ssh_key {
            find("ssh", "openssh-client")?;
            let path = Path::new(&paths.scratch).join(SSH_KEY_FILE);
            let mut options = OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(0o600);
            let file = options.open(path);
            file.and_then(|mut file| file.write_all(key.as_bytes()))
                .map_err(|error| format!("cannot copy the key for ssh: {error}"))?;
        }
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        repository.variables.extend([
            ("PATH", PATH.to_owned()),
            ("TMPDIR", paths.scratch.clone()),
            ("TZ", "UTC".to_owned()),
            ("RESTIC_PROGRESS_FPS", "0.5".to_owned()),
            ("GOMAXPROCS", threads.min(THREADS_MAX).to_string()),
        ]);
        if let Some(bytes) = memory_limit_bytes() {
            let heap_bytes = (bytes / 4 * 3).to_string();
            repository.variables.push(("GOMEMLIMIT", heap_bytes));
        }
        Ok(Self {
            program,
            repository,
        })
    }

    pub(crate) fn explain(&self, failure: &Failure) -> String {
        failure.explain(&self.repository.name)
    }

    /// Starts a command in `dir`. Its complaints go to the log at once.
    pub(crate) fn start_in(
        &self,
        dir: &str,
        arguments: &[impl AsRef<str>],
    ) -> Result<Process, String> {
        let mut child = Command::new(&self.program)
            .args(&self.repository.arguments)
            .args(arguments.iter().map(AsRef::<str>::as_ref))
            .env_clear()
            .envs(self.repository.variables.iter().cloned())
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("cannot start {}: {error}", self.program.display()))?;
        let stdout = child.stdout.take().expect("stdout was asked to be a pipe");
        let stderr = child.stderr.take().expect("stderr was asked to be a pipe");
        let (heard, complaints) = watch::channel(Complaints::default());
        tokio::spawn(async move {
            let mut stderr = BufReader::new(stderr);
            while let Some(line) = next_line(&mut stderr).await {
                eprintln!("restic: {line}");
                heard.send_modify(|all| all.add(&line));
            }
        });
        Ok(Process {
            stdin: child.stdin.take(),
            stdout: BufReader::new(stdout),
            child,
            complaints,
        })
    }

    pub(crate) fn start(&self, arguments: &[impl AsRef<str>]) -> Result<Process, String> {
        self.start_in("/", arguments)
    }

    /// Runs a command, and copies its output to the log.
    pub(crate) async fn run(&self, arguments: &[impl AsRef<str>]) -> Result<(), String> {
        let mut process = self.start(arguments)?;
        while let Some(line) = next_line(&mut process.stdout).await {
            println!("restic: {line}");
        }
        self.finish(process).await
    }

    /// Runs a command that answers with one line of JSON.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T, String> {
        let mut process = self.start(arguments)?;
        let mut response = String::new();
        while let Some(line) = next_line(&mut process.stdout).await {
            response = line;
        }
        self.finish(process).await?;
        serde_json::from_str(&response)
            .map_err(|error| format!("cannot read the answer of restic {}: {error}", arguments[0]))
    }

    pub(crate) async fn finish(&self, mut process: Process) -> Result<(), String> {
        let ended = process.end().await;
        ended.map_err(|failure| self.explain(&failure))
    }

    /// Fails soon unless the repository can be read.
    pub(crate) async fn open(&self) -> Result<(), String> {
        let mut process = self.start(&["cat", "config", "--no-lock"])?;
        let opened = process.end_within(OPEN_WAIT_MAX).await;
        opened.map_err(|failure| self.explain(&failure))
    }

    /// Whether the destination answers that it has no repository, or one without a backup. Any doubt is an error.
    pub(crate) async fn has_no_backup(&self) -> Result<bool, String> {
        let mut process = self.start(&["cat", "config", "--no-lock"])?;
        match process.end_within(OPEN_WAIT_MAX).await {
            Err(failure) if failure.is_repository_missing() => return Ok(true),
            opened => opened.map_err(|failure| self.explain(&failure))?,
        }
        // `restic snapshots` would leave out a backup that it cannot read.
        let mut process = self.start(&["list", "snapshots", "--no-lock", "--quiet"])?;
        let is_empty = next_line(&mut process.stdout).await.is_none();
        self.finish(process).await.map(|()| is_empty)
    }

    /// Removes the locks of dead processes, or creates the repository if it is not there.
    pub(crate) async fn open_for_backup(&self) -> Result<(), String> {
        let mut process = self.start(&["unlock"])?;
        match process.end_within(OPEN_WAIT_MAX).await {
            Err(failure) if failure.is_repository_missing() => self.run(&["init", "--quiet"]).await,
            opened => opened.map_err(|failure| self.explain(&failure)),
        }
    }

    /// Whether a restore can leave holes in files.
    pub(crate) async fn has_sparse(&self) -> Result<bool, String> {
        let mut process = self.start(&["restore", "--help"])?;
        let mut is_listed = false;
        while let Some(line) = next_line(&mut process.stdout).await {
            is_listed |= line.contains("--sparse");
        }
        self.finish(process).await.map(|()| is_listed)
    }
}

impl Process {
    /// Discards the rest of the output, and waits for the end.
    pub(crate) async fn end(&mut self) -> Result<(), Failure> {
        while next_line(&mut self.stdout).await.is_some() {}
        let status = self.child.wait().await.ok();
        let all_heard = async { while self.complaints.changed().await.is_ok() {} };
        let _ssh_lingers = timeout(LAST_WORDS_WAIT_MAX, all_heard).await;
        let failure = Failure {
            code: status.and_then(|status| status.code()),
            text: self.complaints.borrow().text(),
        };
        // A restore that has skipped a file is never whole, whatever its code.
        if failure.code == Some(0) && !failure.says("ignoring error for") {
            return Ok(());
        }
        Err(failure)
    }

    async fn end_within(&mut self, limit: Duration) -> Result<(), Failure> {
        if let Ok(ended) = timeout(limit, self.end()).await {
            return ended;
        }
        let said = self.complaints.borrow().clone();
        Err(Failure::of_slow_opening(limit, &said))
    }
}

/// `None` at the end. Names of files need not be UTF-8.
pub(crate) async fn next_line(output: &mut (impl AsyncBufRead + Unpin)) -> Option<String> {
    let mut line = Vec::new();
    let count = output.read_until(b'\n', &mut line).await.ok()?;
    (count > 0).then(|| String::from_utf8_lossy(&line).trim_end().to_owned())
}

fn find(program: &str, package: &str) -> Result<PathBuf, String> {
    let mut paths = PATH.split(':').map(|dir| Path::new(dir).join(program));
    paths.find(|path| path.is_file()).ok_or_else(|| {
        format!("the mover's node has no {program} in {PATH}: install the package {package} on every node")
    })
}

fn memory_limit_bytes() -> Option<u64> {
    let read = |path: &str| fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
    MEMORY_LIMIT_FILES.into_iter().find_map(read)
}
