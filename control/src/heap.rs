//! Returns freed memory to the kernel while the member rests.
//!
//! mimalloc does that only in the course of later allocations, so an idle member would keep the peak of its last burst.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use tokio::runtime::Builder;

const PERIOD: Duration = Duration::from_secs(10);

thread_local! {
    static COLLECTED: Cell<Instant> = Cell::new(Instant::now());
}

/// A builder of a runtime whose threads collect their heaps before they sleep, at most once in a [`PERIOD`].
pub(crate) fn runtime() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().on_thread_park(|| {
        if COLLECTED.get().elapsed() >= PERIOD {
            // Without force, only memory that has been free for some seconds goes, so a busy member keeps what it uses.
            mimalloc::collect(false);
            COLLECTED.set(Instant::now());
        }
    });
    builder
}
