//! Uses the files that a process needs, but that its user may not open.
//!
//! Before it gives up root, the process [starts](start) a copy of itself, the file broker, with a fixed list of [`Grant`]s.
//! The functions here ask the file broker for whatever a grant covers, and otherwise act with the process's own rights. So a
//! library can call them in any program.
//!
//! Each grant has its own socket and its own thread in the file broker, so a disk that hangs holds up no other grant.

mod grant;
mod request;
mod wire;

use std::{
    ffi::OsStr,
    fs::{File, Metadata},
    io::{self, Read as _},
    os::unix::{ffi::OsStrExt as _, net::UnixStream},
    path::{self, Path},
    sync::{Mutex, OnceLock, PoisonError},
    thread,
};

use caps::Capability;
use nix::sys::{
    prctl,
    signal::{SigSet, Signal},
};

use self::request::{Action, Request};
pub use self::{grant::Grant, request::Response};
use crate::{Calls, Identity, give_up, sys};

/// The grants of this process, each with its connection to the file broker.
static GRANTS: OnceLock<Vec<(Grant, Mutex<UnixStream>)>> = OnceLock::new();

/// Starts the file broker, which keeps this process's user, the capabilities `kept`, and `calls`. It ends with this process.
///
/// # Errors
/// This process has several threads, or has a file broker already.
pub fn start(grants: Vec<Grant>, kept: &[Capability], calls: &[Calls]) -> io::Result<()> {
    let pairs = grants.iter().map(|_| UnixStream::pair());
    let pairs = pairs.collect::<io::Result<Vec<_>>>()?;
    let (own, brokers): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    if sys::fork_alone()?.is_none() {
        drop(own);
        if let Err(error) = run_file_broker(&grants, &brokers, kept, calls) {
            tracing::error!(%error, "the file broker cannot run");
        }
        sys::exit_child(1);
    }
    let connected = grants.into_iter().zip(own.into_iter().map(Mutex::new));
    let set = GRANTS.set(connected.collect());
    set.map_err(|_| io::Error::other("this process has a file broker already"))
}

fn run_file_broker(
    grants: &[Grant],
    sockets: &[UnixStream],
    kept: &[Capability],
    calls: &[Calls],
) -> io::Result<()> {
    prctl::set_name(c"file-opener")?;
    // systemd and terminals signal both processes, and the other one needs its files until it has stopped.
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]).thread_block()?;
    give_up(Identity::Root, kept, calls)?;
    thread::scope(|scope| {
        for (grant, socket) in grants.iter().zip(sockets) {
            scope.spawn(move || {
                let _client_is_gone = serve(grant, socket);
                sys::exit_child(0)
            });
        }
    });
    Ok(())
}

/// Answers until the connection fails. This check of each request is the one that counts.
fn serve(grant: &Grant, socket: &UnixStream) -> io::Result<()> {
    loop {
        let request = wire::receive_request(socket)?;
        wire::send_response(socket, grant.execute(&request))?;
    }
}

/// `None` if no grant covers the request. If the file broker is gone, this ends the process, so that both start again.
fn ask(request: &Request) -> Option<io::Result<Response>> {
    let (_, socket) = GRANTS.get()?.iter().find(|one| one.0.covers(request))?;
    let socket = socket.lock().unwrap_or_else(PoisonError::into_inner);
    let response =
        wire::send_request(&socket, request).and_then(|()| wire::receive_response(&socket));
    Some(response.unwrap_or_else(|error| {
        tracing::error!(%error, "the process that opens this one's files is gone");
        std::process::exit(1)
    }))
}

fn ask_about(action: Action, path: &Path, data: &[u8]) -> Option<io::Result<Response>> {
    GRANTS.get()?;
    ask(&Request::new(action, &path::absolute(path).ok()?, data))
}

fn perform(action: Action, path: &Path, data: &[u8]) -> io::Result<Response> {
    ask_about(action, path, data).unwrap_or_else(|| Request::new(action, path, data).execute())
}

/// Opens a file for reading.
pub fn open(path: &Path) -> io::Result<File> {
    perform(Action::Open, path, &[])?.into_file()
}

/// Reads a whole file.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a whole file as text.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    io::read_to_string(open(path)?)
}

/// Describes a file, or the target of a link.
pub fn metadata(path: &Path) -> io::Result<Metadata> {
    perform(Action::Find, path, &[])?.into_file()?.metadata()
}

/// Whether [`metadata`] succeeds.
pub fn exists(path: &Path) -> bool {
    metadata(path).is_ok()
}

/// The names in a folder. The file broker leaves out those that its grant does not cover.
pub fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    let listed = perform(Action::List, folder, &[])?.bytes;
    let names = String::from_utf8_lossy(&listed);
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}

/// Opens a file for appending. Only its owner may read a new one.
pub fn append(path: &Path) -> io::Result<File> {
    perform(Action::Append, path, &[])?.into_file()
}

/// Makes a file that only its owner may read. It must not exist.
pub fn create_new(path: &Path) -> io::Result<File> {
    perform(Action::CreateNew, path, &[])?.into_file()
}

/// Replaces a file atomically by one that only its owner may read, and waits until that is on disk.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    perform(Action::Replace, path, content).map(drop)
}

/// Renames a file within its folder.
pub fn rename(path: &Path, name: &OsStr) -> io::Result<()> {
    perform(Action::Rename, path, name.as_bytes()).map(drop)
}

/// Removes a file.
pub fn remove(path: &Path) -> io::Result<()> {
    perform(Action::Remove, path, &[]).map(drop)
}

/// Has the file broker remove a file in [its grant's way](Grant::removing_by). Without a grant, this calls `otherwise`.
pub fn remove_or(path: &Path, otherwise: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let asked = ask_about(Action::Remove, path, &[]);
    asked.map_or_else(|| otherwise(path), |response| response.map(drop))
}

/// Makes a folder and its parents, as far as they are missing.
pub fn make_folder(folder: &Path) -> io::Result<()> {
    perform(Action::MakeFolder, folder, &[]).map(drop)
}

/// As [`make_folder`], but only their owner may enter the new folders.
pub fn make_private_folder(folder: &Path) -> io::Result<()> {
    perform(Action::MakePrivateFolder, folder, &[]).map(drop)
}

/// Waits until the names in a folder are on disk.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    perform(Action::SyncFolder, folder, &[]).map(drop)
}

/// Has the file broker run a [task](Grant::task). `None` if it has none of this name.
pub fn run(task: &str, input: &[u8]) -> Option<io::Result<Response>> {
    ask(&Request::new(Action::Run, Path::new(task), input))
}

/// Whether the file broker has a [task](Grant::task) of this name.
pub fn has_task(task: &str) -> bool {
    let request = Request::new(Action::Run, Path::new(task), &[]);
    let mut grants = GRANTS.get().into_iter().flatten();
    grants.any(|one| one.0.covers(&request))
}

#[cfg(test)]
mod tests;
