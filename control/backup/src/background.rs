use std::{io, thread};

use tokio::sync::oneshot;

/// Runs `work` at a low priority, so that it delays no request. Its thread does not keep the process from ending.
///
/// # Errors
/// `work` fails or panics, or no thread can be started.
pub async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, done) = oneshot::channel();
    let thread = thread::Builder::new().name("backup".to_owned());
    thread.spawn(move || {
        // On Linux this affects only the calling thread. If it fails, the work runs at normal priority.
        let _ = rustix::process::nice(10);
        let _nobody_waits = sender.send(work());
    })?;
    done.await
        .map_err(|_| io::Error::other("the backup's thread panicked"))?
}
