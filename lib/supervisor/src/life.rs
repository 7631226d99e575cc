//! Marks by which a daemon can be found after a successor has taken its socket.
//!
//! The mark of a daemon at `proxy.sock` is a socket `proxy.<process id>.life`, at which it listens without accepting.

use std::{
    fs, io,
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
};

/// Lets [`kill`](crate::kill) find this process for as long as it holds the result. `socket` is that of its
/// [`Listener`](crate::Listener). Also removes the marks of processes that have ended.
///
/// # Errors
/// The mark or its folder cannot be made.
pub fn mark_life(socket: &Path) -> io::Result<UnixListener> {
    if let Some(folder) = socket.parent() {
        fs::create_dir_all(folder)?;
    }
    for (mark, pid) in marks(socket) {
        if !Path::new(&format!("/proc/{pid}")).exists() {
            let _may_be_absent = fs::remove_file(mark);
        }
    }
    fairlead_config::bind_private(&mark_of(socket, std::process::id()))
}

/// The marks that belong to `socket`, with their process ids.
pub(crate) fn marks(socket: &Path) -> Vec<(PathBuf, u32)> {
    let entries = socket.parent().and_then(|folder| fs::read_dir(folder).ok());
    let paths = entries.into_iter().flatten().flatten().map(|e| e.path());
    let marks = paths.filter_map(|path| {
        let pid: u32 = path.to_str()?.rsplit('.').nth(1)?.parse().ok()?;
        (path == mark_of(socket, pid)).then_some((path, pid))
    });
    marks.collect()
}

fn mark_of(socket: &Path, pid: u32) -> PathBuf {
    socket.with_extension(format!("{pid}.life"))
}
