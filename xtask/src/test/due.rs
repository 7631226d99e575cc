//! Which parts of the long suite are due: those whose subject has changed since they last passed in this work tree.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use sha2::{Digest, Sha256};

use super::part::Part;

/// The state of a part's subject, and the file that has the state in which the part last passed.
pub(super) struct Subject {
    digest: String,
    record: PathBuf,
}

impl Subject {
    /// Reads the subject's files in the work tree at `root`, whether they are committed or not.
    ///
    /// # Errors
    /// `root` is no work tree of git, or a file cannot be read.
    pub(super) fn read(part: Part, root: &Path, target: &Path) -> Result<Self> {
        let mut digest = Sha256::new();
        for file in files(root, part.subject())? {
            match fs::read(root.join(&file)) {
                Ok(bytes) => {
                    digest.update(format!("{file}\0{}\0", bytes.len()));
                    digest.update(bytes);
                }
                // Git lists a deleted file until the deletion is staged.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error).with_context(|| format!("read {file}")),
            }
        }
        let digest = digest.finalize();
        Ok(Self {
            digest: digest.iter().map(|byte| format!("{byte:02x}")).collect(),
            record: target.join("long-suite").join(part.name()),
        })
    }

    pub(super) fn is_due(&self) -> bool {
        !fs::read_to_string(&self.record).is_ok_and(|passed| passed == self.digest)
    }

    /// Records the outcome of a run. A part that has failed is due, whatever it did before.
    ///
    /// # Errors
    /// The record cannot be written.
    pub(super) fn record(&self, has_passed: bool) -> Result<()> {
        let folder = self.record.parent().expect("a record is in a folder");
        let text = if has_passed { &self.digest } else { "" };
        fs::create_dir_all(folder)
            .and_then(|()| fs::write(&self.record, text))
            .with_context(|| format!("write {}", self.record.display()))
    }
}

/// The files that match `paths` and that git does not ignore, sorted.
fn files(root: &Path, paths: &str) -> Result<Vec<String>> {
    let listed = Command::new("git")
        .current_dir(root)
        .args("ls-files -z --cached --others --exclude-standard --".split(' '))
        .args(paths.split_whitespace())
        .output()
        .context("run git")?;
    let error = String::from_utf8_lossy(&listed.stderr);
    ensure!(listed.status.success(), "git ls-files: {error}");
    let names = String::from_utf8_lossy(&listed.stdout);
    let mut files = Vec::from_iter(names.split_terminator('\0').map(str::to_owned));
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;
    use testbed::Workspace;

    use super::*;

    /// After a move, a part would never again be due for the moved code.
    #[test]
    fn every_path_of_a_subject_names_files() {
        let workspace = Workspace::locate().unwrap();
        for part in Part::value_variants() {
            for path in part.subject().split_whitespace() {
                let files = files(workspace.root(), path).unwrap();
                assert!(!files.is_empty(), "{part:?}: no file matches {path}");
            }
        }
    }

    #[test]
    fn part_is_due_until_it_passes_and_after_its_subject_changes() {
        let [root, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (root, target) = (root.path(), target.path());
        let git = |arguments: &[&str]| {
            let done = Command::new("git")
                .current_dir(root)
                .args(arguments)
                .output();
            assert!(done.unwrap().status.success());
        };
        git(&["init"]);
        fs::create_dir(root.join("bench")).unwrap();
        let write = |file, text| fs::write(root.join(file), text).unwrap();
        let subject = || Subject::read(Part::Benchmarks, root, target).unwrap();

        write("bench/a.rs", "1");
        assert!(subject().is_due(), "it has never run");
        subject().record(true).unwrap();
        write("other.rs", "1");
        write("bench/results.md", "1");
        git(&["add", "."]);
        assert!(!subject().is_due(), "its files are as they were");

        let before_the_run = subject();
        write("bench/a.rs", "2");
        before_the_run.record(true).unwrap();
        assert!(subject().is_due(), "a file has changed during the run");
        subject().record(true).unwrap();
        subject().record(false).unwrap();
        assert!(subject().is_due(), "its last run has failed");

        subject().record(true).unwrap();
        fs::remove_file(root.join("bench/a.rs")).unwrap();
        assert!(subject().is_due(), "a file is gone");
    }
}
