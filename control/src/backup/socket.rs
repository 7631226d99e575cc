//! The socket in the data directory, through which `backup create` reads a running member.
//!
//! A backup holds keys that no request to the API may read, so it has no route there. The command sends a request as
//! a line of JSON. The member answers with such a line, and then with a plain backup.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Write},
    os::{fd::AsRawFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, anyhow};
use fairlead_backup::in_background;
use fairlead_privileges::file_broker::{self, Grant, Response};
use fairlead_store::Keys;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::net::UnixListener;

use super::Service;

const NAME: &str = "backup.sock";
/// How long either end may stall. Until then, the member keeps the backup's objects in memory.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed `accept`, as when the process is out of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Request {
    stale: bool,
}

/// What precedes a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct Offer {
    /// The key file of the member's own backups.
    pub(super) key_file: Option<PathBuf>,
}

/// Asks the member of `data_dir` for a backup.
pub(super) fn ask(data_dir: &Path, stale: bool) -> anyhow::Result<(Offer, impl BufRead + use<>)> {
    let exchange = || -> io::Result<(Result<Offer, String>, BufReader<UnixStream>)> {
        let stream = at_socket(data_dir, |path| UnixStream::connect(path))?;
        stream.set_read_timeout(Some(STALL_MAX))?;
        send(&stream, &Request { stale })?;
        let mut stream = BufReader::new(stream);
        Ok((receive(&mut stream)?, stream))
    };
    let (response, stream) = exchange().with_context(|| {
        let path = data_dir.join(NAME);
        let path = path.display();
        format!("no answer at {path}: does the member run, with this --data-dir and this version?")
    })?;
    Ok((response.map_err(|why| anyhow!(why))?, stream))
}

/// Lets the file broker bind the socket, which only root may then use.
pub(super) fn grant(data_dir: &Path) -> Grant {
    let data_dir = data_dir.to_owned();
    Grant::task(NAME, move |_| {
        at_socket(&data_dir, fairlead_config::bind_private).map(Response::with_descriptor)
    })
}

/// Binds the socket. The caller must have the store open, which keeps other members out of `data_dir`.
pub(super) fn bind(data_dir: &Path) -> anyhow::Result<UnixListener> {
    file_broker::run(NAME, &[])
        .context("the member has no file broker")?
        .and_then(|response| UnixListener::from_std(response.into_descriptor()?.into()))
        .with_context(|| format!("cannot listen on {}", data_dir.join(NAME).display()))
}

/// Answers requests for ever.
pub(super) async fn serve(listener: UnixListener, service: Arc<Service>) {
    loop {
        let accepted = listener.accept().await;
        let Ok(stream) = accepted.and_then(|(stream, _)| stream.into_std()) else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            // The command reports the failure to its user.
            if let Err(error) = respond(stream, service).await {
                tracing::debug!(%error, "a backup was not sent");
            }
        });
    }
}

async fn respond(stream: UnixStream, service: Arc<Service>) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(STALL_MAX))?;
    stream.set_write_timeout(Some(STALL_MAX))?;
    let mut incoming = BufReader::new(stream.try_clone()?);
    let request: Request = in_background(move || receive(&mut incoming)).await?;
    let snapshot = match request.stale {
        true => Ok(service.store.snapshot()),
        false => service.store.linearizable().await,
    };
    in_background(move || match snapshot {
        Ok(snapshot) => {
            let key_file = service.settings.key_file.clone();
            send(&stream, &Ok::<_, String>(Offer { key_file }))?;
            service.write(&stream, &snapshot, &Keys::default())?;
            Ok(())
        }
        Err(error) => {
            let why = format!("{error}; to back up what this member has, add --stale");
            send(&stream, &Err::<Offer, _>(why))
        }
    })
    .await
}

fn send(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

fn receive<T: DeserializeOwned>(stream: &mut impl BufRead) -> io::Result<T> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Calls `with` with a short path of the socket. Such a path has at most 107 bytes, and `data_dir` may be longer.
fn at_socket<T>(data_dir: &Path, with: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(data_dir)?;
    let path = format!("/proc/self/fd/{}/{NAME}", directory.as_raw_fd());
    with(Path::new(&path))
}
