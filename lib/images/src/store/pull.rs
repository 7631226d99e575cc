//! Pulling an image: layers are downloaded in parallel, and unpacked in order as they arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use fairlead_oci::{ConfigFile, DOCUMENT_BYTES_MAX, Descriptor, Digest, Reference};
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::collect::Spare;
use super::index::proofs_of;
use super::{Images, Request, space};
use crate::blobs::Note;
use crate::sources::Sources;
use crate::unpack::{Tally, layer_names};
use crate::{Error, Image, Progress, PullSecret, cannot};

/// How long a killed step takes to end. Until then, a sweep spares its files.
const STEP_END: Duration = Duration::from_secs(1);
/// For the settings in a tenant's image, which stay in the agent's memory and in the index.
const TENANTS_CONFIG_KIB_MAX: usize = 256;

/// A lock for each name.
#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Images {
    /// Asks the image's sources what `name` means now, and fetches what the node lacks. If the future is
    /// dropped, a later pull resumes its downloads.
    ///
    /// # Errors
    /// No source delivers the image intact, or it cannot be stored.
    pub async fn pull(
        &self,
        name: &str,
        secrets: &[PullSecret],
        progress: &Progress,
    ) -> Result<Arc<Image>, Error> {
        let pulled = self.pull_as(None, name, secrets, progress).await;
        pulled.map_err(Error::shortened)
    }

    /// As [`pull`](Self::pull), within the limits of the request's tenant.
    ///
    /// # Errors
    /// As there, or the image exceeds a limit.
    pub async fn pull_for(
        &self,
        request: &Request,
        progress: &Progress,
    ) -> Result<Arc<Image>, Error> {
        let tenant = request.tenant.as_deref();
        let pulled = self
            .pull_as(tenant, &request.name, &request.secrets, progress)
            .await;
        pulled.map_err(Error::shortened)
    }

    async fn pull_as(
        &self,
        tenant: Option<&str>,
        name: &str,
        secrets: &[PullSecret],
        progress: &Progress,
    ) -> Result<Arc<Image>, Error> {
        let name: Reference = name.parse()?;
        if self.state().index.imported(&name).is_some() {
            return Err(Error::Other(format!(
                "{name} is imported, and an import overrides the registry: remove it first"
            )));
        }
        let mut sources = self.access.sources(&name, secrets).await?;
        let known = self.state().index.documents_of(&name);
        let known = self.blobs.documents(known.into_iter());
        let resolved = sources.resolve(&name, &known).await;
        let resolved =
            resolved.map_err(|error| Error::Other(format!("{error}; {}", self.import_advice())))?;
        // Asking the registry instead would let the tenant put its own image under the name, for all pods.
        if tenant.is_some() && resolved.is_from_peer {
            return Err(Error::Other(format!(
                "a peer has imported {name}, and a tenant's pod runs no image on a peer's word: import it on this node"
            )));
        }
        sources.is_public = resolved.proofs.is_empty();
        let (config, layers) = (&resolved.manifest.config, &resolved.manifest.layers);
        let blobs = layers.iter().chain([config]).map(|blob| &blob.digest);
        let blobs = blobs.chain(resolved.documents.keys());
        let mut image = Image {
            id: config.digest.to_string(),
            manifest_digest: Some(resolved.manifest_digest.to_string()),
            names: vec![name.to_string()],
            repo_digest: Some(format!("{}@{}", name.location(), resolved.digest)),
            bytes: Some(total_size(layers.iter())),
            blobs: blobs.map(|digest| digest.hex().to_owned()).collect(),
            ..Image::default()
        };
        let leased_blobs = self.reserve(image.clone()).await;
        for (digest, document) in &resolved.documents {
            if !known.contains_key(digest) {
                self.blobs.keep(digest, document);
            }
        }
        let config = self.config(&sources, config, layers.len()).await?;
        if tenant.is_some() && config.config.bytes() > TENANTS_CONFIG_KIB_MAX << 10 {
            return Err(Error::Other(format!(
                "the command, variables and volumes of a tenant's image may have {TENANTS_CONFIG_KIB_MAX} KiB: move some into files"
            )));
        }
        image.layers = layer_names(&config.diff_ids);
        image.config = config.config;
        let leased = self.reserve(image.clone()).await;
        let shown = proofs_of(secrets, None);
        let open = self.state().index.layers_open_to(&shown);
        let fetched = tokio::select! {
            biased;
            fetched = self.fetch_layers(&sources, layers, &config.diff_ids, &open, progress) => Ok(fetched),
            error = space::runs_out(self, progress) => Err(error),
        };
        match fetched {
            Ok(fetched) => fetched?,
            Err(lack) => {
                // Other pulls need the space, so not even the downloads stay.
                drop((leased, leased_blobs));
                tokio::time::sleep(STEP_END).await;
                self.sweep(Spare::Nothing).await?;
                return Err(lack);
            }
        }
        self.change(|index| {
            index.add_pulled(&name, image, resolved.proofs, tenant, Timestamp::now());
            if resolved.is_from_peer {
                index.mark_as_from_peer(&name);
            }
        });
        self.announce();
        Ok(leased)
    }

    /// Protects an image's files. No sweep that started earlier is still running afterwards.
    async fn reserve(&self, image: Image) -> Arc<Image> {
        let _sweeping = self.sweeping.lock().await;
        self.state().lease(image)
    }

    async fn config(
        &self,
        sources: &Sources,
        config: &Descriptor,
        layer_count: usize,
    ) -> Result<ConfigFile, Error> {
        let too_large = || Error::Other(format!("the config exceeds {DOCUMENT_BYTES_MAX} bytes"));
        if config.size > DOCUMENT_BYTES_MAX {
            return Err(too_large());
        }
        let (digest, size, uncounted) = (&config.digest, Some(config.size), Progress::default());
        let path = self.blobs.fetch(sources, digest, size, &uncounted).await?;
        // The manifest may name a large blob that is already here, and lie about its size.
        if path.metadata().map_err(cannot("read", &path))?.len() > DOCUMENT_BYTES_MAX {
            return Err(too_large());
        }
        let bytes = tokio::fs::read(&path).await;
        let bytes = bytes.map_err(cannot("read", &path))?;
        // The node's registry can write to the blobs too. A layer is checked while it is unpacked.
        digest.check("the stored config", Digest::of(&bytes))?;
        Ok(ConfigFile::parse(&bytes, layer_count)?)
    }

    /// A layer that is here, but not among the `open` ones, counts only once the sources have delivered its content.
    async fn fetch_layers(
        &self,
        sources: &Sources,
        layers: &[Descriptor],
        diff_ids: &[Digest],
        open: &BTreeSet<(usize, String)>,
        progress: &Progress,
    ) -> Result<(), Error> {
        let names = layer_names(diff_ids);
        let is_missing = |index: usize| !self.layers_dir().join(&names[index]).exists();
        let missing: Vec<usize> = (0..layers.len())
            .filter(|index| is_missing(*index) || !open.contains(&(*index, names[*index].clone())))
            .collect();
        let total = total_size(missing.iter().map(|index| &layers[*index]));
        let mut tally = Tally::new(&self.access.settings);
        // No tar is much smaller than its download.
        let mut downloaded = tally.bytes;
        let fits = downloaded.add(total);
        fits.map_err(|error| Error::Other(error.to_string()))?;
        progress.total.store(total, Ordering::Relaxed);
        let mut downloads = Vec::new();
        for index in missing {
            let Descriptor { digest, size, .. } = &layers[index];
            downloads.push(async move {
                let blob = self.blobs.fetch(sources, digest, Some(*size), progress);
                Ok::<_, Error>((index, blob.await?))
            });
        }
        let (arrived, mut arrivals) = mpsc::unbounded_channel();
        let parallel = self.access.settings.parallel_layers.get();
        let mut downloads = futures::stream::iter(downloads).buffered(parallel).boxed();
        let download = async move {
            while let Some(layer) = downloads.try_next().await? {
                // The receiver ends early only with an error, which ends this loop too.
                let _ = arrived.send(layer);
            }
            Ok::<_, Error>(())
        };
        let unpack = async {
            while let Some((index, blob)) = arrivals.recv().await {
                let (digest, content) = (&layers[index].digest, Note::Holds(&diff_ids[index]));
                // With the digest, because an endless blob that claims to be this layer must not hold up the true one.
                let work = format!("{} {digest}", names[index]);
                let _turn = self.unpacking.take(&work).await;
                // Otherwise a config could claim that a blob of its own is another image's layer.
                if is_missing(index) || !self.blobs.has_note(digest, content) {
                    let counts = serde_json::to_string(&tally).expect("a tally is plain data");
                    let chain = diff_ids[..=index].iter().map(Digest::to_string);
                    let args = Vec::from_iter([counts].into_iter().chain(chain));
                    let output = self.run_step("unpack", &blob, &args).await?;
                    tally = serde_json::from_slice(&output).map_err(|error| {
                        Error::Other(format!("the unpacker printed no counts: {error}"))
                    })?;
                    self.blobs.add_note(digest, content)?;
                }
            }
            Ok::<_, Error>(())
        };
        tokio::try_join!(download, unpack).map(drop)
    }
}

impl Turns {
    async fn take(&self, name: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock().expect("no holder panics");
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(name.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

fn total_size<'a>(blobs: impl Iterator<Item = &'a Descriptor>) -> u64 {
    blobs.fold(0, |sum, blob| sum.saturating_add(blob.size))
}
