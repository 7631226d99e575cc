//! Making an image from a file tree. The same tree and recipe always give the same bytes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use fairlead_files::{AtomicFile, Survives};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

use crate::archive::{INDEX_FILE, NAME_ANNOTATIONS, blob_path};
use crate::document::{INDEX_TYPE, MANIFEST_TYPE};
use crate::{Digest, Error, Hashing, ImageConfig, Reference};

/// Everything about an image except its files.
#[derive(Clone, Debug, Default)]
pub struct Recipe {
    /// The image's name.
    pub name: String,
    /// `amd64`, `arm64`; this machine's if `None`.
    pub architecture: Option<String>,
    /// How to run the image.
    pub config: ImageConfig,
    /// The ports that it documents: `8080/tcp`.
    pub ports: Vec<String>,
    /// Whether to compress the layer with gzip.
    pub gzip: bool,
    /// Whether files keep their owners. Otherwise they belong to root.
    pub keep_owners: bool,
}

/// Writes the tree below `root` to `archive`, as an OCI image layout in a tar. The image has one layer.
/// Returns the digest of its manifest.
///
/// # Errors
/// The name is malformed, or a file cannot be read or written.
pub fn pack(root: &Path, recipe: &Recipe, archive: &Path) -> Result<Digest, Error> {
    pack_layers(&[root], recipe, archive)
}

/// Like [`pack`], with one layer for each of `roots`, the lowest first.
///
/// # Errors
/// As [`pack`].
pub fn pack_layers(roots: &[&Path], recipe: &Recipe, archive: &Path) -> Result<Digest, Error> {
    let name: Reference = recipe.name.parse()?;
    let written = roots.iter().map(|root| {
        write_layer(root, recipe)
            .map_err(|error| Error::Io(format!("pack {}", root.display()), error))
    });
    let (layers, descriptors, diff_ids): (Vec<_>, Vec<_>, Vec<_>) =
        written.collect::<Result<_, _>>()?;
    let mut run = json!(recipe.config);
    for port in &recipe.ports {
        run["ExposedPorts"][port] = json!({});
    }
    let config = json!({
        "architecture": recipe.architecture.as_deref().unwrap_or(crate::architecture()),
        "os": "linux",
        "config": run,
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    })
    .to_string();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": describe("application/vnd.oci.image.config.v1+json", &config),
        "layers": descriptors,
    })
    .to_string();
    let [complete, given] = NAME_ANNOTATIONS;
    let mut entry = describe(MANIFEST_TYPE, &manifest);
    entry["annotations"] = json!({complete: name.to_string(), given: recipe.name});
    let index = json!({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": [entry]});
    let digest = Digest::of(&manifest);
    let documents = [
        (
            "oci-layout".to_owned(),
            json!({"imageLayoutVersion": "1.0.0"}).to_string(),
        ),
        (INDEX_FILE.to_owned(), index.to_string()),
        (blob_path(&Digest::of(&config)), config),
        (blob_path(&digest), manifest),
    ];
    write_archive(archive, &documents, layers)
        .map_err(|error| Error::Io(format!("write {}", archive.display()), error))?;
    Ok(digest)
}

/// A finished layer in a temporary file.
struct Layer {
    file: File,
    digest: Digest,
    bytes: u64,
}

/// Returns the layer, its descriptor and its diff id.
fn write_layer(root: &Path, recipe: &Recipe) -> io::Result<(Layer, Value, Digest)> {
    let mut file = tempfile::tempfile()?;
    let mut stored = Hashing::new(BufWriter::new(&file));
    let (diff_id, suffix) = if recipe.gzip {
        let mut encoder = GzEncoder::new(&mut stored, Compression::default());
        let diff_id = write_tree(root, recipe, &mut encoder)?;
        encoder.finish()?;
        (diff_id, "+gzip")
    } else {
        (write_tree(root, recipe, &mut stored)?, "")
    };
    stored.flush()?;
    let digest = stored.finish();
    let bytes = file.stream_position()?;
    file.rewind()?;
    let media_type = format!("application/vnd.oci.image.layer.v1.tar{suffix}");
    let descriptor = json!({"mediaType": media_type, "digest": digest, "size": bytes});
    let layer = Layer {
        file,
        digest,
        bytes,
    };
    Ok((layer, descriptor, diff_id))
}

fn write_tree(root: &Path, recipe: &Recipe, output: &mut dyn Write) -> io::Result<Digest> {
    let mut tar = Builder::new(Hashing::new(output));
    let mut first_links = BTreeMap::new();
    let mut pending = children(root, Path::new(""))?;
    while let Some(path) = pending.pop() {
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
        if append(&mut tar, root, &path, recipe, &mut first_links).map_err(named)? {
            pending.extend(children(root, &path).map_err(named)?);
        }
    }
    Ok(tar.into_inner()?.finish())
}

/// The entries of a directory, the last name first.
fn children(root: &Path, directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(root.join(directory))?;
    let paths = entries.map(|entry| Ok(directory.join(entry?.file_name())));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.sort_by(|left, right| right.cmp(left));
    Ok(paths)
}

/// Adds one entry, and returns whether it is a directory. `first_links` holds paths by device and inode.
fn append(
    tar: &mut Builder<impl Write>,
    root: &Path,
    path: &Path,
    recipe: &Recipe,
    first_links: &mut BTreeMap<(u64, u64), PathBuf>,
) -> io::Result<bool> {
    let source = root.join(path);
    let metadata = fs::symlink_metadata(&source)?;
    let (kind, inode) = (metadata.file_type(), (metadata.dev(), metadata.ino()));
    let mut header = header(metadata.mode() & 0o7777, 0);
    if recipe.keep_owners {
        header.set_uid(metadata.uid().into());
        header.set_gid(metadata.gid().into());
    }
    if let Some(first) = first_links.get(&inode) {
        header.set_entry_type(EntryType::Link);
        tar.append_link(&mut header, path, first)?;
    } else if kind.is_file() {
        header.set_size(metadata.len());
        tar.append_data(&mut header, path, File::open(source)?.take(metadata.len()))?;
        if metadata.nlink() > 1 {
            first_links.insert(inode, path.to_owned());
        }
    } else if kind.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        tar.append_link(&mut header, path, fs::read_link(source)?)?;
    } else if kind.is_dir() {
        header.set_entry_type(EntryType::Directory);
        tar.append_data(&mut header, path, io::empty())?;
    } else if kind.is_fifo() {
        header.set_entry_type(EntryType::Fifo);
        header.set_device_major(0)?;
        header.set_device_minor(0)?;
        tar.append_data(&mut header, path, io::empty())?;
    }
    // Sockets and devices are left out: the runtime provides /dev.
    Ok(kind.is_dir())
}

/// Replaces `path` at once, so that a node never imports half of it. A durable write also removes the large copies that
/// interrupted ones have left.
fn write_archive(
    path: &Path,
    documents: &[(String, String)],
    layers: Vec<Layer>,
) -> io::Result<()> {
    AtomicFile::new(path, Survives::PowerLossOldOrNew).write_with(|file| {
        let mut tar = Builder::new(BufWriter::new(file));
        for (name, text) in documents {
            tar.append_data(&mut header(0o644, text.len() as u64), name, text.as_bytes())?;
        }
        for layer in layers {
            let name = blob_path(&layer.digest);
            tar.append_data(&mut header(0o644, layer.bytes), name, layer.file)?;
        }
        tar.into_inner()?.flush()
    })
}

fn header(mode: u32, bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

fn describe(media_type: &str, document: &str) -> Value {
    json!({"mediaType": media_type, "digest": Digest::of(document), "size": document.len()})
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::Archive;

    fn packed(gzip: bool) -> tempfile::NamedTempFile {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("bin/app");
        fs::create_dir(dir.path().join("bin")).unwrap();
        fs::write(&program, "program").unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).unwrap();
        fs::hard_link(&program, dir.path().join("bin/same")).unwrap();
        symlink("/bin/app", dir.path().join("app")).unwrap();
        let mut recipe = Recipe {
            name: "team/app:1".to_owned(),
            gzip,
            ..Recipe::default()
        };
        recipe.config.entrypoint = Some(vec!["/app".to_owned()]);
        let archive = tempfile::NamedTempFile::new().unwrap();
        pack(dir.path(), &recipe, archive.path()).unwrap();
        archive
    }

    #[test]
    fn packed_tree_reads_back_with_links_and_modes() {
        let mut archive = Archive::open(packed(true).path()).unwrap();
        let image = archive.images().unwrap().remove(0);
        assert_eq!(image.names, ["docker.io/team/app:1"]);
        assert_eq!(image.config.entrypoint.unwrap(), ["/app"]);
        let mut layer = Vec::new();
        let mut gzip = flate2::read::GzDecoder::new(archive.layer(&image.layers[0]).unwrap());
        gzip.read_to_end(&mut layer).unwrap();
        assert_eq!(Digest::of(&layer), image.layers[0].diff_id);
        let mut tar = tar::Archive::new(layer.as_slice());
        let entries = tar.entries().unwrap().map(|entry| {
            let entry = entry.unwrap();
            let target = entry.link_name().unwrap().unwrap_or_default();
            let setuid = entry.header().mode().unwrap() & 0o4000 != 0;
            let path = entry.path().unwrap();
            format!("{}>{} {setuid}", path.display(), target.display())
        });
        let expected = [
            "app>/bin/app false",
            "bin> false",
            "bin/app> true",
            "bin/same>bin/app true",
        ];
        assert_eq!(entries.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_same_tree_gives_the_same_bytes() {
        for gzip in [false, true] {
            let bytes = || fs::read(packed(gzip).path()).unwrap();
            assert!(bytes() == bytes());
        }
    }
}
