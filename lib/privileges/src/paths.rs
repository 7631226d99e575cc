//! Whether a path can still be used without capabilities. Groups and access control lists are not counted.

use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::{self, Path},
};

/// Whether every user may read the file. For a missing file, whether they may read the folder in which it would appear.
pub fn is_open_to_all(path: &Path) -> bool {
    let may_pass = |folder: &Metadata| folder.mode() & 0o001 != 0;
    reached(path, may_pass).is_some_and(|file| file.mode() & 0o004 != 0)
}

/// Whether root's user reaches the path, and owns it. A missing path is judged by the folder in which it would appear.
pub fn is_open_to_roots_user(path: &Path) -> bool {
    let may_pass = |folder: &Metadata| {
        let search = if folder.uid() == 0 { 0o100 } else { 0o001 };
        folder.mode() & search != 0
    };
    reached(path, may_pass).is_some_and(|file| {
        let needed = if file.is_dir() { 0o700 } else { 0o400 };
        file.uid() == 0 && file.mode() & needed == needed
    })
}

/// The last part of `path` that exists, if all folders on the way may be passed, before and behind symbolic links.
fn reached(path: &Path, may_pass: impl Fn(&Metadata) -> bool) -> Option<Metadata> {
    let path = path::absolute(path).ok()?;
    let (named, real) = (path.ancestors()).find_map(|one| Some((one, one.canonicalize().ok()?)))?;
    let mut folders = named.ancestors().skip(1).chain(real.ancestors().skip(1));
    let is_reached = folders.all(|folder| fs::metadata(folder).is_ok_and(|it| may_pass(&it)));
    fs::metadata(&real).ok().filter(|_| is_reached)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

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
        if nix::unistd::geteuid().is_root() {
            assert!(paths.iter().all(|path| is_open_to_roots_user(path)));
            chown(&home, Some(1000), None).unwrap();
            assert!(!paths.iter().any(|path| is_open_to_roots_user(path)));
        }
    }
}
