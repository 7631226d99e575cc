//! A daemon that replies to every request with its process id. Its argument is its socket.

use std::{io, path::PathBuf};

use fairlead_supervisor::{Listener, detach, mark_life};

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let socket = std::env::args_os().nth(1).map(PathBuf::from);
    let socket = socket.ok_or(io::ErrorKind::InvalidInput)?;
    detach();
    let _mark = mark_life(&socket)?;
    let listener = Listener::bind(&socket)?;
    listener.serve(|_| async { std::process::id() }).await;
    Ok(())
}
