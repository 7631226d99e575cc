//! The images of a node, and which of them a pod may use without asking a registry.

mod collect;
mod import;
mod index;
mod pull;
mod space;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fs, io};

use fairlead_files::remove_tree_if_any;
use fairlead_oci::Reference;
use jiff::Timestamp;
use tokio::process::Command;
use tokio::sync::watch;

pub use self::collect::{COLLECT_INTERVAL, FullDisk, is_fuller_than};
pub(crate) use self::import::{archives_in, is_archive};
pub(crate) use self::index::{FILE as INDEX_FILE, Index};
use crate::blobs::Blobs;
use crate::sources::Access;
use crate::unpack::{EMPTY_LAYER, LAYERS_DIR};
use crate::{Error, Image, Login, PullSecret, Settings, blocking, cannot};

/// In a node's data directory: the archives to import.
pub(crate) const ARCHIVES_DIR: &str = "images";
/// In a node's data directory: the index, the blobs and the layers.
pub(crate) const STORE_DIR: &str = "store";

/// Lists the layers of all containers that exist on the node.
pub type LayersInUse = Arc<dyn Fn() -> io::Result<BTreeSet<String>> + Send + Sync>;

/// A node's store of images.
///
/// It hands out images in an `Arc`, and keeps their layers as long as a clone exists. Keep the clone until
/// [`LayersInUse`] reports the container.
pub struct Images {
    archives: PathBuf,
    dir: PathBuf,
    /// The program and arguments that lead to [`step_main`](crate::step_main).
    step: Vec<OsString>,
    access: Access,
    blobs: Blobs,
    in_use: LayersInUse,
    state: Mutex<State>,
    /// Held while archives are imported. Their layers are in no index yet.
    importing: tokio::sync::Mutex<()>,
    /// Held while unused files are chosen. A pull takes it to lease its layers, and can then rely on them.
    sweeping: tokio::sync::Mutex<()>,
    /// Held while the chosen layers are deleted.
    removing: tokio::sync::Mutex<()>,
    /// Keeps pulls from unpacking the same layer twice.
    unpacking: pull::Turns,
    changed: watch::Sender<u64>,
    full_disk: FullDisk,
    /// See [`Self::set_promised_bytes`].
    promised_bytes: AtomicU64,
}

struct State {
    index: Index,
    /// The images that were handed out, or are being pulled.
    leases: Vec<Weak<Image>>,
}

/// An `imagePullPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Ask the registry each time. Imported images are exempt.
    Always,
    /// Pull only what is missing.
    IfNotPresent,
    /// Never pull.
    Never,
}

/// What a pod asks for.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The image, as the pod names it.
    pub name: String,
    /// When to pull it.
    pub policy: Policy,
    /// The pod's credentials. Its containers share them.
    pub secrets: Arc<[PullSecret]>,
    /// The pod's namespace, if that is a tenant's.
    pub tenant: Option<String>,
}

/// One name in the store.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The complete name.
    pub name: String,
    /// What it means.
    pub image: Image,
    /// Whether it came from an archive.
    pub is_imported: bool,
    /// Whether pods need a pull secret to use it.
    pub is_private: bool,
    /// Whether a container uses it.
    pub is_in_use: bool,
}

impl Images {
    /// Opens or makes the store in a node's data directory.
    ///
    /// # Errors
    /// A setting is wrong, or the store cannot be read or made.
    pub fn open(
        data_dir: &Path,
        settings: Settings,
        step: Vec<OsString>,
        in_use: LayersInUse,
    ) -> Result<Self, Error> {
        let access = Access::new(data_dir, settings)?;
        let (archives, dir) = (data_dir.join(ARCHIVES_DIR), data_dir.join(STORE_DIR));
        for path in [&archives, &dir.join(LAYERS_DIR).join(EMPTY_LAYER)] {
            fs::create_dir_all(path).map_err(cannot("make", path))?;
        }
        let state = State {
            index: Index::load(&dir)?,
            leases: Vec::new(),
        };
        Ok(Self {
            blobs: Blobs::open(&dir)?,
            archives,
            dir,
            step,
            access,
            in_use,
            state: Mutex::new(state),
            full_disk: FullDisk::default(),
            promised_bytes: AtomicU64::new(0),
            importing: tokio::sync::Mutex::default(),
            sweeping: tokio::sync::Mutex::default(),
            removing: tokio::sync::Mutex::default(),
            unpacking: pull::Turns::default(),
            changed: watch::Sender::new(0),
        })
    }

    /// The directory of unpacked layers.
    pub fn layers_dir(&self) -> PathBuf {
        self.dir.join(LAYERS_DIR)
    }

    /// The bytes of layers and configs that were received since the store was opened.
    pub fn downloaded_bytes(&self) -> u64 {
        self.blobs.downloaded.load(Ordering::Relaxed)
    }

    /// Changes whenever an image has arrived.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Imports archives as they appear, and collects garbage. Never returns.
    pub async fn maintain(&self) {
        tokio::join!(self.watch_archives(), self.watch_disk());
    }

    /// The image, if the request may use it without a pull.
    ///
    /// # Errors
    /// The name is malformed.
    pub async fn present(&self, request: &Request) -> Result<Option<Arc<Image>>, Error> {
        let name: Reference = request.name.parse()?;
        let find = || {
            let mut state = self.state();
            let image = state.index.find(&name, request, Timestamp::now())?;
            Some(state.lease(image))
        };
        if let Some(image) = find() {
            return Ok(Some(image));
        }
        // Its archive may have arrived this moment, or be in the middle of its import.
        self.scan().await;
        Ok(find())
    }

    /// The logins to try for an image, in order. `None` is the anonymous one.
    ///
    /// # Errors
    /// The name is malformed, or the node may not pull it.
    pub async fn logins(
        &self,
        name: &str,
        secrets: &[PullSecret],
    ) -> Result<Vec<Option<Login>>, Error> {
        let (location, mut problems) = (name.parse::<Reference>()?.location(), Vec::new());
        self.access.check_allowed(&location)?;
        let logins = self.access.logins(&location, secrets, &mut problems).await;
        for problem in problems {
            tracing::warn!(problem, "cannot get the node's credentials");
        }
        let logins = logins.into_iter().map(|(_, credential)| {
            credential.map(|credential| Login {
                pair: credential.basic().trim_start_matches("Basic ").to_owned(),
                identity_token: credential.identity_token,
            })
        });
        Ok(logins.collect())
    }

    /// Lays out an image's files in the new directory `target`, which must be mounted read-only.
    ///
    /// # Errors
    /// The directory cannot be written, or `is_cancelled` has returned true. That is asked before each file.
    pub async fn flatten(
        &self,
        image: Arc<Image>,
        target: PathBuf,
        is_cancelled: impl Fn() -> bool + Send + 'static,
    ) -> Result<(), Error> {
        let dir = self.layers_dir();
        blocking(move || {
            let layers: Vec<_> = image.layers.iter().map(|name| dir.join(name)).collect();
            crate::flatten::flatten(&layers, &target, &is_cancelled)
                .map_err(cannot("lay out", &target))
        })
        .await
    }

    /// Lists all names, imported ones first.
    ///
    /// # Errors
    /// The node's containers cannot be listed.
    pub async fn list(&self) -> Result<Vec<Listed>, Error> {
        let in_use = self.layers_in_use().await?;
        Ok(self.state().index.list(&in_use))
    }

    /// Removes a name, and an archive that has no other names left. Containers keep their layers.
    ///
    /// # Errors
    /// The store has no such name, or files cannot be removed.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let name = name.parse::<Reference>()?.to_string();
        let removed = self.change(|index| index.remove(&name));
        let (image, archives) =
            removed.ok_or_else(|| Error::Other(format!("{name} is not on this node")))?;
        for path in archives.iter().map(|file| self.archives.join(file)) {
            remove_tree_if_any(&path).map_err(cannot("remove", &path))?;
        }
        self.sweep(collect::Spare::RecentExcept(image.blobs)).await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the index, and saves it.
    fn change<T>(&self, change: impl FnOnce(&mut Index) -> T) -> T {
        let mut state = self.state();
        let outcome = change(&mut state.index);
        if let Err(error) = state.index.save(&self.dir) {
            // Only a restarted agent would notice, and import or pull again.
            tracing::warn!(%error, "cannot write the image index");
        }
        outcome
    }

    fn announce(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    async fn layers_in_use(&self) -> Result<BTreeSet<String>, Error> {
        let in_use = Arc::clone(&self.in_use);
        blocking(move || in_use().map_err(|error| Error::Io("list containers".to_owned(), error)))
            .await
    }

    /// Runs a step on `file`, and returns its output.
    async fn run_step(&self, step: &str, file: &Path, more: &[String]) -> Result<Vec<u8>, Error> {
        let Some((program, args)) = self.step.split_first() else {
            return Err(Error::Other("no program unpacks layers".to_owned()));
        };
        let mut command = Command::new(program);
        command.args(args).arg(step).arg(file).arg(&self.dir);
        command.args(more).stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await;
        let output = output.map_err(cannot("start", Path::new(program)))?;
        match String::from_utf8_lossy(&output.stderr).trim() {
            _ if output.status.success() => Ok(output.stdout),
            "" => Err(Error::Other(format!("{step} ended with {}", output.status))),
            message => Err(Error::Other(message.to_owned())),
        }
    }
}

impl State {
    fn lease(&mut self, image: Image) -> Arc<Image> {
        let image = Arc::new(image);
        self.leases.retain(|lease| lease.strong_count() > 0);
        self.leases.push(Arc::downgrade(&image));
        image
    }
}
