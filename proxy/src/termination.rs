//! SIGTERM, as at a machine's shutdown, ends the process without a drain. The access log is completed first.

use std::{io, process, sync::Arc, thread, time::Duration};

use nix::sys::signal::{SigSet, Signal};

use crate::{access_log::AccessLog, workers::TICK};

/// A busy worker's tick may be late.
const SLACK: Duration = Duration::from_millis(200);

/// Must be called while the process has one thread, so that all later ones inherit the blocked signal.
pub(crate) fn complete_at_sigterm(log: Arc<AccessLog>) -> io::Result<()> {
    let signals = SigSet::from(Signal::SIGTERM);
    signals.thread_block()?;
    let complete = move || {
        if signals.wait().is_ok() {
            log.hurry();
            // Each worker hands its older lines over at its next tick.
            thread::sleep(TICK + SLACK);
            log.flush();
            process::exit(0);
        }
    };
    let thread = thread::Builder::new().name("termination".into());
    thread.spawn(complete).map(drop)
}
