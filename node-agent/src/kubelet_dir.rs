//! Makes `/var/lib/kubelet` a link to the data directory, because drivers' and backup tools' manifests name that path.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use fairlead_files::TOOLS_PATH;

/// The machine's own node has this data directory. Any other node, such as a test's, leaves the machine alone.
pub(crate) const DATA_DIR: &str = "/var/lib/fairlead/agent";
const LINK: &str = "/var/lib/kubelet";
/// It is relative, so that it also holds in a container that mounts the machine's root somewhere.
const TARGET: &str = "fairlead/agent";
/// These delete from kubelet's directory. Through the link, `kubeadm reset` would delete all local volumes.
const RIVALS: [&str; 3] = ["kubeadm", "kubelet", "k3s"];

/// Makes the link if the path is free. The node works without it, so a failure is only logged.
pub(crate) fn link(data_dir: &Path) {
    if data_dir != Path::new(DATA_DIR) {
        return;
    }
    let mut programs =
        std::env::split_paths(TOOLS_PATH).flat_map(|dir| RIVALS.map(|name| dir.join(name)));
    if let Err(why) = make(Path::new(LINK), programs.find(|path| path.exists())) {
        tracing::warn!("{LINK}: {why}");
    }
}

/// Removes the link, and nothing else that is at its path.
pub(crate) fn unlink(data_dir: &Path) -> io::Result<()> {
    if data_dir != Path::new(DATA_DIR) {
        return Ok(());
    }
    remove(Path::new(LINK))
}

fn make(link: &Path, rival: Option<PathBuf>) -> Result<(), String> {
    let is_made = fs::canonicalize(link).is_ok_and(|found| {
        fs::canonicalize(link.with_file_name(TARGET)).is_ok_and(|own| own == found)
    });
    let unlinked = |cause: String, remedy: &str| {
        format!(
            "{cause}, so CSI drivers and backup tools find no volumes here: {remedy} and restart the agent, or \
             give them {DATA_DIR} as kubelet's directory"
        )
    };
    match rival {
        None if is_made => Ok(()),
        Some(program) if is_made => Err(format!(
            "{} can delete this node's volumes through this link: uninstall it without running it",
            program.display()
        )),
        Some(program) => Err(unlinked(
            format!("{} is installed", program.display()),
            "uninstall it",
        )),
        None => {
            // `kubeadm reset` leaves an empty directory. Anything else stays, and the link then fails.
            let _is_absent_or_kept = fs::remove_dir(link);
            symlink(TARGET, link).map_err(|error| {
                unlinked(format!("cannot make the link: {error}"), "free the path")
            })
        }
    }
}

fn remove(link: &Path) -> io::Result<()> {
    if fs::read_link(link).is_ok_and(|target| target == Path::new(TARGET)) {
        fs::remove_file(link)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_free_path_is_linked_and_only_the_link_is_removed() {
        for (before, rival, warning, is_linked, remains) in [
            ("nothing", None, "", true, false),
            ("empty", None, "", true, false),
            ("ours", None, "", true, false),
            ("files", None, "free the path", false, true),
            ("foreign link", None, "free the path", false, true),
            ("nothing", Some("kubeadm"), "is installed", false, false),
            ("empty", Some("kubeadm"), "is installed", false, true),
            ("ours", Some("kubeadm"), "can delete", true, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let (link, data) = (dir.path().join("kubelet"), dir.path().join(TARGET));
            fs::create_dir_all(data.join("volumes")).unwrap();
            match before {
                "empty" => fs::create_dir(&link).unwrap(),
                "files" => fs::create_dir_all(link.join("pki")).unwrap(),
                "ours" => symlink(TARGET, &link).unwrap(),
                "foreign link" => symlink("elsewhere", &link).unwrap(),
                _ => {}
            }
            let told = make(&link, rival.map(PathBuf::from)).err();
            assert_eq!(told.is_none(), warning.is_empty(), "{before}: {told:?}");
            assert!(told.unwrap_or_default().contains(warning), "{before}");
            assert_eq!(link.join("volumes").exists(), is_linked, "{before}");
            remove(&link).unwrap();
            assert_eq!(link.symlink_metadata().is_ok(), remains, "{before}");
            assert!(data.join("volumes").exists());
        }
    }
}
