//! Reads a file of an image as overlayfs will show it, without mounting the layers.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use fairlead_shim::ACCOUNT_FILE_BYTES_MAX;

/// The kernel's limit for the links in one path.
const LINKS_MAX: usize = 40;

/// What a name stands for.
enum Entry {
    /// The layers' directories that are merged into it, the topmost first.
    Directory(Vec<PathBuf>),
    Link(PathBuf),
    File(PathBuf),
}

/// The text of the regular file at `path`. `layers` are the topmost first.
pub(super) fn read(layers: Vec<PathBuf>, path: &str) -> Option<String> {
    let reversed = |path: &Path| Vec::from_iter(path.iter().rev().map(OsString::from));
    let (mut names, mut parents, mut links) = (reversed(Path::new(path)), vec![layers], 0);
    while let Some(name) = names.pop() {
        match name.to_str() {
            Some("/") => parents.truncate(1),
            Some(".") => {}
            Some("..") => parents.truncate(parents.len().max(2) - 1),
            _ => match look_up(parents.last()?, Path::new(&name))? {
                Entry::Directory(merged) => parents.push(merged),
                Entry::Link(target) if links < LINKS_MAX => {
                    links += 1;
                    names.extend(reversed(&target));
                }
                Entry::File(path) if names.is_empty() => {
                    let (file, mut bytes) = (File::open(path).ok()?, Vec::new());
                    let mut start = file.take(ACCOUNT_FILE_BYTES_MAX);
                    start.read_to_end(&mut bytes).ok()?;
                    return Some(String::from_utf8_lossy(&bytes).into_owned());
                }
                Entry::Link(_) | Entry::File(_) => return None,
            },
        }
    }
    None
}

/// `None` for a missing name, a whiteout, or a device, whose opening would have effects.
fn look_up(parents: &[PathBuf], name: &Path) -> Option<Entry> {
    let mut merged = Vec::new();
    for path in parents.iter().map(|parent| parent.join(name)) {
        let Ok(found) = fs::symlink_metadata(&path) else {
            continue;
        };
        if found.is_dir() {
            let hides_lower = is_opaque(&path);
            merged.push(path);
            if !hides_lower {
                continue;
            }
        } else if merged.is_empty() && found.is_symlink() {
            return fs::read_link(path).ok().map(Entry::Link);
        } else if merged.is_empty() && found.is_file() {
            return Some(Entry::File(path));
        }
        break;
    }
    (!merged.is_empty()).then_some(Entry::Directory(merged))
}

fn is_opaque(directory: &Path) -> bool {
    let mut value = [0u8; 1];
    let length = rustix::fs::lgetxattr(directory, "trusted.overlay.opaque", &mut value[..]);
    length.is_ok() && value == *b"y"
}
