//! Reading an image archive: a tar of an OCI image layout, or of `docker save`'s older form.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;

use crate::document::parse;
use crate::{
    ConfigFile, DOCUMENT_BYTES_MAX, Descriptor, Digest, Document, Error, INDEX_DEPTH_MAX,
    ImageConfig, Reference,
};

/// The annotations in which tools leave the image's name.
pub(crate) const NAME_ANNOTATIONS: [&str; 2] = [
    "io.containerd.image.name",
    "org.opencontainers.image.ref.name",
];
pub(crate) const INDEX_FILE: &str = "index.json";

/// An archive and the positions of its files.
pub struct Archive {
    file: File,
    files: BTreeMap<String, Extent>,
}

/// A part of a file.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// Where it starts.
    pub offset: u64,
    /// Its length.
    pub bytes: u64,
}

/// An image in an archive.
pub struct ArchivedImage {
    /// The digest of its config.
    pub id: Digest,
    /// The digest of its manifest. `docker save`'s older form has none.
    pub manifest_digest: Option<Digest>,
    /// Its complete names.
    pub names: Vec<String>,
    /// How to run it.
    pub config: ImageConfig,
    /// The lowest first.
    pub layers: Vec<ArchivedLayer>,
}

/// A layer in an archive.
pub struct ArchivedLayer {
    /// The file that holds it.
    file: String,
    /// The digest of that file, if the archive states one.
    digest: Option<Digest>,
    /// The digest of the uncompressed tar.
    pub diff_id: Digest,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

impl Archive {
    /// Reads the archive's table of contents.
    ///
    /// # Errors
    /// The file cannot be read, or is no tar.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::open_by(path, |path| File::open(path))
    }

    /// As [`open`](Self::open), with another way to open the file.
    ///
    /// # Errors
    /// The file cannot be read, or is no tar.
    pub fn open_by(path: &Path, open: fn(&Path) -> io::Result<File>) -> Result<Self, Error> {
        let fail = |error| Error::Io(format!("read {}", path.display()), error);
        let (mut files, mut links) = (BTreeMap::new(), Vec::new());
        let mut tar = tar::Archive::new(open(path).map_err(fail)?);
        for entry in tar.entries_with_seek().map_err(fail)? {
            let entry = entry.map_err(fail)?;
            let (kind, path) = (entry.header().entry_type(), entry.path().map_err(fail)?);
            if kind.is_file() {
                let extent = Extent {
                    offset: entry.raw_file_position(),
                    bytes: entry.size(),
                };
                files.insert(clean(&path), extent);
            } else if let Some(target) = entry.link_name().map_err(fail)? {
                let base = path.parent().filter(|_| kind.is_symlink());
                links.push((
                    clean(&path),
                    clean(&base.unwrap_or(Path::new("")).join(target)),
                ));
            }
        }
        // `docker save` writes a layer that occurs twice as a link to the first copy.
        for (name, target) in links {
            if let Some(extent) = files.get(&target).copied() {
                files.insert(name, extent);
            }
        }
        let file = tar.into_inner();
        Ok(Self { file, files })
    }

    /// The entries of an OCI layout's `index.json`.
    ///
    /// # Errors
    /// It is missing or malformed.
    pub fn index(&mut self) -> Result<Vec<Descriptor>, Error> {
        match Document::parse(INDEX_FILE, &self.bytes(INDEX_FILE)?)? {
            Document::Index(entries) => Ok(entries),
            Document::Manifest(_) => Err(Error::NoImage),
        }
    }

    /// The images for this machine.
    ///
    /// # Errors
    /// There is none, or a document is missing or damaged.
    pub fn images(&mut self) -> Result<Vec<ArchivedImage>, Error> {
        if self.files.contains_key(INDEX_FILE) {
            let index = self.index()?;
            let mut images = Vec::new();
            self.collect(index, &[], 0, &mut images)?;
            if !images.is_empty() {
                return Ok(images);
            }
        }
        if self.files.contains_key("manifest.json") {
            return self.docker_images();
        }
        Err(Error::NoImage)
    }

    /// Reads an index, a manifest or a config.
    ///
    /// # Errors
    /// It is missing or damaged.
    pub fn document(&mut self, digest: &Digest) -> Result<Vec<u8>, Error> {
        let name = blob_path(digest);
        let bytes = self.bytes(&name)?;
        digest.check(&name, Digest::of(&bytes))?;
        Ok(bytes)
    }

    /// The position of a blob in the archive's file.
    ///
    /// # Errors
    /// The archive does not hold it.
    pub fn blob(&self, digest: &Digest) -> Result<Extent, Error> {
        self.extent(&blob_path(digest))
    }

    /// The stored size of an image's layers, in bytes.
    pub fn size(&self, image: &ArchivedImage) -> u64 {
        let extents = image.layers.iter().flat_map(|one| self.extent(&one.file));
        extents.map(|extent| extent.bytes).sum()
    }

    /// Checks a layer's digest, and then opens it. It may be compressed.
    ///
    /// # Errors
    /// It is missing or damaged.
    pub fn layer(&mut self, layer: &ArchivedLayer) -> Result<io::Take<File>, Error> {
        if let Some(expected) = &layer.digest {
            let found = Digest::of_reader(self.reader(&layer.file)?);
            expected.check(&layer.file, found.map_err(unreadable(&layer.file))?)?;
        }
        self.reader(&layer.file)
    }

    fn collect(
        &mut self,
        index: Vec<Descriptor>,
        inherited: &[String],
        depth: usize,
        images: &mut Vec<ArchivedImage>,
    ) -> Result<(), Error> {
        if depth >= INDEX_DEPTH_MAX {
            return Err(Error::NoImage);
        }
        for entry in index.into_iter().filter(Descriptor::runs_here) {
            let given = NAME_ANNOTATIONS.map(|key| entry.annotations.get(key));
            let mut names = inherited.to_vec();
            names.extend(complete(given.into_iter().flatten()));
            names.dedup();
            let bytes = self.document(&entry.digest)?;
            let manifest = match Document::parse(&blob_path(&entry.digest), &bytes)? {
                Document::Manifest(manifest) => manifest,
                Document::Index(inner) => {
                    self.collect(inner, &names, depth + 1, images)?;
                    continue;
                }
            };
            let layers = manifest.layers.iter();
            let layers = layers.map(|one| (blob_path(&one.digest), Some(one.digest.clone())));
            let config = self.document(&manifest.config.digest)?;
            images.push(ArchivedImage {
                manifest_digest: Some(entry.digest),
                ..image(&config, names, layers.collect())?
            });
        }
        Ok(())
    }

    fn docker_images(&mut self) -> Result<Vec<ArchivedImage>, Error> {
        let manifests: Vec<DockerManifest> = parse("manifest.json", &self.bytes("manifest.json")?)?;
        let images = manifests.into_iter().map(|manifest| {
            let names = complete(manifest.repo_tags.iter().flatten());
            let layers = manifest.layers.into_iter().map(|file| (file, None));
            image(&self.bytes(&manifest.config)?, names, layers.collect())
        });
        images.collect()
    }

    fn bytes(&mut self, name: &str) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        let mut reader = self.reader(name)?.take(DOCUMENT_BYTES_MAX);
        reader.read_to_end(&mut bytes).map_err(unreadable(name))?;
        Ok(bytes)
    }

    fn extent(&self, name: &str) -> Result<Extent, Error> {
        let extent = self.files.get(name).copied();
        extent.ok_or_else(|| Error::Missing(name.to_owned()))
    }

    fn reader(&mut self, name: &str) -> Result<io::Take<File>, Error> {
        let extent = self.extent(name)?;
        let mut file = self.file.try_clone().map_err(unreadable(name))?;
        let start = SeekFrom::Start(extent.offset);
        file.seek(start).map_err(unreadable(name))?;
        Ok(file.take(extent.bytes))
    }
}

fn image(
    config: &[u8],
    names: Vec<String>,
    layers: Vec<(String, Option<Digest>)>,
) -> Result<ArchivedImage, Error> {
    let parsed = ConfigFile::parse(config, layers.len())?;
    let layers = layers.into_iter().zip(parsed.diff_ids);
    let layers = layers.map(|((file, digest), diff_id)| ArchivedLayer {
        file,
        digest,
        diff_id,
    });
    Ok(ArchivedImage {
        id: Digest::of(config),
        manifest_digest: None,
        names,
        config: parsed.config,
        layers: layers.collect(),
    })
}

/// A path in an archive without its dots.
fn clean(path: &Path) -> String {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => _ = clean.pop(),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    clean.to_string_lossy().into_owned()
}

/// Completes names, and leaves out malformed ones.
fn complete<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let names = names.flat_map(|name| name.parse::<Reference>());
    names.map(|name| name.to_string()).collect()
}

fn unreadable(name: &str) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Io(format!("read {name}"), error)
}

/// Where an OCI image layout keeps a blob.
pub(crate) fn blob_path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_layer_of_docker_save_is_found_through_its_link() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (mut tar, mut header) = (tar::Builder::new(file.as_file()), tar::Header::new_gnu());
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        tar.append_link(&mut header, "a/layer.tar", "../b/layer.tar")
            .unwrap();
        let mut header = tar::Header::new_gnu();
        header.set_size(5);
        tar.append_data(&mut header, "b/layer.tar", &b"layer"[..])
            .unwrap();
        tar.finish().unwrap();
        let mut archive = Archive::open(file.path()).unwrap();
        assert_eq!(archive.bytes("a/layer.tar").unwrap(), b"layer");
    }
}
