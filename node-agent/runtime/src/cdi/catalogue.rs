//! All CDI files of a node, and which of them defines a device.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::edits::Edits;
use super::file::File;

/// The file of a machine with eight cards has about a hundredth of this.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The most unusable files that one error quotes.
const QUOTED_MAX: usize = 3;

pub(super) struct Catalogue {
    dirs: Vec<PathBuf>,
    /// Each with the index of its directory, in that order.
    files: Vec<(usize, PathBuf, File)>,
    /// Why the other files are of no use.
    faults: Vec<String>,
}

impl Catalogue {
    /// A later directory overrides an earlier one.
    pub(super) fn read(dirs: &[PathBuf]) -> Self {
        let (mut files, mut faults) = (Vec::new(), Vec::new());
        for (rank, dir) in dirs.iter().enumerate() {
            let paths = match fs::read_dir(dir) {
                Ok(entries) => BTreeSet::from_iter(entries.flatten().map(|entry| entry.path())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    faults.push(format!("{}: {error}", dir.display()));
                    continue;
                }
            };
            for path in paths {
                let read = match path.extension().and_then(|it| it.to_str()) {
                    Some("json" | "yaml") => read_file(&path),
                    // No other runtime reads it either.
                    Some("yml") => Err("its name must end with .yaml".to_owned()),
                    Some(_) | None => continue,
                };
                match read {
                    Ok(file) => files.push((rank, path, file)),
                    Err(why) => faults.push(format!("{}: {why}", path.display())),
                }
            }
        }
        Self {
            dirs: dirs.to_vec(),
            files,
            faults,
        }
    }

    /// The edits for some devices, in order, each with its file's path. Those of a whole file come once, before its first device's.
    pub(super) fn edits(&self, names: &[String]) -> Result<Vec<(&Path, &Edits)>, String> {
        let (mut all, mut seen_names, mut seen_files) =
            (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for name in names.iter().filter(|name| seen_names.insert(*name)) {
            let (path, file, edits) = self.find(name)?;
            if seen_files.insert(path) {
                all.push((path, &file.container_edits));
            }
            all.push((path, edits));
        }
        Ok(all)
    }

    fn find(&self, name: &str) -> Result<(&Path, &File, &Edits), String> {
        let (kind, own) = name.split_once('=').unwrap_or_default();
        let of_kind = self
            .files
            .iter()
            .rev()
            .filter(|(_, _, file)| file.kind == kind);
        let mut found = of_kind.filter_map(|(rank, path, file)| {
            let device = file.devices.iter().find(|device| device.name == own)?;
            Some((rank, path.as_path(), file, &device.container_edits))
        });
        let (rank, path, file, edits) = found.next().ok_or_else(|| self.missing(name))?;
        match found.next() {
            Some((other_rank, other, ..)) if other_rank == rank => Err(format!(
                "the CDI device {name} is in both {} and {}: remove one of them",
                other.display(),
                path.display()
            )),
            Some(_) | None => Ok((path, file, edits)),
        }
    }

    fn missing(&self, name: &str) -> String {
        let dirs = Vec::from_iter(self.dirs.iter().map(|dir| dir.to_string_lossy())).join(" or ");
        let faults = self.faults.iter().take(QUOTED_MAX);
        let faults = String::from_iter(faults.map(|fault| format!("; cannot use {fault}")));
        format!("no file in {dirs} has the CDI device {name}{faults}")
    }
}

fn read_file(path: &Path) -> Result<File, String> {
    let found = fs::metadata(path).map_err(|error| error.to_string())?;
    // Opening a FIFO would wait for ever.
    if !found.is_file() || found.len() > FILE_BYTES_MAX {
        return Err("it is no regular file of at most 4 MiB".to_owned());
    }
    File::parse(&fs::read_to_string(path).map_err(|error| error.to_string())?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn later_directory_wins_and_a_bad_file_harms_no_other() {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["etc", "run", "absent"].map(|name| root.path().join(name));
        for (path, names) in [
            ("etc/one.json", &["a", "b", "c", "d"][..]),
            ("etc/two.yaml", &["b", "c"]),
            ("run/three.json", &["c"]),
            ("run/four.json.tmp", &["a"]),
            ("run/five.json", &["d", "e", "e"]),
            ("run/six.yml", &["f"]),
        ] {
            let devices = names.iter().map(
                |name| json!({"name": name, "containerEdits": {"env": [format!("{name}={path}")]}}),
            );
            let file = json!({
                "cdiVersion": "0.3.0", "kind": "a.com/b", "devices": Vec::from_iter(devices),
                "containerEdits": {"env": [format!("all={path}")]},
            });
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, file.to_string()).unwrap();
        }
        nix::unistd::mkfifo(&dirs[1].join("pipe.json"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let catalogue = Catalogue::read(&dirs);
        for (names, expected) in [
            ("a d a", "all=etc/one.json a=etc/one.json d=etc/one.json."),
            ("c", "all=run/three.json c=run/three.json."),
            ("a b", "a.com/b=b is in both"),
            ("e", "five.json: devices: \"e\" is listed twice; cannot use"),
            ("f", "six.yml: its name must end with .yaml"),
        ] {
            let names = Vec::from_iter(names.split(' ').map(|name| format!("a.com/b={name}")));
            let said = match catalogue.edits(&names) {
                Ok(all) => {
                    Vec::from_iter(all.iter().map(|(_, it)| it.env[0].as_str())).join(" ") + "."
                }
                Err(why) => why,
            };
            assert!(said.contains(expected), "{names:?}: {said}");
        }
    }
}
