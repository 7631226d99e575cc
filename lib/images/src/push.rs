//! Uploading an image archive to a registry.

use std::path::Path;

use fairlead_oci::{Archive, Digest, Document, Reference};

use crate::registry::{Payload, Repository};
use crate::{Error, Keyring, Settings};

/// Uploads the first image or index of an OCI archive as `name`, and returns its digest.
///
/// # Errors
/// The archive is damaged, or the registry is unreachable or refuses.
pub async fn push(
    path: &Path,
    name: &Reference,
    keyring: &Keyring,
    settings: &Settings,
) -> Result<Digest, Error> {
    name.check_for_registry()?;
    let mut repository = Repository::new(settings, &name.registry, &name.repository)?;
    repository.credential = keyring.lookup(&name.location()).into_iter().next();
    repository.actions = "pull,push";
    let mut archive = Archive::open(path)?;
    let top = archive.index()?.into_iter().next();
    let top = top.ok_or(fairlead_oci::Error::NoImage)?.digest;
    let mut pending = vec![(name.target().to_owned(), top.clone())];
    let mut documents = Vec::new();
    while let Some((target, digest)) = pending.pop() {
        let bytes = archive.document(&digest)?;
        match Document::parse(&digest.to_string(), &bytes)? {
            Document::Index(entries) => {
                for entry in entries {
                    pending.push((entry.digest.to_string(), entry.digest));
                }
            }
            Document::Manifest(manifest) => {
                for blob in manifest.layers.iter().chain([&manifest.config]) {
                    let content = Payload::File(path.to_owned(), archive.blob(&blob.digest)?);
                    repository.put_blob(&blob.digest, content).await?;
                }
            }
        }
        documents.push((target, bytes));
    }
    // A registry accepts an index only after its entries.
    for (target, bytes) in documents.into_iter().rev() {
        repository.put_manifest(&target, bytes).await?;
    }
    Ok(top)
}
