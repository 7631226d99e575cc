use std::{
    collections::HashSet,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use bytes::Bytes;
use fairlead_api::{Revision, catalog::Catalog};
use fairlead_registry::{Registry, key_prefix};
use fairlead_store::{Event, Key, Snapshot, Store, WatchError};
use tokio::sync::watch;
use tracing::{error, warn};

use crate::{Cache, Change};

const PREFIX: &str = "/registry/";

/// Keeps a [`Cache`] current from the store's watch, in process: no copy of the bytes, no wire.
#[derive(Clone)]
pub struct Informer {
    shared: Arc<Shared>,
}

struct Shared {
    store: Store,
    registry: Registry,
    cache: RwLock<Cache>,
    revision: watch::Sender<Revision>,
    /// Whether the observer knows only a part of a list.
    is_listing: watch::Sender<bool>,
}

impl Informer {
    /// An informer with an empty cache; [`run`](Self::run) fills it.
    pub fn new(store: Store, registry: Registry) -> Self {
        let shared = Shared {
            store,
            registry,
            cache: RwLock::new(Cache::default()),
            revision: watch::Sender::new(Revision(0)),
            is_listing: watch::Sender::new(true),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// The cache as it is now, in constant time.
    pub fn cache(&self) -> Cache {
        self.shared
            .cache
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Waits until the cache holds the write of `revision`, so that a controller never plans
    /// without having seen what it did last.
    pub async fn reached(&self, revision: Revision) {
        let mut seen = self.shared.revision.subscribe();
        // The sender lives as long as `self`.
        let _ = seen.wait_for(|at| *at >= revision).await;
    }

    /// Waits until the observer has been told all of the latest list. A list comes in the order of keys, so state
    /// that is built from a part of it is one that the cluster never had.
    pub async fn listed(&self) {
        let mut is_listing = self.shared.is_listing.subscribe();
        // The sender lives as long as `self`.
        let _ = is_listing.wait_for(|is_listing| !is_listing).await;
    }

    /// Lists, then watches until the store closes, telling `observe` of every change after the cache holds it.
    /// When the watch falls off the store's window, it lists again: what changed meanwhile is seen as one change an
    /// object. When a kind comes or goes, so do its objects.
    pub async fn run(&self, mut observe: impl FnMut(&Change) + Send) {
        let mut kinds = self.shared.registry.subscribe();
        let mut catalog = self.shared.registry.catalog();
        loop {
            let previous = std::mem::replace(&mut catalog, kinds.borrow_and_update().clone());
            let listed = self.listing(|| self.list(&previous, &catalog, &mut observe));
            let mut watch = match self.shared.store.watch(PREFIX, listed) {
                Ok(watch) => watch,
                Err(cause) => {
                    warn!(%cause, %listed, "watch could not start where the list ended; listing again");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    continue;
                }
            };
            loop {
                let next = tokio::select! {
                    biased;
                    _ = kinds.changed() => {
                        let Ok(snapshot) = self.shared.store.snapshot_at(watch.revision()) else { break };
                        let previous = std::mem::replace(&mut catalog, kinds.borrow_and_update().clone());
                        self.listing(|| self.change_kinds(&previous, &catalog, &snapshot, &mut observe));
                        continue;
                    }
                    next = watch.next() => next,
                };
                match next {
                    Ok(event) => self.take(&catalog, &event, &mut observe),
                    Err(WatchError::Closed) => return,
                    Err(cause @ WatchError::Expired) => {
                        warn!(%cause, "listing again");
                        break;
                    }
                }
            }
        }
    }

    fn listing<T>(&self, list: impl FnOnce() -> T) -> T {
        self.shared.is_listing.send_replace(true);
        let listed = list();
        self.shared.is_listing.send_replace(false);
        listed
    }

    /// Replaces the content of the cache, which was filled with the kinds of `previous`.
    fn list(
        &self,
        previous: &Catalog,
        catalog: &Catalog,
        observe: &mut (impl FnMut(&Change) + Send),
    ) -> Revision {
        let snapshot = self.shared.store.snapshot();
        let mut gone: HashSet<_> = self.cache().keys().into_iter().collect();
        let mut changes = Vec::new();
        {
            let mut cache = self
                .shared
                .cache
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            for entry in snapshot.range(PREFIX, None) {
                match cache.apply(catalog, &entry.key, Some(&entry.value), entry.revision) {
                    Ok(None) => continue,
                    Ok(Some(change)) => changes.push(change),
                    Err(cause) => error!(key = %entry.key, %cause, "an object cannot be decoded"),
                }
                gone.remove(&entry.key);
            }
            for key in gone {
                changes.extend(
                    cache
                        .apply(previous, &key, None, snapshot.revision())
                        .ok()
                        .flatten(),
                );
            }
            cache.observed(snapshot.revision());
        }
        for change in &changes {
            observe(change);
        }
        self.shared.revision.send_replace(snapshot.revision());
        snapshot.revision()
    }

    /// Lists only the kinds in which two catalogs differ. `snapshot` is the state that the cache holds.
    fn change_kinds(
        &self,
        previous: &Catalog,
        catalog: &Catalog,
        snapshot: &Snapshot,
        observe: &mut (impl FnMut(&Change) + Send),
    ) {
        let gone = previous
            .stored()
            .filter(|kind| catalog.by_plural(&kind.group, &kind.plural).is_none());
        for kind in gone {
            for entry in snapshot.range(&key_prefix(kind, None), None) {
                self.apply(previous, &entry.key, None, snapshot.revision(), observe);
            }
        }
        for kind in catalog.stored().filter(|kind| !previous.contains(kind)) {
            for entry in snapshot.range(&key_prefix(kind, None), None) {
                self.apply(
                    catalog,
                    &entry.key,
                    Some(&entry.value),
                    entry.revision,
                    observe,
                );
            }
        }
    }

    fn take(&self, catalog: &Catalog, event: &Event, observe: &mut (impl FnMut(&Change) + Send)) {
        let Some(entry) = event.current.as_ref().or(event.previous.as_ref()) else {
            return;
        };
        let value = event.current.as_ref().map(|entry| &entry.value);
        self.apply(catalog, &entry.key, value, event.revision, observe);
        self.shared.revision.send_replace(event.revision);
    }

    fn apply(
        &self,
        catalog: &Catalog,
        key: &Key,
        value: Option<&Bytes>,
        revision: Revision,
        observe: &mut (impl FnMut(&Change) + Send),
    ) {
        let applied = self
            .shared
            .cache
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .apply(catalog, key, value, revision);
        match applied {
            Ok(Some(change)) => observe(&change),
            Ok(None) => {}
            Err(cause) => error!(%key, %cause, "an object cannot be decoded"),
        }
    }
}
