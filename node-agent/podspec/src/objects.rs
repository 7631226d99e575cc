//! The ConfigMaps and Secrets that pods of this node refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::{
    ByteString, Metadata,
    api::core::v1::{ConfigMap, Pod, Secret},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use crate::StorageObjects;

/// All of them, by namespace and name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Objects {
    config_maps: BTreeMap<(String, String), Shared<ConfigMap>>,
    secrets: BTreeMap<(String, String), Shared<Secret>>,
    /// The objects behind persistent volumes.
    pub storage: StorageObjects,
    /// The namespaces that are tenants'.
    tenants: BTreeSet<String>,
}

/// An object that several versions of [`Objects`] may hold.
#[derive(Clone, Debug)]
struct Shared<K>(Arc<K>);

/// `Arc` itself would compare the contents even of one and the same object, because `K` is not `Eq`.
impl<K: PartialEq> PartialEq for Shared<K> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

/// A reference that leads nowhere: `CreateContainerConfigError` or a volume that waits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// The object does not exist.
    #[error("{kind} {name:?} not found")]
    NotFound {
        /// See [`Source::kind`].
        kind: &'static str,
        /// The object's name.
        name: String,
    },
    /// The object lacks a key.
    #[error("couldn't find key {key} in {kind} {name:?}")]
    NoKey {
        /// See [`Source::kind`].
        kind: &'static str,
        /// The object's name.
        name: String,
        /// The missing key.
        key: String,
    },
    /// A variable refers to binary data.
    #[error("key {key} of {kind} {name:?} is not UTF-8 text")]
    NotText {
        /// See [`Source::kind`].
        kind: &'static str,
        /// The object's name.
        name: String,
        /// The key of the data.
        key: String,
    },
    /// The file of a `fileKeyRef` is missing or malformed, or lacks the key.
    #[error("file {path:?} in volume {volume:?}: {why}")]
    File {
        /// The volume's name.
        volume: String,
        /// The path within the volume.
        path: String,
        /// What is wrong. It quotes nothing of the file.
        why: String,
    },
    /// The downward API has no such field.
    #[error("field {0:?} of a pod is not offered to its containers")]
    Field(String),
    /// The variables for Services are not known yet.
    #[error("this node has not been told the cluster's Services yet")]
    Services,
    /// A [`Budget`](crate::Budget) is used up.
    #[error("{what} exceed the limit of {kib} KiB: {advice}")]
    Limit {
        /// The kind of content that was charged.
        what: &'static str,
        /// The limit.
        kib: usize,
        /// The remedy for the pod's owner.
        advice: &'static str,
    },
}

/// Which of the two kinds a reference means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A ConfigMap in the pod's namespace.
    ConfigMap,
    /// A Secret in the pod's namespace.
    Secret,
}

/// The two maps of a ConfigMap or a Secret.
type Maps<'a> = (
    Option<&'a BTreeMap<String, String>>,
    Option<&'a BTreeMap<String, ByteString>>,
);

fn by_name<K: Metadata<Ty = ObjectMeta>>(
    objects: impl IntoIterator<Item = Arc<K>>,
) -> BTreeMap<(String, String), Shared<K>> {
    let named = objects.into_iter().filter_map(|object| {
        let metadata = object.metadata();
        Some((
            (metadata.namespace.clone()?, metadata.name.clone()?),
            Shared(object),
        ))
    });
    named.collect()
}

impl Source {
    /// The kind as kubelet's messages spell it.
    pub fn kind(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
        }
    }

    fn not_found(self, name: &str) -> ReferenceError {
        ReferenceError::NotFound {
            kind: self.kind(),
            name: name.to_owned(),
        }
    }
}

impl Objects {
    /// Collects objects; one without a name or namespace is nobody's and left out.
    pub fn new(
        config_maps: impl IntoIterator<Item = ConfigMap>,
        secrets: impl IntoIterator<Item = Secret>,
    ) -> Self {
        Self::sharing(
            config_maps.into_iter().map(Arc::new),
            secrets.into_iter().map(Arc::new),
        )
    }

    /// Like [`Objects::new`], for objects that other versions hold too.
    pub fn sharing(
        config_maps: impl IntoIterator<Item = Arc<ConfigMap>>,
        secrets: impl IntoIterator<Item = Arc<Secret>>,
    ) -> Self {
        Self {
            config_maps: by_name(config_maps),
            secrets: by_name(secrets),
            ..Self::default()
        }
    }

    /// Adds the claims and volumes of the node.
    #[must_use]
    pub fn with_storage(self, storage: StorageObjects) -> Self {
        Self { storage, ..self }
    }

    /// Adds the names of the namespaces that are tenants'.
    #[must_use]
    pub fn with_tenants(self, namespaces: impl IntoIterator<Item = String>) -> Self {
        let tenants = namespaces.into_iter().collect();
        Self { tenants, ..self }
    }

    /// The pod's namespace, if that is a tenant's.
    pub fn tenant_of(&self, pod: &Pod) -> Option<&str> {
        let namespace = pod.metadata.namespace.as_ref()?;
        self.tenants.get(namespace).map(String::as_str)
    }

    /// The API server lets no key be in both maps.
    fn maps(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
    ) -> Result<Maps<'_>, ReferenceError> {
        let key = (namespace.to_owned(), name.to_owned());
        let maps = match source {
            Source::ConfigMap => (self.config_maps.get(&key))
                .map(|Shared(object)| (object.data.as_ref(), object.binary_data.as_ref())),
            Source::Secret => (self.secrets.get(&key))
                .map(|Shared(object)| (object.string_data.as_ref(), object.data.as_ref())),
        };
        maps.ok_or_else(|| source.not_found(name))
    }

    /// Everything an object holds.
    pub fn entries(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
    ) -> Result<BTreeMap<&str, &[u8]>, ReferenceError> {
        let (text, binary) = self.maps(source, namespace, name)?;
        let (text, binary) = (text.into_iter().flatten(), binary.into_iter().flatten());
        let text = text.map(|(key, value)| (key.as_str(), value.as_bytes()));
        let binary = binary.map(|(key, value)| (key.as_str(), value.0.as_slice()));
        Ok(binary.chain(text).collect())
    }

    /// One entry.
    pub fn entry(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
        key: &str,
    ) -> Result<&[u8], ReferenceError> {
        let (text, binary) = self.maps(source, namespace, name)?;
        let text = text.and_then(|all| all.get(key)).map(String::as_bytes);
        let found = text.or_else(|| Some(binary?.get(key)?.0.as_slice()));
        found.ok_or_else(|| ReferenceError::NoKey {
            kind: source.kind(),
            name: name.to_owned(),
            key: key.to_owned(),
        })
    }

    /// The uid of a Secret, if the node has it.
    pub fn secret_uid(&self, namespace: &str, name: &str) -> Option<String> {
        let secret = self.secrets.get(&(namespace.to_owned(), name.to_owned()))?;
        secret.0.metadata.uid.clone()
    }

    /// One entry, as text.
    pub fn text(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
        key: &str,
    ) -> Result<&str, ReferenceError> {
        let bytes = self.entry(source, namespace, name, key)?;
        str::from_utf8(bytes).map_err(|_| ReferenceError::NotText {
            kind: source.kind(),
            name: name.to_owned(),
            key: key.to_owned(),
        })
    }
}
