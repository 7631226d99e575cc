#![no_main]

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(RUNTIME.block_on(decoder_checks::frames(input))));
