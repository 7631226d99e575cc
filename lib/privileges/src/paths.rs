//! Whether a path can still be used without capabilities. Groups and access control lists are not counted.

use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::{self, Path},
};

/// Whether every user may read the file. For a missing file, whether they may read the folder in which it would appear.
pub fn is_open_to_all(path: &Path) -> bool {
    reached(path).is_some_and(|file| file.mode() & 0o004 != 0)
}

/// Whether every user may pass the folders above the path.
pub fn is_reached_by_all(path: &Path) -> bool {
    reached(path).is_some()
}

/// The last part of `path` that exists, if all folders on the way may be passed, before and behind symbolic links.
fn reached(path: &Path) -> Option<Metadata> {
    let may_pass = |folder: &Metadata| folder.mode() & 0o001 != 0;
    let path = path::absolute(path).ok()?;
    let (named, real) = (path.ancestors()).find_map(|one| Some((one, one.canonicalize().ok()?)))?;
    let mut folders = named.ancestors().skip(1).chain(real.ancestors().skip(1));
    let is_reached = folders.all(|folder| fs::metadata(folder).is_ok_and(|it| may_pass(&it)));
    fs::metadata(&real).ok().filter(|_| is_reached)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn closed_folder_on_the_way_closes_a_file() {
        let top = tempfile::tempdir_in("/tmp").unwrap();
        let [home, file, link] = ["home", "home/key", "link"].map(|name| top.path().join(name));
        let set_mode = |path: &Path, mode| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        };
        fs::create_dir(&home).unwrap();
        fs::write(&file, "").unwrap();
        symlink(&file, &link).unwrap();
        for path in [top.path(), home.as_path(), file.as_path()] {
            set_mode(path, 0o755);
        }
        let paths = [file, link, home.join("missing")];
        assert!(paths.iter().all(|path| is_open_to_all(path)));
        set_mode(&home, 0o700);
        assert!(!paths.iter().any(|path| is_open_to_all(path)));
        assert!(is_reached_by_all(&home) && !is_reached_by_all(&paths[0]));
    }
}
