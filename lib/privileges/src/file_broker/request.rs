//! The uses of a file that the file broker knows.

use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::{
        fd::OwnedFd,
        unix::{
            ffi::OsStrExt as _,
            fs::{DirBuilderExt as _, OpenOptionsExt as _},
        },
    },
    path::{Path, PathBuf},
};

use fairlead_files::{AtomicFile, Survives};
use nix::{
    fcntl::{OFlag, open},
    sys::stat::Mode,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Open,
    /// Gives a descriptor that only describes the file.
    Find,
    Append,
    CreateNew,
    /// The data is the new content.
    Replace,
    /// The data is the new name.
    Rename,
    Remove,
    List,
    MakeFolder,
    MakePrivateFolder,
    SyncFolder,
    /// The path is a task's name, and the data is its input.
    Run,
}

impl Action {
    pub(super) const ALL: [Self; 12] = [
        Self::Open,
        Self::Find,
        Self::Append,
        Self::CreateNew,
        Self::Replace,
        Self::Rename,
        Self::Remove,
        Self::List,
        Self::MakeFolder,
        Self::MakePrivateFolder,
        Self::SyncFolder,
        Self::Run,
    ];
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) action: Action,
    pub(super) path: PathBuf,
    pub(super) data: Vec<u8>,
}

/// What the file broker returns.
#[derive(Debug, Default)]
pub struct Response {
    /// A file or a socket.
    pub descriptor: Option<OwnedFd>,
    /// A task's output.
    pub bytes: Vec<u8>,
}

impl Response {
    /// Only this descriptor.
    pub fn with_descriptor(descriptor: impl Into<OwnedFd>) -> Self {
        Self {
            descriptor: Some(descriptor.into()),
            bytes: Vec::new(),
        }
    }

    /// Only these bytes.
    pub fn with_bytes(bytes: Vec<u8>) -> Self {
        let descriptor = None;
        Self { descriptor, bytes }
    }

    /// Its descriptor.
    ///
    /// # Errors
    /// There is none. The kernel drops it on its way if this process has too many open files.
    pub fn into_descriptor(self) -> io::Result<OwnedFd> {
        let lost = || io::Error::from_raw_os_error(libc::EMFILE);
        self.descriptor.ok_or_else(lost)
    }

    pub(super) fn into_file(self) -> io::Result<File> {
        self.into_descriptor().map(File::from)
    }
}

impl Request {
    pub(super) fn new(action: Action, path: &Path, data: &[u8]) -> Self {
        let (path, data) = (path.to_owned(), data.to_vec());
        Self { action, path, data }
    }

    /// The path after a [rename](Action::Rename).
    pub(super) fn renamed(&self) -> PathBuf {
        self.path.with_file_name(OsStr::from_bytes(&self.data))
    }

    /// Does it with the rights of this process.
    pub(super) fn execute(&self) -> io::Result<Response> {
        let (path, mut options) = (self.path.as_path(), File::options());
        let opened = |file: io::Result<File>| file.map(Response::with_descriptor);
        let done = |outcome: io::Result<()>| outcome.map(|()| Response::default());
        let make_folder = |mode| DirBuilder::new().recursive(true).mode(mode).create(path);
        match self.action {
            Action::Open => opened(File::open(path)),
            Action::Find => {
                let found = open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
                Ok(Response::with_descriptor(found))
            }
            Action::Append => opened(options.append(true).create(true).mode(0o600).open(path)),
            Action::CreateNew => {
                opened(options.write(true).create_new(true).mode(0o600).open(path))
            }
            Action::Replace => {
                let file = AtomicFile::new(path, Survives::PowerLoss).private();
                done(file.write_with(|file| file.write_all(&self.data)))
            }
            Action::Rename => done(fs::rename(path, self.renamed())),
            Action::Remove => done(fs::remove_file(path)),
            Action::List => list(path, &|_| true),
            Action::MakeFolder => done(make_folder(0o777)),
            Action::MakePrivateFolder => done(make_folder(0o700)),
            Action::SyncFolder => done(File::open(path).and_then(|folder| folder.sync_all())),
            Action::Run => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Each name ends with a zero byte.
pub(super) fn list(folder: &Path, is_wanted: &dyn Fn(&str) -> bool) -> io::Result<Response> {
    let mut bytes = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if is_wanted(&name) {
            bytes.extend(name.bytes().chain([0]));
        }
    }
    Ok(Response::with_bytes(bytes))
}
