//! The copy of the administrator's kubeconfig in a user's `~/.kube`.
//!
//! Its first line names the cluster and a checksum of the rest. A file is ours only while both fit, so a file that the
//! user has made, edited or brought from another cluster is never replaced or removed.

use std::{
    env,
    fs::{self, DirBuilder},
    io::Write,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use nix::unistd::{Gid, Uid, User, getegid, geteuid, setegid, seteuid};
use tempfile::NamedTempFile;

/// A user's `~/.kube`.
pub(crate) struct Home {
    directory: PathBuf,
    uid: Uid,
    gid: Gid,
}

impl Home {
    /// Of the user who ran sudo, and then of root: after `sudo -i`, kubectl looks in the latter.
    pub(crate) fn of_callers() -> Vec<Self> {
        let caller = env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok());
        let caller = caller.map(Uid::from_raw).filter(|uid| *uid != geteuid());
        let uids = caller.into_iter().chain([geteuid()]);
        let users = uids.filter_map(|uid| User::from_uid(uid).ok().flatten());
        Vec::from_iter(users.map(|user| Self {
            directory: user.dir.join(".kube"),
            uid: user.uid,
            gid: user.gid,
        }))
    }

    /// Whether kubectl reads `file` without being told.
    pub(crate) fn is_default(&self, file: &Path) -> bool {
        file == self.directory.join("config") && env::var_os("KUBECONFIG").is_none()
    }

    /// Replaces our file of this cluster, or else takes the first free name. Returns the path.
    pub(crate) fn write(&self, cluster: &str, text: &str) -> Result<PathBuf> {
        let write = || {
            let mut builder = DirBuilder::new();
            builder
                .recursive(true)
                .mode(0o700)
                .create(&self.directory)?;
            let mut new = NamedTempFile::new_in(&self.directory)?;
            write!(new, "{}\n{text}", mark(cluster, text))?;
            new.as_file().sync_all()?;
            if let Some(own) = self.files(cluster).into_iter().next() {
                new.persist(&own)?;
                return Ok(own);
            }
            let names = (1..).map(|number| match number {
                1 => "config".to_owned(),
                2 => "fairlead.yaml".to_owned(),
                _ => format!("fairlead-{}.yaml", number - 1),
            });
            let mut files = names.map(|name| self.directory.join(name));
            let free = files.find(|file| file.symlink_metadata().is_err());
            let free = free.expect("the names have no end");
            new.persist_noclobber(&free)?;
            Ok(free)
        };
        let written = self.as_owner(write);
        written.with_context(|| format!("cannot write into {}", self.directory.display()))
    }

    /// Our files of this cluster. A copy that the user has made under another name is the user's.
    pub(crate) fn files(&self, cluster: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let is_ours = |entry: &fs::DirEntry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            let number =
                (name.strip_prefix("fairlead-")).and_then(|rest| rest.strip_suffix(".yaml"));
            let has_our_name = matches!(name.as_str(), "config" | "fairlead.yaml")
                || number.is_some_and(|number| number.parse::<u32>().is_ok());
            has_our_name
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && fs::read_to_string(entry.path()).is_ok_and(|all| {
                    let parts = all.split_once('\n');
                    parts.is_some_and(|(first, rest)| is_mark(first, cluster, rest))
                })
        };
        entries.filter(is_ours).map(|entry| entry.path()).collect()
    }

    pub(crate) fn remove(&self, cluster: &str) -> Result<()> {
        let remove = || Ok(self.files(cluster).iter().try_for_each(fs::remove_file)?);
        let removed = self.as_owner(remove);
        removed.with_context(|| {
            format!(
                "cannot remove the kubeconfig in {}",
                self.directory.display()
            )
        })
    }

    /// The user owns what `work` creates, and no link in the home leads root astray.
    fn as_owner<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let (uid, gid) = (geteuid(), getegid());
        let became = setegid(self.gid).and_then(|()| seteuid(self.uid));
        let done = became.map_err(anyhow::Error::new).and_then(|()| work());
        seteuid(uid).and_then(|()| setegid(gid))?;
        done
    }
}

fn mark(cluster: &str, text: &str) -> String {
    let checksum = crc32fast::hash(text.as_bytes());
    format!(
        "# `fairlead` renews and removes this file until you edit it. Cluster {cluster}, checksum {checksum:08x}."
    )
}

/// Whether `line` is the mark of `text`, in this cluster or in the one that it was restored from.
fn is_mark(line: &str, cluster: &str, text: &str) -> bool {
    let marked = line.split_once(" Cluster ");
    let marked = marked.and_then(|(_, rest)| rest.split_once(','));
    marked.is_some_and(|(id, _)| origin(id) == origin(cluster) && line == mark(id, text))
}

/// A restore replaces only the part of a cluster's id after the `+`.
fn origin(cluster: &str) -> &str {
    cluster.split_once('+').map_or(cluster, |(first, _)| first)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn home_in(folder: &Path) -> Home {
        Home {
            directory: folder.join(".kube"),
            uid: geteuid(),
            gid: getegid(),
        }
    }

    #[test]
    fn file_stays_ours_after_a_restore() {
        let folder = tempfile::tempdir().unwrap();
        let home = home_in(folder.path());
        let file = home.write("x", "one").unwrap();
        assert_eq!(home.write("x+1", "two").unwrap(), file);
        home.remove("x+2").unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn only_our_unchanged_file_is_replaced_or_removed() {
        let folder = tempfile::tempdir().unwrap();
        let home = home_in(folder.path());
        let path = |name: &str| home.directory.join(name);
        let read = |name: &str| fs::read_to_string(path(name)).unwrap();
        assert_eq!(home.write("x", "one").unwrap(), path("config"));
        assert_eq!(home.write("x", "two").unwrap(), path("config"));
        assert!(read("config").ends_with("\ntwo"));
        let mode = fs::metadata(path("config")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(home.write("y", "other").unwrap(), path("fairlead.yaml"));

        fs::copy(path("config"), path("saved")).unwrap();
        symlink("saved", path("fairlead-2.yaml")).unwrap();
        let edited = read("config") + "\n# mine";
        fs::write(path("config"), &edited).unwrap();
        assert_eq!(home.write("x", "three").unwrap(), path("fairlead-3.yaml"));
        home.remove("x").unwrap();
        assert!(!path("fairlead-3.yaml").exists());
        assert_eq!(fs::read_dir(&home.directory).unwrap().count(), 4);
        assert_eq!(read("config"), edited);
        assert!(read("fairlead-2.yaml").ends_with("\ntwo"));
        assert!(read("fairlead.yaml").ends_with("\nother"));
    }
}
