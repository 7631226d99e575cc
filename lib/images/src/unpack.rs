//! Unpacking layers into the store.
//!
//! A layer is unpacked over a mount of the layers below it. This runs in a step: a process of its own, whose
//! mount namespace ends with it. The step leaves the layer's bytes to a child in a `jail`.

mod compression;
mod entries;
mod jail;
mod layer;
pub(crate) mod listing;
mod tally;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use fairlead_files::remove_tree_if_any;
use fairlead_oci::{Archive, Digest, Hashing};
use fairlead_privileges::in_child;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use self::tally::Counted;
pub(crate) use self::tally::Tally;
use crate::{Error, Image, cannot, mount_layers};

/// The first arguments that [`step_main`] accepts.
pub const STEPS: [&str; 2] = ["import", "unpack"];
/// The directory of unpacked layers in the store.
pub(crate) const LAYERS_DIR: &str = "layers";
/// Starts the name of a layer that is being unpacked. The step's process id follows.
pub(crate) const UNFINISHED: &str = ".unfinished-";
/// The only layer of an image without layers: overlayfs needs a lower directory.
pub(crate) const EMPTY_LAYER: &str = "empty";

/// Runs a step. The process must have one thread.
///
/// - `import ARCHIVE STORE` unpacks an archive's images, and prints them as JSON.
/// - `unpack BLOB STORE TALLY DIFF_ID…` unpacks the last of these layers. The others must be in the store. `TALLY` has
///   the pull's counts and limits as JSON, and is printed with the layer added.
///
/// # Errors
/// The arguments are wrong, or a layer is damaged or cannot be written.
pub fn step_main(args: &[OsString]) -> Result<(), Error> {
    // The agent's score would have the kernel kill pods first.
    let _not_permitted = fs::write("/proc/self/oom_score_adj", "1000");
    isolate().map_err(|error| Error::Io("make a mount namespace".to_owned(), error))?;
    match args {
        [step, archive, store] if step == "import" => {
            let images = import(Path::new(archive), &Path::new(store).join(LAYERS_DIR))?;
            let json = serde_json::to_string(&images).expect("images are plain data");
            println!("{json}");
            Ok(())
        }
        [step, blob, store, tally, diff_ids @ ..] if step == "unpack" && !diff_ids.is_empty() => {
            let mut tally: Tally = serde_json::from_str(&tally.to_string_lossy())
                .map_err(|error| Error::Other(format!("the tally cannot be read: {error}")))?;
            let diff_ids = diff_ids.iter().map(|id| id.to_string_lossy().parse());
            let diff_ids = diff_ids.collect::<Result<Vec<Digest>, _>>()?;
            let blob = File::open(blob).map_err(cannot("read", Path::new(blob)))?;
            let layers_dir = Path::new(store).join(LAYERS_DIR);
            unpack(blob, &layers_dir, &diff_ids, &mut tally)?;
            let json = serde_json::to_string(&tally).expect("a tally is plain data");
            println!("{json}");
            Ok(())
        }
        _ => Err(Error::Other(format!("not a step for images: {args:?}"))),
    }
}

/// The directories of an image's layers. They are named by chain ID (OCI image-spec, config.md), because a
/// layer's content depends on the layers below: it removes from them, and follows their symlinks.
pub(crate) fn layer_names(diff_ids: &[Digest]) -> Vec<String> {
    let mut chain: Option<Digest> = None;
    let mut names = Vec::new();
    for diff_id in diff_ids {
        let id = match chain {
            None => diff_id.clone(),
            Some(below) => Digest::of(format!("{below} {diff_id}")),
        };
        names.push(id.hex()[..32].to_owned());
        chain = Some(id);
    }
    if names.is_empty() {
        names.push(EMPTY_LAYER.to_owned());
    }
    names
}

fn import(path: &Path, layers_dir: &Path) -> Result<Vec<Image>, Error> {
    let mut archive = Archive::open(path)?;
    let mut images = Vec::new();
    for image in archive.images()? {
        let diff_ids: Vec<_> = image.layers.iter().map(|one| one.diff_id.clone()).collect();
        let layers = layer_names(&diff_ids);
        for (index, layer) in image.layers.iter().enumerate() {
            if !layers_dir.join(&layers[index]).exists() {
                let (blob, mut tally) = (archive.layer(layer)?, Tally::UNLIMITED);
                unpack(blob, layers_dir, &diff_ids[..=index], &mut tally)?;
            }
        }
        images.push(Image {
            id: image.id.to_string(),
            bytes: Some(archive.size(&image)),
            manifest_digest: image.manifest_digest.map(|digest| digest.to_string()),
            names: image.names,
            layers,
            config: image.config,
            ..Image::default()
        });
    }
    Ok(images)
}

fn isolate() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    let flags = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
    mount(None::<&str>, "/", None::<&str>, flags, None::<&str>)?;
    Ok(())
}

/// Unpacks the last layer of `diff_ids`. It gets its name only when it is complete and checked.
fn unpack(
    blob: impl Read,
    layers_dir: &Path,
    diff_ids: &[Digest],
    tally: &mut Tally,
) -> Result<(), Error> {
    let names = layer_names(diff_ids);
    let (name, below) = names.split_last().expect("the list is never empty");
    let diff_id = diff_ids.last().expect("the callers name a layer");
    let unfinished = layers_dir.join(format!("{UNFINISHED}{}", std::process::id()));
    let root = prepare(&unfinished, layers_dir, below).map_err(cannot("prepare", &unfinished))?;
    let counted = in_child(|| {
        tally.limit_memory()?;
        let root = jail::enter(&unfinished, &root)?;
        let mut tar = Hashing::new(Counted(compression::decompress(blob)?, &mut tally.bytes));
        layer::unpack(&mut tar, &root, &mut tally.files)?;
        let found = tar.finish().to_string();
        Ok(serde_json::to_string(&(found, *tally))?)
    });
    let checked = counted
        .and_then(|json| Ok(serde_json::from_str::<(String, Tally)>(&json)?))
        .map_err(|error| Error::Io(format!("unpack {diff_id}"), error))
        .and_then(|(found, counts)| {
            *tally = counts;
            Ok(diff_id.check("a layer's content", found.parse::<Digest>()?)?)
        });
    let finish = || -> io::Result<()> {
        if !below.is_empty() {
            nix::mount::umount(&root)?;
        }
        if checked.is_ok() {
            // After a loss of power, a layer must not have its name without its content.
            rustix::fs::syncfs(File::open(&unfinished)?)?;
            let (upper, destination) = (unfinished.join("upper"), layers_dir.join(name));
            match renameat_with(CWD, &upper, CWD, &destination, RenameFlags::NOREPLACE) {
                // Another step was faster.
                Ok(()) | Err(rustix::io::Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        remove_tree_if_any(&unfinished)
    };
    let finished = finish().map_err(cannot("finish", &unfinished));
    checked.and(finished)
}

/// Returns the directory to unpack into.
fn prepare(unfinished: &Path, layers_dir: &Path, below: &[String]) -> io::Result<PathBuf> {
    let [upper, work, merged] = ["upper", "work", "merged"].map(|name| unfinished.join(name));
    remove_tree_if_any(unfinished)?;
    fs::create_dir_all(&upper)?;
    if below.is_empty() {
        return Ok(upper);
    }
    fs::create_dir(&work)?;
    fs::create_dir(&merged)?;
    // With metacopy, a file's data could stay in a lower layer, where `flatten` does not look.
    let (upper, work) = (upper.display(), work.display());
    let options = format!("upperdir={upper},workdir={work},metacopy=off");
    std::env::set_current_dir(layers_dir)?;
    mount_layers(below, &options, &merged)?;
    Ok(merged)
}
