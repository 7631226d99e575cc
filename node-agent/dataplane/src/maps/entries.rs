//! Reads a hash map in batches through a separate descriptor. This needs no lock, and the programs
//! keep using the map.

use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use aya::Pod;

use crate::kernel::sys;

/// Entries per system call. The limit keeps each call short.
const BATCH: usize = 4_096;

/// See the [module](self).
pub struct Entries<K, V> {
    fd: Arc<OwnedFd>,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Clone for Entries<K, V> {
    fn clone(&self) -> Self {
        Self {
            fd: Arc::clone(&self.fd),
            types: PhantomData,
        }
    }
}

impl<K, V> fmt::Debug for Entries<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").finish_non_exhaustive()
    }
}

impl<K: Pod, V: Pod> Entries<K, V> {
    /// Duplicates `fd`. The map's keys and values must be of types `K` and `V`.
    pub(crate) fn of(fd: BorrowedFd<'_>) -> io::Result<Self> {
        Ok(Self {
            fd: Arc::new(fd.try_clone_to_owned()?),
            types: PhantomData,
        })
    }

    /// Calls `visit` with each batch of entries. Entries added or removed concurrently may or may
    /// not appear.
    pub fn for_each_batch(&self, mut visit: impl FnMut(&[(K, V)])) -> io::Result<()> {
        let mut cursor = None;
        loop {
            let (entries, next) = sys::read_hash(self.fd.as_fd(), cursor, BATCH)?;
            visit(&entries);
            match next {
                Some(_) => cursor = next,
                None => return Ok(()),
            }
        }
    }

    /// The value of `key`, if there is one.
    pub fn get(&self, key: &K) -> io::Result<Option<V>> {
        sys::look_up(self.fd.as_fd(), key)
    }

    /// Adds an entry unless the key exists.
    pub fn add(&self, key: &K, value: &V) -> io::Result<()> {
        sys::add(self.fd.as_fd(), key, value)
    }

    /// Removes an entry, if it exists.
    pub fn remove(&self, key: &K) -> io::Result<()> {
        sys::remove(self.fd.as_fd(), key)
    }

    /// Removes the entry of `key` if it `is_over`. Returns whether it did.
    pub fn remove_if(&self, key: &K, is_over: impl Fn(&V) -> bool) -> io::Result<bool> {
        if !self.get(key)?.is_some_and(|value| is_over(&value)) {
            return Ok(false);
        }
        self.remove(key)?;
        Ok(true)
    }
}
