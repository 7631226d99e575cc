//! Errors in a container's output. Whoever may list pods reads findings, so nothing here quotes the output.

use serde::{Deserialize, Serialize};

/// The folders of an image into which programs often write.
pub const USUAL_FOLDERS: [&str; 11] = [
    "/tmp",
    "/var/tmp",
    "/run",
    "/var/run",
    "/var/cache",
    "/var/log",
    "/var/lib",
    "/home",
    "/root",
    "/data",
    "/dev/shm",
];

/// The error with which a container's last run has failed, or that it keeps logging.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoggedError {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// Its kind.
    pub error: OutputError,
    /// The container's `mountPath`, or else one of [`USUAL_FOLDERS`], that holds a path of the error's line. It may be empty.
    pub folder: String,
}

/// What a line of output complains of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutputError {
    /// `EROFS`.
    ReadOnly,
    /// `EACCES`, for a port.
    PortDenied,
    /// `EACCES`, for anything else.
    Denied,
    /// `EPERM`.
    NotPermitted,
    /// `ENOENT`.
    NoFile,
    /// `EISDIR`.
    IsDirectory,
    /// `ENOSPC`.
    NoSpace,
    /// `EMFILE`.
    TooManyFiles,
    /// `EADDRINUSE`.
    AddressInUse,
    /// `ENOEXEC`.
    BadFormat,
    /// A database wants an empty folder, and finds `lost+found`.
    NotEmpty,
    /// Another process has locked its data.
    Locked,
    /// The program's own heap is full.
    HeapFull,
    /// A name does not resolve.
    Unresolved,
    /// A connection to the pod's own loopback address is refused.
    RefusedLocally,
    /// Another connection is refused, or gets no response.
    Unreachable,
    /// A server's certificate is not accepted.
    Untrusted,
    /// A server refuses its credentials.
    LoginFailed,
    /// It lacks the token of its ServiceAccount.
    NoToken,
    /// It cannot use a value that begins with `tcp://`.
    LinkVariable,
    /// It lacks a variable.
    NoVariable,
    /// It does not know an argument.
    BadArgument,
    /// It cannot parse a file.
    BadSyntax,
    /// `EBUSY` or `EXDEV`, as when it renames a mount.
    Busy,
    /// `EEXIST`, or the pid file of an earlier run.
    Leftover,
    /// It refuses a file that others may read, or that another user owns.
    TooOpen,
    /// Its user has no entry in `/etc/passwd`.
    NoUser,
    /// It wants to be root.
    NoRoot,
    /// It cannot start a process or a thread.
    NoProcess,
    /// A library, a module or a class is missing.
    NoLibrary,
    /// It does not know a time zone.
    NoZone,
    /// `EADDRNOTAVAIL`.
    NoAddress,
    /// The node's `vm.max_map_count` is too low.
    FewMaps,
    /// Another version of the program has written its data.
    OtherVersion,
    /// A database or a table is missing.
    NoSchema,
    /// A server has its most connections.
    ServerFull,
    /// A certificate has expired.
    Expired,
    /// Any other error, or one of a later version.
    #[default]
    #[serde(other)]
    Other,
}
