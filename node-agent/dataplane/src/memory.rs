//! Keeps the agent's resident memory near what it uses.
//!
//! Parsing the eBPF object and the kernel's BTF takes about 60 MB for a moment, and reading the maps whole takes
//! about 20 MB. glibc would keep all of that, because a few live blocks lie between the freed ones.

use std::time::Duration;

use crate::kernel::sys::memory;

const PERIOD: Duration = Duration::from_secs(10);

/// Makes the process' threads share two heaps. Call it before the first thread starts.
///
/// glibc would make up to eight for each CPU, and a burst of pods leaves half-used pages in all of them.
pub fn share_heaps() {
    memory::limit_heaps(2);
}

/// Returns the process' unused memory to the kernel, now and periodically. Never returns.
pub async fn return_unused_memory() {
    memory::fix_heap_thresholds();
    loop {
        memory::trim_heaps();
        memory::unmap_object();
        tokio::time::sleep(PERIOD).await;
    }
}
