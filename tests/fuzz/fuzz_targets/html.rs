#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(decoder_checks::html(input)));
