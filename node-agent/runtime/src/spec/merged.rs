//! Reads a file of an image as overlayfs will show it, without mounting the layers.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use fairlead_files::nonblocking;
use fairlead_shim::ACCOUNT_FILE_BYTES_MAX;

/// The kernel's limit for the links in one path.
const LINKS_MAX: usize = 40;
/// The names that one path may lead through, with those in its links. Each is looked up in every layer.
const NAMES_MAX: usize = 256;

/// What a name stands for.
enum Entry {
    /// The layers' directories that are merged into it, the topmost first.
    Directory(Vec<PathBuf>),
    Link(PathBuf),
    File(PathBuf),
}

/// The text of the regular file at `path`, or an empty one. `layers` are the topmost first.
///
/// # Errors
/// The file cannot be read now. A pod that has the image as a volume may hold a lease on it, which would block.
pub(super) fn read(layers: Vec<PathBuf>, path: &str) -> io::Result<String> {
    let Some(path) = find(layers, path) else {
        return Ok(String::new());
    };
    let (file, mut bytes) = (nonblocking::open(path)?, Vec::new());
    file.take(ACCOUNT_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn find(layers: Vec<PathBuf>, path: &str) -> Option<PathBuf> {
    let reversed = |path: &Path| Vec::from_iter(path.iter().rev().map(OsString::from));
    let (mut names, mut parents, mut links) = (reversed(Path::new(path)), vec![layers], 0);
    for _ in 0..NAMES_MAX {
        let name = names.pop()?;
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
                Entry::File(path) if names.is_empty() => return Some(path),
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
