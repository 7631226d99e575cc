//! The file system on a volume of the pool.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use crate::storage::{Record, blocking, filesystem, tool};

/// The layout of a large file system, because a small one may grow. A new thin volume reads as zeroes already.
const MKFS: [&str; 8] = [
    "-q",
    "-F",
    "-m0",
    "-b4096",
    "-i16384",
    "-I256",
    "-E",
    "nodiscard,lazy_itable_init=1,lazy_journal_init=1",
];
const BLOCK_BYTES: i64 = 4096;
/// Where the superblock has `s_blocks_count_lo` and `s_blocks_count_hi`.
const BLOCK_COUNT_OFFSETS: [u64; 2] = [0x404, 0x550];

pub(super) async fn format(device: &Path) -> Result<(), String> {
    let made = tool::run("mkfs.ext4", &MKFS, &[device.as_os_str()]).await;
    made.map(drop)
}

/// Grows the file system to the end of its device, mounted or not.
pub(super) async fn grow(device: &Path) -> Result<(), String> {
    let (is_short, is_mounted) = inspect(device, |path| {
        let mut file = File::open(path)?;
        let is_short = filesystem_bytes(&file)? < end(&mut file)?;
        let exclusive = File::options()
            .read(true)
            .custom_flags(libc::O_EXCL)
            .open(path);
        Ok((is_short, exclusive.is_err()))
    })
    .await?;
    match (is_short, is_mounted) {
        (false, _) => Ok(()),
        (true, true) => filesystem::grow_mounted(device).await,
        (true, false) => filesystem::grow_unmounted(device).await,
    }
}

pub(super) async fn device_bytes(device: &Path) -> Result<i64, String> {
    inspect(device, |path| end(&mut File::open(path)?)).await
}

/// Writes what a pod has left in the page cache. It freezes nothing, so a crash cannot leave the volume frozen.
pub(super) async fn flush(user: &Record) -> Result<(), String> {
    let is_block = user.is_block;
    inspect(&user.path, move |path| match File::open(path) {
        // The record is written before the mount.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        opened if is_block => opened?.sync_all(),
        opened => nix::unistd::syncfs(opened?).map_err(io::Error::from),
    })
    .await
}

async fn inspect<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let own = path.to_owned();
    let done = blocking(move || work(&own)).await;
    done.map_err(|why| format!("cannot use {}: {why}", path.display()))
}

fn end(file: &mut File) -> io::Result<i64> {
    i64::try_from(file.seek(SeekFrom::End(0))?).map_err(io::Error::other)
}

fn filesystem_bytes(file: &File) -> io::Result<i64> {
    let mut count = [0; 8];
    for (half, offset) in count.chunks_mut(4).zip(BLOCK_COUNT_OFFSETS) {
        file.read_exact_at(half, offset)?;
    }
    Ok(i64::from_le_bytes(count).saturating_mul(BLOCK_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_system_grows_to_the_end_of_its_device() {
        let device = tempfile::NamedTempFile::new().unwrap();
        for (bytes, is_new) in [(16_i64 << 20, true), (24 << 20, false)] {
            device.as_file().set_len(bytes.unsigned_abs()).unwrap();
            if is_new {
                format(device.path()).await.unwrap();
            }
            grow(device.path()).await.unwrap();
            assert_eq!(filesystem_bytes(device.as_file()).unwrap(), bytes);
        }
    }
}
