//! The folder in which all clones of a user keep tools and compiled third-party crates. It may be removed at any time.

pub(crate) mod crates;

use std::env::var_os;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use testbed::Workspace;

/// One part of the cache. While this value lives, other processes wait for that part.
pub(crate) struct Cache {
    folder: PathBuf,
    _lock: File,
}

impl Cache {
    /// Opens the folder `part` of `$FAIRLEAD_CACHE`, which defaults to `fairlead` in the user's cache.
    ///
    /// # Errors
    /// The folder cannot be made.
    pub(crate) fn open(part: &str) -> Result<Self> {
        let variable = |name| Some(PathBuf::from(var_os(name).filter(|it| !it.is_empty())?));
        let root = variable("FAIRLEAD_CACHE")
            .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("fairlead")))
            .or_else(|| Some(variable("HOME")?.join(".cache/fairlead")))
            .context("set HOME or FAIRLEAD_CACHE, which say where tools are kept")?;
        Self::open_in(&root, part).with_context(|| {
            let root = root.display();
            format!("use the cache {root}; set FAIRLEAD_CACHE to a folder that you can write")
        })
    }

    fn open_in(root: &Path, part: &str) -> Result<Self> {
        let folder = std::path::absolute(root)?.join(part);
        fs::create_dir_all(&folder)?;
        let lock = File::create(root.join(format!("{part}.lock")))?;
        lock.lock()?;
        Ok(Self {
            folder,
            _lock: lock,
        })
    }

    /// Opens the tools, and makes `target/tools` a link to them.
    ///
    /// # Errors
    /// A folder cannot be written.
    pub(crate) fn tools(workspace: &Workspace) -> Result<Self> {
        let cache = Self::open("tools")?;
        let link = workspace.target().join("tools");
        cache
            .link(&link)
            .with_context(|| format!("link {} to the cache", link.display()))?;
        Ok(cache)
    }

    /// Replaces whatever is at `link`.
    fn link(&self, link: &Path) -> Result<()> {
        fs::create_dir_all(self.folder.join("bin"))?;
        if fs::read_link(link).is_ok_and(|to| to == self.folder) {
            return Ok(());
        }
        if link.symlink_metadata().is_ok() {
            // This removes a link, and not the folder behind it.
            fs::remove_dir_all(link)?;
        }
        fs::create_dir_all(link.parent().expect("the link is in the target folder"))?;
        Ok(symlink(&self.folder, link)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_replaces_a_folder_and_spares_another_cache() {
        let temporary = tempfile::tempdir().unwrap();
        let at = |path| temporary.path().join(path);
        fs::create_dir_all(at("target/tools/bin")).unwrap();
        fs::write(at("target/tools/bin/old"), "").unwrap();
        for root in ["one", "two"] {
            let cache = Cache::open_in(&at(root), "tools").unwrap();
            cache.link(&at("target/tools")).unwrap();
            assert_eq!(fs::read_dir(at("target/tools/bin")).unwrap().count(), 0);
            fs::write(at("target/tools/bin/kubectl"), root).unwrap();
        }
        assert_eq!(fs::read(at("one/tools/bin/kubectl")).unwrap(), b"one");
        assert_eq!(fs::read(at("two/tools/bin/kubectl")).unwrap(), b"two");
    }
}
