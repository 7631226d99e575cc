use std::os::unix::fs::MetadataExt;

use super::*;
use crate::unpack::Tally;

fn unpack(layer: impl Read, root: &Path) -> io::Result<()> {
    let mut tally = Tally::UNLIMITED;
    super::unpack(layer, root, &mut tally.files)
}

struct Tar(tar::Builder<Vec<u8>>);

impl Tar {
    fn new() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }

    fn entry(mut self, kind: EntryType, path: &str, link: &str, data: &str) -> Self {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(if kind.is_dir() { 0o755 } else { 0o640 });
        header.set_mtime(1_000_000);
        header.set_size(data.len() as u64);
        // Names are written raw: the builder itself would refuse the malicious ones.
        header.as_mut_bytes()[..path.len()].copy_from_slice(path.as_bytes());
        header.as_mut_bytes()[157..157 + link.len()].copy_from_slice(link.as_bytes());
        // Whoever runs the test may give files to itself.
        header.set_uid(nix::unistd::getuid().as_raw().into());
        header.set_gid(nix::unistd::getgid().as_raw().into());
        header.set_cksum();
        self.0.append(&header, data.as_bytes()).unwrap();
        self
    }

    /// Records for the next entry.
    fn pax(mut self, records: &[(&str, &str)]) -> Self {
        let records = records.iter().map(|(key, value)| (*key, value.as_bytes()));
        self.0.append_pax_extensions(records).unwrap();
        self
    }

    fn unpack(self, root: &Path) -> io::Result<()> {
        unpack(self.0.into_inner().unwrap().as_slice(), root)
    }
}

#[test]
fn symlinked_parent_is_followed_inside_the_root() {
    let dir = tempfile::tempdir().unwrap();
    Tar::new()
        .entry(EntryType::Directory, "run/", "", "")
        .entry(EntryType::Symlink, "var/run", "/run", "")
        .entry(EntryType::Regular, "var/run/pid", "", "1")
        .unpack(dir.path())
        .unwrap();
    assert_eq!(fs::read_to_string(dir.path().join("run/pid")).unwrap(), "1");
}

#[test]
fn absolute_symlink_to_the_machine_stays_inside() {
    let dir = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    let target = outside.path().to_str().unwrap();
    Tar::new()
        .entry(EntryType::Symlink, "escape", target, "")
        .entry(EntryType::Regular, "escape/file", "", "x")
        .unpack(dir.path())
        .unwrap();
    assert!(dir.path().join(&target[1..]).join("file").exists());
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn climbing_path_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let inner = dir.path().join("root");
    fs::create_dir(&inner).unwrap();
    let result = Tar::new()
        .entry(EntryType::Regular, "../outside", "", "x")
        .unpack(&inner);
    assert!(result.unwrap_err().to_string().contains("climbs"));
    assert!(!dir.path().join("outside").exists());
}

#[test]
fn whiteout_of_the_parent_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let inner = dir.path().join("root");
    fs::create_dir(&inner).unwrap();
    fs::write(dir.path().join("beside"), "").unwrap();
    let result = Tar::new()
        .entry(EntryType::Regular, ".wh...", "", "")
        .unpack(&inner);
    assert!(result.unwrap_err().to_string().contains("climbs"));
    assert!(dir.path().join("beside").exists());
}

#[test]
fn whiteout_removes_and_opaque_whiteout_keeps_only_the_layers_own() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("a/old")).unwrap();
    fs::write(dir.path().join("gone"), "").unwrap();
    Tar::new()
        .entry(EntryType::Regular, ".wh.gone", "", "")
        .entry(EntryType::Regular, "a/new", "", "")
        .entry(EntryType::Regular, "a/.wh..wh..opq", "", "")
        .unpack(dir.path())
        .unwrap();
    assert!(!dir.path().join("gone").exists());
    assert!(!dir.path().join("a/old").exists());
    assert!(dir.path().join("a/new").exists());
}

#[test]
fn hardlinks_share_a_file_and_directory_times_survive_their_entries() {
    let dir = tempfile::tempdir().unwrap();
    Tar::new()
        .entry(EntryType::Directory, "d/", "", "")
        .entry(EntryType::Regular, "d/a", "", "text")
        .entry(EntryType::Link, "d/b", "d/a", "")
        .unpack(dir.path())
        .unwrap();
    let metadata = |name| fs::metadata(dir.path().join(name)).unwrap();
    assert_eq!(metadata("d/a").ino(), metadata("d/b").ino());
    assert_eq!(metadata("d/a").mode() & 0o7777, 0o640);
    assert_eq!(metadata("d").mtime(), 1_000_000);
}

#[test]
fn late_opaque_whiteout_clears_the_subdirectories_too() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("a/b/c/old")).unwrap();
    Tar::new()
        .entry(EntryType::Regular, "a/b/c/new", "", "")
        .entry(EntryType::Regular, "a/.wh..wh..opq", "", "")
        .unpack(dir.path())
        .unwrap();
    assert!(!dir.path().join("a/b/c/old").exists());
    assert!(dir.path().join("a/b/c/new").exists());
}

#[test]
fn line_feeds_in_an_attribute_lose_no_record() {
    let tar = Tar::new()
        .pax(&[
            ("SCHILY.xattr.user.a", "\n\n\0"),
            ("mtime", "7.25"),
            ("path", "long"),
            ("size", "2"),
            ("uid", "3000000"),
        ])
        .entry(EntryType::Regular, "short", "", "text");
    let tar = tar.0.into_inner().unwrap();
    let mut entries = Entries::new(tar.as_slice());
    let entry = entries.read().unwrap().unwrap();
    assert_eq!(entry.attributes, [(b"user.a".to_vec(), b"\n\n\0".to_vec())]);
    assert_eq!(
        (entry.path.as_path(), entry.user),
        (Path::new("long"), 3_000_000)
    );
    assert_eq!(entry.modified, TimeSpec::new(7, 250_000_000));
    let mut file = tempfile::tempfile().unwrap();
    entries.copy_to(&entry, &mut file).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 2);
}

#[test]
fn oddities_that_containerd_takes_are_unpacked() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("gone"), "").unwrap();
    let tar = Tar::new()
        .pax(&[
            ("SCHILY.xattr.user.a", "x"),
            ("SCHILY.xattr.com.apple.a", "x"),
        ])
        .entry(EntryType::Symlink, "link", "missing/below", "")
        .entry(EntryType::Char, "gone", "", "")
        .pax(&[("size", "4")])
        .entry(EntryType::Directory, "d/", "", "")
        .entry(EntryType::Regular, "d/../link/last", "", "text");
    let tar = tar.0.into_inner().unwrap();
    let unpadded = &tar[..tar.len() - 3 * 512 + "text".len()];
    unpack(unpadded, dir.path()).unwrap();
    let text = fs::read_to_string(dir.path().join("missing/below/last"));
    assert_eq!(text.unwrap(), "text");
    assert!(!dir.path().join("gone").exists());
    let error = unpack(&unpadded[..unpadded.len() - 1], dir.path()).unwrap_err();
    assert!(
        error.to_string().contains("in the middle of a file"),
        "{error}"
    );
}

/// The machine's tar(1) writes the layers.
#[test]
fn sparse_files_and_long_names_are_read_in_each_format() {
    use std::os::unix::fs::FileExt;
    let (source, name) = (tempfile::tempdir().unwrap(), "n".repeat(150));
    let file = File::create(source.path().join(&name)).unwrap();
    for part in 1..60 {
        file.write_all_at(b"data", part << 14).unwrap();
    }
    file.set_len(1 << 20).unwrap();
    std::os::unix::fs::symlink(&name, source.path().join("link")).unwrap();
    let expected = fs::read(source.path().join("link")).unwrap();
    for format in [
        "--format=gnu",
        "--format=posix --sparse-version=0.0",
        "--format=posix --sparse-version=0.1",
        "--format=posix --sparse-version=1.0",
    ] {
        let mut tar = std::process::Command::new("tar");
        tar.args(["-cSf", "-"]).args(format.split(' ')).arg(".");
        let layer = tar.current_dir(source.path()).output().unwrap().stdout;
        let root = tempfile::tempdir().unwrap();
        unpack(layer.as_slice(), root.path()).unwrap();
        assert!(
            fs::read(root.path().join("link")).unwrap() == expected,
            "{format}"
        );
    }
}

#[test]
fn implied_directories_count_towards_the_limit_on_files() {
    // The root, three directories and two files.
    for (most, fits) in [(6, true), (5, false)] {
        let tar = Tar::new()
            .entry(EntryType::Regular, "a/b/c/one", "", "")
            .entry(EntryType::Regular, "a/b/two", "", "");
        let (tar, root) = (tar.0.into_inner().unwrap(), tempfile::tempdir().unwrap());
        let mut tally = Tally::with(u64::MAX, most);
        match super::unpack(tar.as_slice(), root.path(), &mut tally.files) {
            Ok(()) => assert!(fits),
            Err(error) => assert!(!fits && error.to_string().contains("more than 5 files")),
        }
    }
}

#[test]
fn directories_keep_their_times_even_if_too_many_wait_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let deep = vec!["d".repeat(250); 15].join("/");
    let mut tar = Tar::new();
    let below = (0..=PENDING_BYTES_MAX / deep.len()).map(|number| format!("{deep}/{number}"));
    for path in [deep.clone()].into_iter().chain(below) {
        tar = tar
            .pax(&[("path", &path)])
            .entry(EntryType::Directory, "long", "", "");
    }
    tar.unpack(dir.path()).unwrap();
    for path in [format!("{deep}/0"), deep] {
        assert_eq!(dir.path().join(path).metadata().unwrap().mtime(), 1_000_000);
    }
}
