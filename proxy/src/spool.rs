//! The disk space for bodies that are collected, which the namespaces share.

use std::{
    collections::HashMap,
    fs::File,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use nix::{
    fcntl::{OFlag, openat},
    sys::stat::Mode,
};

/// For all bodies together. A namespace gets no more than stays free, so one alone gets half.
pub(crate) const BYTES_MAX: u64 = 2 << 30;

pub(crate) struct Spool {
    folder: File,
    /// By namespace. None is listed with 0.
    held_bytes: Mutex<HashMap<String, u64>>,
}

/// One body's space, until it is dropped.
pub(crate) struct Space {
    spool: Arc<Spool>,
    namespace: String,
    bytes: u64,
}

impl Spool {
    pub(crate) fn new(folder: File) -> Arc<Self> {
        let held_bytes = Mutex::default();
        Arc::new(Self { folder, held_bytes })
    }

    /// A file without a name, so that nothing stays if the process is killed.
    pub(crate) async fn create(self: &Arc<Self>) -> io::Result<tokio::fs::File> {
        let spool = Arc::clone(self);
        let flags = OFlag::O_TMPFILE | OFlag::O_RDWR | OFlag::O_CLOEXEC;
        let open = move || openat(&spool.folder, ".", flags, Mode::S_IRUSR | Mode::S_IWUSR);
        Ok(File::from(tokio::task::spawn_blocking(open).await??).into())
    }

    /// An empty space.
    pub(crate) fn space(self: &Arc<Self>, namespace: &str) -> Space {
        Space {
            spool: Arc::clone(self),
            namespace: namespace.to_owned(),
            bytes: 0,
        }
    }

    fn held_bytes(&self) -> MutexGuard<'_, HashMap<String, u64>> {
        self.held_bytes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Space {
    /// Returns whether the namespace may have `bytes` more.
    pub(crate) fn grow(&mut self, bytes: u64) -> bool {
        let mut held = self.spool.held_bytes();
        let own = held.get(&self.namespace).unwrap_or(&0) + bytes;
        let fits = own + held.values().sum::<u64>() + bytes <= BYTES_MAX;
        if fits {
            held.insert(self.namespace.clone(), own);
            self.bytes += bytes;
        }
        fits
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let mut held = self.spool.held_bytes();
        if let Some((namespace, own)) = held.remove_entry(&self.namespace)
            && own > self.bytes
        {
            held.insert(namespace, own - self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_at_its_limit_leaves_space_for_the_others() {
        let spool = Spool::new(File::open("/").unwrap());
        let [mut first, mut second, mut other] = ["a", "a", "b"].map(|one| spool.space(one));
        assert!(first.grow(BYTES_MAX / 2));
        assert!(!second.grow(1));
        assert!(other.grow(BYTES_MAX / 4));
        drop(first);
        assert!(second.grow(BYTES_MAX / 4));
        drop((second, other));
        assert!(spool.held_bytes().is_empty());
    }
}
