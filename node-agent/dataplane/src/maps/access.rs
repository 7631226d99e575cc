//! Basic map operations whose errors name the map.

use std::io;

use aya::Pod;
use aya::maps::{HashMap as HashTable, MapData, MapError};

use super::error::Error;
use super::slots::Slots;

pub(super) fn write<V: Pod>(
    slots: &mut Slots<V>,
    name: &'static str,
    first: u32,
    values: &[V],
) -> Result<(), Error> {
    slots.write(first, values).map_err(Error::of("write", name))
}

pub(super) fn collect<K, V, C: FromIterator<(K, V)>>(
    entries: impl Iterator<Item = Result<(K, V), MapError>>,
    name: &'static str,
) -> Result<C, Error> {
    entries
        .collect::<Result<C, _>>()
        .map_err(Error::of("read", name))
}

pub(super) fn insert<K: Pod, V: Pod>(
    table: &mut HashTable<MapData, K, V>,
    name: &'static str,
    key: K,
    value: V,
) -> Result<(), Error> {
    table
        .insert(&key, &value, 0)
        .map_err(Error::of("write", name))
}

pub(super) fn remove<K: Pod, V: Pod>(
    table: &mut HashTable<MapData, K, V>,
    name: &'static str,
    key: &K,
) -> Result<(), Error> {
    absent_is_fine(table.remove(key), name)
}

pub(super) fn absent_is_fine(
    result: Result<(), MapError>,
    name: &'static str,
) -> Result<(), Error> {
    match result {
        Err(MapError::KeyNotFound) => Ok(()),
        Err(MapError::SyscallError(e)) if e.io_error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(Error::of("remove from", name)),
    }
}
