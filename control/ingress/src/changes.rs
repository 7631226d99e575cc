//! The changes between two compilations.

use fairlead_objects::{Cache, ObjectName};

use crate::service::Scheme;

/// The cache of this compilation, and that of the previous one. The first compilation follows an empty cache.
#[derive(Clone, Copy)]
pub(crate) struct Changes<'a> {
    pub(crate) before: &'a Cache,
    pub(crate) now: &'a Cache,
}

impl<'a> Changes<'a> {
    /// The Services that came, went, or changed their spec or their scheme.
    pub(crate) fn services(self) -> impl Iterator<Item = &'a ObjectName> {
        let changed = self.now.services.since(&self.before.services);
        changed
            .filter(|(_, old, new)| {
                old.map(|old| (&old.spec, Scheme::of(old)))
                    != new.map(|new| (&new.spec, Scheme::of(new)))
            })
            .map(|(name, _, _)| name)
    }

    /// The Secrets that came, went or changed.
    pub(crate) fn secrets(self) -> impl Iterator<Item = ObjectName> + 'a {
        self.others("/registry/core/secrets/")
    }

    /// The ConfigMaps that came, went or changed.
    pub(crate) fn config_maps(self) -> impl Iterator<Item = ObjectName> + 'a {
        self.others("/registry/core/configmaps/")
    }

    /// The Middlewares of Traefik that came, went or changed.
    pub(crate) fn middlewares(self) -> impl Iterator<Item = ObjectName> + 'a {
        let older = self.others("/registry/traefik.containo.us/middlewares/");
        self.others("/registry/traefik.io/middlewares/")
            .chain(older)
    }

    fn others(self, prefix: &'static str) -> impl Iterator<Item = ObjectName> + 'a {
        let keys = self.now.others.since(&self.before.others);
        keys.filter_map(move |key| {
            let (namespace, name) = key.as_str().strip_prefix(prefix)?.split_once('/')?;
            Some(ObjectName::new(namespace, name))
        })
    }
}
