//! Images made from Debian's programs, because the nodes reach no registry.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;
use testbed::cluster::{Cluster, Host};

use crate::netctl;

/// The files of an image.
pub struct Image {
    folder: TempDir,
}

impl Image {
    /// An image without files.
    ///
    /// # Errors
    /// There is no temporary folder.
    pub fn empty() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        Ok(Self { folder })
    }

    /// Adds a file or a folder at the absolute path `to`. Links within a folder are left out.
    /// A module `NAME.so` comes with its libraries.
    ///
    /// # Errors
    /// It cannot be copied.
    pub fn add(&self, from: &Path, to: &Path) -> Result<()> {
        if from.is_dir() {
            for entry in fs::read_dir(from)? {
                let entry = entry?;
                if !entry.file_type()?.is_symlink() {
                    self.add(&entry.path(), &to.join(entry.file_name()))?;
                }
            }
            return Ok(());
        }
        self.copy(from, to)?;
        if from.extension().is_some_and(|it| it == "so") {
            self.add_libraries(from, to)?;
        }
        Ok(())
    }

    /// Adds a program as `/usr/bin/NAME`, with its libraries.
    ///
    /// # Errors
    /// It cannot be copied.
    pub fn add_program(&self, program: &Path, name: &str) -> Result<()> {
        let to = Path::new("/usr/bin").join(name);
        self.copy(program, &to)?;
        self.add_libraries(program, &to)
    }

    /// Packs the image, and imports it on `nodes`.
    ///
    /// # Errors
    /// netctl fails.
    pub fn import(
        &self,
        cluster: &Cluster,
        name: &str,
        entrypoint: &str,
        nodes: impl IntoIterator<Item = Host>,
    ) -> Result<()> {
        let (root, archive) = (self.root(), self.folder.path().join("image.tar"));
        let (root, archive) = (root.display(), archive.display());
        let pack =
            format!("image pack {root} -t {name} --entrypoint {entrypoint} --archive {archive}");
        netctl(cluster, &pack)?;
        for node in nodes {
            let socket = cluster.layout().data(node).join("agent.sock");
            let import = format!("--socket {} image import {archive}", socket.display());
            netctl(cluster, &import)?;
        }
        Ok(())
    }

    fn copy(&self, from: &Path, to: &Path) -> Result<()> {
        let to = self.root().join(to.strip_prefix("/")?);
        fs::create_dir_all(to.parent().context("a file is in a folder")?)?;
        let copied = fs::copy(from, to).map(drop);
        copied.with_context(|| format!("copy {}; `cargo xtask setup` installs it", from.display()))
    }

    /// A library that the file finds by a path from its own folder moves with it.
    fn add_libraries(&self, from: &Path, to: &Path) -> Result<()> {
        let from = from.canonicalize()?;
        let folder = from.parent().context("a file is in a folder")?;
        let needed = String::from_utf8(Command::new("ldd").arg(&from).output()?.stdout)?;
        let words = needed.split_whitespace().map(Path::new);
        for library in words.filter(|word| word.is_absolute()) {
            match library.strip_prefix(folder) {
                Ok(relative) => self.copy(library, &to.with_file_name(relative))?,
                Err(_) => self.copy(library, library)?,
            }
        }
        Ok(())
    }

    fn root(&self) -> PathBuf {
        self.folder.path().join("root")
    }
}
