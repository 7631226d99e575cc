//! Counts what a pull unpacks, against the node's limits.

use std::io::{self, Read};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

use crate::Settings;

/// Enough for zstd's window of 128 MiB, whose buffer takes three times that while it grows.
const MEMORY_BYTES: u64 = 512 << 20;
/// A layer's paths are remembered by their hashes.
const MEMORY_BYTES_PER_FILE: u64 = 128;

/// The counts of one pull. Each step gets them, and prints them again with its own layer.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) bytes: Bytes,
    pub(crate) files: Files,
}

/// The bytes of the layers' tars.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bytes {
    count: u64,
    most: u64,
}

/// Files of any kind, including the directories that a path only implies.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Files {
    count: u64,
    most: u64,
}

/// A reader that fails at the limit.
pub(super) struct Counted<'a, R>(pub(super) R, pub(super) &'a mut Bytes);

impl Tally {
    /// For imports, which only the node's administrator starts.
    pub(crate) const UNLIMITED: Self = Self::with(u64::MAX, u64::MAX);

    pub(crate) fn new(settings: &Settings) -> Self {
        let bytes = u64::from(settings.unpacked_gib_max.get()) << 30;
        Self::with(bytes, settings.unpacked_files_max.get().into())
    }

    /// Limits the memory of this process. ruzstd bounds neither the first frame's window nor the output of a block.
    pub(super) fn limit_memory(&self) -> io::Result<()> {
        let of_files = self.files.most.saturating_mul(MEMORY_BYTES_PER_FILE);
        limit_data(MEMORY_BYTES.saturating_add(of_files))
    }

    pub(super) const fn with(bytes: u64, files: u64) -> Self {
        Self {
            bytes: Bytes {
                count: 0,
                most: bytes,
            },
            files: Files {
                count: 0,
                most: files,
            },
        }
    }
}

impl Bytes {
    pub(crate) fn add(&mut self, bytes: u64) -> io::Result<()> {
        self.count = self.count.saturating_add(bytes);
        if self.count <= self.most {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the image has more than {} GiB: make it smaller, or raise images.unpacked_gib_max in agent.toml",
            self.most >> 30
        )))
    }
}

impl Files {
    pub(super) fn add(&mut self) -> io::Result<()> {
        self.count += 1;
        if self.count <= self.most {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the image has more than {} files: make it smaller, or raise images.unpacked_files_max in agent.toml",
            self.most
        )))
    }
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.add(count as u64)?;
        Ok(count)
    }
}

fn limit_data(bytes: u64) -> io::Result<()> {
    let (soft, _) = getrlimit(Resource::RLIMIT_DATA)?;
    let bytes = bytes.min(soft);
    Ok(setrlimit(Resource::RLIMIT_DATA, bytes, bytes)?)
}

#[cfg(test)]
mod tests {
    use std::{env, process::Command};

    use super::*;
    use crate::unpack::compression::decompress;

    #[test]
    fn zstd_window_ends_at_the_limit_on_memory() {
        const NAME: &str = "unpack::tally::tests::zstd_window_ends_at_the_limit_on_memory";
        const IS_ALONE: &str = "FAIRLEAD_TEST_IS_ALONE";
        // The limit would also hold for the other tests of this process.
        if env::var_os(IS_ALONE).is_none() {
            let mut alone = Command::new(env::current_exe().unwrap());
            alone.args(["--exact", NAME]).env(IS_ALONE, "1");
            let output = alone.env("RUST_BACKTRACE", "0").output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(said.contains(" 1 passed"), "{output:?}");
            return;
        }
        limit_data(48 << 20).unwrap();
        // A window of 1 GiB, as by `zstd --long=30`, and 64 MiB of zeros.
        let mut frame = b"\x28\xb5\x2f\xfd\x00\xa0".to_vec();
        frame.extend(b"\x02\x00\x10\x00".repeat(512));
        let error = decompress(&frame[..])
            .unwrap()
            .read_exact(&mut [0])
            .unwrap_err();
        assert!(error.to_string().contains("128 MiB"), "{error}");
    }

    #[test]
    fn endless_layer_ends_at_the_limit_of_the_whole_image() {
        let mut tally = Tally::with(1 << 30, 1);
        tally.bytes.add((1 << 30) - 10).unwrap();
        // The next step gets it as text.
        let mut tally: Tally =
            serde_json::from_str(&serde_json::to_string(&tally).unwrap()).unwrap();
        let mut layer = Counted(io::repeat(0), &mut tally.bytes);
        layer.read_exact(&mut [0; 10]).unwrap();
        let error = io::copy(&mut layer, &mut io::sink()).unwrap_err();
        assert!(error.to_string().contains("more than 1 GiB"), "{error}");
    }
}
