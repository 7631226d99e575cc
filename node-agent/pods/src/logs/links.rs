//! The links in `/var/log/containers`, whose names tell log shippers the pod and the container of each log.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use fairlead_files::remove_file_if_any;
use fairlead_shim::protocol::ContainerRecord;

/// With `.log`, a name then has the 255 bytes that file systems allow.
const STEM_BYTES_MAX: usize = 251;

/// The targets of links, by the links' names.
pub(crate) type Links = BTreeMap<String, PathBuf>;

/// Kubelet's name for the link to a run's log: `POD_NAMESPACE_CONTAINER-ID.log`.
pub(crate) fn name(pod: &str, namespace: &str, run: &ContainerRecord) -> String {
    let url = run.url();
    let id = url.split_once("://").map_or(&*url, |(_, id)| id);
    let stem = format!("{pod}_{namespace}_{}-{id}", run.name);
    format!("{}.log", &stem[..stem.floor_char_boundary(STEM_BYTES_MAX)])
}

/// Makes `wanted` the only links in `dir` that lead below `logs`. Other programs' files stay.
pub(crate) fn set(dir: &Path, logs: &Path, wanted: &Links) -> io::Result<()> {
    if wanted.is_empty() && !dir.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let target = fs::read_link(entry.path());
        if target.is_ok_and(|target| target.starts_with(logs))
            && !wanted.contains_key(&*entry.file_name().to_string_lossy())
        {
            remove_file_if_any(&entry.path())?;
        }
    }
    for (name, target) in wanted {
        let link = dir.join(name);
        // Long names lose their id, so two runs may share one.
        if fs::read_link(&link).ok().as_ref() != Some(target) {
            remove_file_if_any(&link)?;
            symlink(target, link)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_name_is_cut_before_its_suffix() {
        let run = ContainerRecord {
            id: "12ab".to_owned(),
            name: "app".to_owned(),
            ..ContainerRecord::default()
        };
        assert_eq!(name("web-0", "shop", &run), "web-0_shop_app-12ab.log");
        let long = name(&"p".repeat(253), "shop", &run);
        assert_eq!(long, format!("{}.log", "p".repeat(251)));
    }

    #[test]
    fn links_of_other_pods_and_programs_stay() {
        let dir = tempfile::tempdir().unwrap();
        let dir = &dir.path().join("containers");
        let one = |name: &str, target: &str| Links::from([(name.to_owned(), target.into())]);
        set(dir, Path::new("/l/a"), &one("a-0.log", "/l/a/0.log")).unwrap();
        set(dir, Path::new("/l/ab"), &one("ab-0.log", "/l/ab/0.log")).unwrap();
        fs::write(dir.join("position"), "").unwrap();
        set(dir, Path::new("/l/a"), &one("a-1.log", "/l/a/1.log")).unwrap();
        let entries = fs::read_dir(dir).unwrap();
        let mut left = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
        left.sort();
        assert_eq!(left, ["a-1.log", "ab-0.log", "position"]);
    }
}
