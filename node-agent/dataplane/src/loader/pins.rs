//! The pinned maps of one directory.

use std::{
    fs, io,
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
};

use aya::maps::MapData;

use super::error::{Error, files, of};
use super::succession::names;
use crate::kernel::sys;

/// Each of `names` with its path in `directory`.
pub(super) fn pins_in(
    directory: &Path,
    names: &'static [&'static str],
) -> impl Iterator<Item = (&'static str, PathBuf)> + use<> {
    let directory = directory.to_owned();
    names.iter().map(move |name| (*name, directory.join(name)))
}

/// Pins `object` as `name` in `directory`. An earlier pin of that name is replaced atomically.
pub(super) fn replace_pin(
    object: BorrowedFd<'_>,
    directory: &Path,
    name: &str,
) -> Result<(), Error> {
    let (path, new) = (directory.join(name), directory.join(format!("{name}-new")));
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(files("remove", &new)(error));
        }
        Ok(()) | Err(_) => {}
    }
    sys::pin(object, &new).map_err(files("pin", &new))?;
    fs::rename(&new, &path).map_err(files("rename to", &path))
}

/// Creates the directory `to`, and pins there all that is pinned in `from`.
pub(super) fn copy_pins(from: &Path, to: &Path) -> Result<(), Error> {
    fs::create_dir(to).map_err(files("create", to))?;
    for name in names(from)? {
        let path = to.join(&name);
        fs::hard_link(from.join(&name), &path).map_err(files("pin", &path))?;
    }
    Ok(())
}

/// The capacity of the map `name` in the directory `pins`, if it exists.
pub(crate) fn pinned_capacity(pins: &Path, name: &'static str) -> Result<Option<u32>, Error> {
    let info = open_pinned(pins, name)?.map(|map| map.info()).transpose();
    Ok(info.map_err(of(name))?.map(|info| info.max_entries()))
}

/// The map `name` in the directory `pins`, if it exists.
pub(super) fn open_pinned(pins: &Path, name: &'static str) -> Result<Option<MapData>, Error> {
    let path = pins.join(name);
    let found = sys::pinned(&path).map_err(files("open map", &path))?;
    found.map(MapData::from_fd).transpose().map_err(of(name))
}
