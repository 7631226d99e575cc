//! What a member or an agent asks of its machine.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};

use crate::Version;

/// The order's name in a member's `store`, and in an agent's data directory.
pub const ORDER_FILE: &str = "upgrade-order.json";

/// While this file lies beside an order, systemd starts the runner.
const BELL_FILE: &str = "upgrade-order.new";

const BYTES_MAX: u64 = 4096;
const ID_BYTES_MAX: usize = 128;

/// One step for one machine. It names no command and no source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The runner obeys each id once, so another attempt needs another id. Up to 128 letters, digits and `-_.:/`.
    pub id: String,
    /// What to do.
    pub step: Step,
    /// The release to download or install. A reboot needs none.
    #[serde(default)]
    pub version: Option<Version>,
    /// How long the new programs may take to become healthy, before the machine goes back.
    pub healthy_within_seconds: u32,
    /// If it is set, the runner begins the order only during this boot. A forgotten order thus does no harm at the next start.
    #[serde(default)]
    pub boot_id: String,
}

/// What an order asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Fetch and verify the packages, and keep the installed ones. Nothing restarts.
    Download,
    /// Install what was downloaded, and go back if it does not become healthy.
    Install,
    /// Reboot the machine.
    Reboot,
}

impl Order {
    /// Puts the order into `folder`, which starts the runner. The same order is not written again.
    ///
    /// # Errors
    /// The order is not valid, or cannot be written.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        self.check()?;
        if Self::read(folder).is_ok_and(|old| old.as_ref() == Some(self)) {
            return Ok(());
        }
        let bytes = serde_json::to_vec(self)?;
        write_atomically(&folder.join(ORDER_FILE), &bytes, Survives::PowerLoss)?;
        File::create(folder.join(BELL_FILE)).map(drop)
    }

    /// Tells systemd that the runner is about to read the order in `folder`. A later order starts the runner again.
    pub fn acknowledge(folder: &Path) -> io::Result<()> {
        remove_file_if_any(&folder.join(BELL_FILE))
    }

    /// Removes the order in `folder`, if there is one. The runner finishes a step that it has begun.
    pub fn withdraw(folder: &Path) -> io::Result<()> {
        remove_file_if_any(&folder.join(ORDER_FILE))
    }

    /// Reads the order in `folder`, whose owner need not be trusted.
    ///
    /// # Errors
    /// The file is a link, no regular file, too long, or no valid order. The error quotes nothing of it.
    pub fn read(folder: &Path) -> io::Result<Option<Self>> {
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_NOCTTY;
        let mut options = File::options();
        let options = options.read(true).custom_flags(flags.bits());
        let file = match options.open(folder.join(ORDER_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > BYTES_MAX {
            return Err(invalid("an order must be a regular file of at most 4 KiB"));
        }
        let mut bytes = Vec::new();
        file.take(BYTES_MAX).read_to_end(&mut bytes)?;
        let order: Self = serde_json::from_slice(&bytes)
            .map_err(|_| invalid("the file is no order that this release knows"))?;
        order.check()?;
        Ok(Some(order))
    }

    fn check(&self) -> io::Result<()> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/".contains(&byte);
        if !(1..=ID_BYTES_MAX).contains(&self.id.len()) || !self.id.bytes().all(is_plain) {
            return Err(invalid("id: must be 1 to 128 letters, digits and -_.:/"));
        }
        if self.version.is_none() && self.step != Step::Reboot {
            return Err(invalid("version: is needed to download or install"));
        }
        Ok(())
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use nix::{sys::stat::Mode, unistd::mkfifo};

    use super::*;

    const TEXT: &str =
        r#"{"id":"a/1","step":"Install","version":"0.4.0","healthy_within_seconds":9,"later":1}"#;

    #[test]
    fn order_of_a_later_release_is_read_written_and_withdrawn() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        fs::write(folder.join(ORDER_FILE), TEXT).unwrap();
        let mut order = Order::read(folder).unwrap().unwrap();
        assert_eq!(order.version, "0.4.0".parse().ok());
        order.step = Step::Download;
        order.write(folder).unwrap();
        assert!(folder.join(BELL_FILE).exists());
        Order::acknowledge(folder).unwrap();
        order.write(folder).unwrap();
        assert!(!folder.join(BELL_FILE).exists());
        assert_eq!(Order::read(folder).unwrap(), Some(order));
        Order::withdraw(folder).unwrap();
        assert_eq!(Order::read(folder).unwrap(), None);
    }

    #[test]
    fn anything_but_a_small_valid_file_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, file) = (folder.path(), folder.path().join(ORDER_FILE));
        for text in [
            TEXT.replace("0.4.0", "secret"),
            TEXT.replace(r#""0.4.0""#, "null"),
            TEXT.replace("a/1", "secret\\n"),
            TEXT.replace("Install", "secret"),
            TEXT.to_owned() + &" ".repeat(4096),
        ] {
            fs::write(&file, &text).unwrap();
            let error = Order::read(folder).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
        Order::withdraw(folder).unwrap();
        fs::write(folder.join("other"), TEXT).unwrap();
        symlink("other", &file).unwrap();
        assert!(Order::read(folder).is_err());
        Order::withdraw(folder).unwrap();
        mkfifo(&file, Mode::S_IRWXU).unwrap();
        assert!(Order::read(folder).is_err());
    }
}
