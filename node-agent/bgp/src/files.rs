//! The speaker's folder. Only root may enter it, because the settings hold passwords.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use fairlead_files::{Survives, write_atomically};
use fairlead_proto_bgp::Settings;
use prost::Message;

#[derive(Clone, Debug)]
pub(crate) struct Files(pub(crate) PathBuf);

impl Files {
    /// Where the agent finds the process.
    pub(crate) fn socket(&self) -> PathBuf {
        self.0.join("speaker.sock")
    }

    /// Where a successor asks for the sessions.
    pub(crate) fn handover(&self) -> PathBuf {
        self.0.join("handover.sock")
    }

    /// The agent's last settings, if they had peers.
    pub(crate) fn settings(&self) -> PathBuf {
        self.0.join("settings.v1")
    }

    /// The process's [`Saved`](crate::protocol::Saved), after its length.
    pub(crate) fn memory(&self) -> PathBuf {
        self.0.join("memory.v1")
    }

    /// The ids of the kernel's tables that may hold our routes, one in each line.
    pub(crate) fn tables(&self) -> PathBuf {
        self.0.join("tables.v1")
    }

    pub(crate) fn read_settings(&self) -> Option<Settings> {
        Settings::decode(fs::read(self.settings()).ok()?.as_slice()).ok()
    }

    pub(crate) fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        fairlead_config::create_private(std::slice::from_ref(&self.0)).map_err(io::Error::other)?;
        write_atomically(path, bytes, Survives::ProcessCrash)
    }
}
