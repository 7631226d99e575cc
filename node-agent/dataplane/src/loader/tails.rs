//! Fills and pins the array of the programs that are reached by tail calls.
//!
//! The kernel empties such an array once no descriptor or pin refers to it, even if attached
//! programs still use it. So an array is pinned before its programs are attached, and stays pinned
//! until all of them are replaced. Each instance of the programs has its own array, and the map's
//! id in the pin's name tells them apart.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use aya::Ebpf;
use aya::maps::{Map, MapData, ProgramArray};
use fairlead_dataplane_common::Tail;

use super::error::{Error, files, of};
use super::succession::names;
use crate::kernel::sys;

/// Puts the tails of `ebpf` into its array. All but those of sides must be loaded.
pub(super) fn fill(ebpf: &mut Ebpf) -> Result<(), Error> {
    let mut of_sides = Vec::from(Tail::OF_SIDES);
    of_sides.retain(|tail| {
        let program = ebpf.program(tail.program());
        program.is_some_and(|program| program.fd().is_ok())
    });
    for tail in Tail::ALL.into_iter().chain(of_sides) {
        let name = tail.program();
        let program = ebpf.program(name).ok_or(Error::Absent { name })?;
        let program = program.fd().map_err(|source| Error::Program {
            name,
            source: Box::new(source),
        })?;
        let program = program
            .try_clone()
            .map_err(files("duplicate the descriptor of", Path::new(name)))?;
        let name = Tail::MAP;
        let array = ebpf.map_mut(name).ok_or(Error::Absent { name })?;
        ProgramArray::try_from(array)
            .and_then(|mut array| array.set(tail as u32, &program, 0))
            .map_err(of(name))?;
    }
    Ok(())
}

/// Pins the array of `ebpf` in `directory`, beside those of earlier instances. Safe to repeat.
pub(super) fn pin(ebpf: &Ebpf, directory: &Path) -> Result<(), Error> {
    let (array, name) = array(ebpf)?;
    let path = directory.join(name);
    unless_present(sys::pin(array.fd().as_fd(), &path)).map_err(files("pin map", &path))
}

/// Removes the arrays of earlier instances from `directory`. No hook may still have their programs.
pub(super) fn unpin_earlier(ebpf: &Ebpf, directory: &Path) -> Result<(), Error> {
    let (_, own) = array(ebpf)?;
    let mut earlier = pinned(directory)?;
    earlier.retain(|name| *name != own);
    if !earlier.is_empty() {
        // A packet may still be in a replaced program, before its tail call.
        sys::wait_for_programs();
    }
    for name in earlier {
        let path = directory.join(name);
        fs::remove_file(&path).map_err(files("remove", &path))?;
    }
    Ok(())
}

/// The array of `ebpf`, and the name of its pin.
fn array(ebpf: &Ebpf) -> Result<(&MapData, String), Error> {
    let name = Tail::MAP;
    let Some(Map::ProgramArray(array)) = ebpf.map(name) else {
        return Err(Error::Absent { name });
    };
    let id = array.info().map_err(of(name))?.id();
    Ok((array, format!("{name}-{id}")))
}

/// The names of the arrays that are pinned in `directory`.
fn pinned(directory: &Path) -> Result<Vec<String>, Error> {
    let mut names = names(directory)?;
    names.retain(|name| name.starts_with(Tail::MAP));
    Ok(names)
}

/// Accepts that a pin exists already. Its name has the map's id, so it is a pin of the same map.
fn unless_present(pinned: io::Result<()>) -> io::Result<()> {
    match pinned {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}
