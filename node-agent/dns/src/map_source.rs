//! How the process gets the dataplane's map for names in egress rules, whose pin only root may open.
//!
//! The process opens the pin itself at its start. Later the agent sends it descriptors, as datagrams to a socket beside
//! the one for requests.

use std::{
    fs, io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{fs::PermissionsExt, net::UnixDatagram},
    },
    path::PathBuf,
};

use aya::maps::MapData;
use fairlead_supervisor::descriptors;

use crate::Config;

/// The process's end.
pub(crate) struct MapSource {
    inbox: Option<UnixDatagram>,
    newest: Option<OwnedFd>,
}

impl MapSource {
    /// Must be called before the process gives up root.
    pub(crate) fn open(config: &Config) -> Self {
        let inbox = bind(config).inspect_err(|error| {
            tracing::error!(%error, "cannot listen for the map of names in egress rules");
        });
        Self {
            inbox: inbox.ok(),
            newest: pinned(config).ok(),
        }
    }

    /// Takes what the agent has sent.
    pub(crate) fn refresh(&mut self) {
        while let Some(Ok(mut sent)) = self.inbox.as_ref().map(descriptors::receive) {
            self.newest = sent.pop().or(self.newest.take());
        }
    }

    /// A descriptor of the newest map.
    pub(crate) fn newest(&mut self) -> io::Result<OwnedFd> {
        self.refresh();
        let missing = || io::Error::other("the dataplane has no map for names yet");
        self.newest.as_ref().ok_or_else(missing)?.try_clone()
    }
}

/// The agent's end: sends the process the map that is pinned now.
///
/// # Errors
/// No map is pinned, or the process is away.
pub(crate) fn send(config: &Config) -> io::Result<()> {
    let map = pinned(config)?;
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.connect(inbox(config))?;
    descriptors::send(&socket, Some(map.as_fd()))
}

fn pinned(config: &Config) -> io::Result<OwnedFd> {
    let map = MapData::from_pin(&config.names_map).map_err(io::Error::other)?;
    map.fd().as_fd().try_clone_to_owned()
}

fn bind(config: &Config) -> io::Result<UnixDatagram> {
    let path = inbox(config);
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let _may_be_absent = fs::remove_file(&path);
    let socket = UnixDatagram::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn inbox(config: &Config) -> PathBuf {
    config.socket.with_extension("map")
}
