//! The ConfigMaps and Secrets that pods of this node refer to.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    ByteString, Metadata,
    api::core::v1::{ConfigMap, Pod, Secret},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use crate::StorageObjects;

/// All of them, by namespace and name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Objects {
    config_maps: BTreeMap<(String, String), ConfigMap>,
    secrets: BTreeMap<(String, String), Secret>,
    /// The objects behind persistent volumes.
    pub storage: StorageObjects,
    /// The namespaces that are tenants'.
    tenants: BTreeSet<String>,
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
    /// The variables and all that refers to them would exceed this many MiB.
    #[error(
        "the variables, arguments and mount paths of a container may take {0} MiB once they are expanded: shorten them"
    )]
    TooLarge(usize),
    /// The variables for Services are not known yet.
    #[error("this node has not been told the cluster's Services yet")]
    Services,
}

/// Which of the two kinds a reference means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A ConfigMap in the pod's namespace.
    ConfigMap,
    /// A Secret in the pod's namespace.
    Secret,
}

fn by_name<K: Metadata<Ty = ObjectMeta>>(
    objects: impl IntoIterator<Item = K>,
) -> BTreeMap<(String, String), K> {
    let named = objects.into_iter().filter_map(|object| {
        let metadata = object.metadata();
        Some((
            (metadata.namespace.clone()?, metadata.name.clone()?),
            object,
        ))
    });
    named.collect()
}

fn text_at<'a>(data: Option<&'a BTreeMap<String, String>>, key: &str) -> Option<&'a [u8]> {
    Some(data?.get(key)?.as_bytes())
}

fn bytes_at<'a>(data: Option<&'a BTreeMap<String, ByteString>>, key: &str) -> Option<&'a [u8]> {
    Some(data?.get(key)?.0.as_slice())
}

impl Source {
    /// The kind as kubelet's messages spell it.
    pub fn kind(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
        }
    }
}

impl Objects {
    /// Collects objects; one without a name or namespace is nobody's and left out.
    pub fn new(
        config_maps: impl IntoIterator<Item = ConfigMap>,
        secrets: impl IntoIterator<Item = Secret>,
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

    /// Everything an object holds.
    pub fn entries(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
    ) -> Result<BTreeMap<String, Vec<u8>>, ReferenceError> {
        let key = (namespace.to_owned(), name.to_owned());
        let entries = match source {
            Source::ConfigMap => self.config_maps.get(&key).map(|object| {
                let text = object.data.iter().flatten();
                let binary = object.binary_data.iter().flatten();
                text.map(|(key, value)| (key.clone(), value.clone().into_bytes()))
                    .chain(binary.map(|(key, value)| (key.clone(), value.0.clone())))
                    .collect()
            }),
            Source::Secret => self.secrets.get(&key).map(|object| {
                let data = object.data.iter().flatten();
                let text = object.string_data.iter().flatten();
                data.map(|(key, value)| (key.clone(), value.0.clone()))
                    .chain(text.map(|(key, value)| (key.clone(), value.clone().into_bytes())))
                    .collect()
            }),
        };
        entries.ok_or_else(|| ReferenceError::NotFound {
            kind: source.kind(),
            name: name.to_owned(),
        })
    }

    /// One of an object's [`entries`](Self::entries), without a copy of the others.
    pub fn entry(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
        key: &str,
    ) -> Result<&[u8], ReferenceError> {
        let (kind, place) = (source.kind(), (namespace.to_owned(), name.to_owned()));
        let found = match source {
            Source::ConfigMap => self.config_maps.get(&place).map(|object| {
                bytes_at(object.binary_data.as_ref(), key).or(text_at(object.data.as_ref(), key))
            }),
            Source::Secret => self.secrets.get(&place).map(|object| {
                text_at(object.string_data.as_ref(), key).or(bytes_at(object.data.as_ref(), key))
            }),
        };
        let name = place.1;
        match found {
            Some(Some(bytes)) => Ok(bytes),
            Some(None) => {
                let key = key.to_owned();
                Err(ReferenceError::NoKey { kind, name, key })
            }
            None => Err(ReferenceError::NotFound { kind, name }),
        }
    }

    /// The uid of a Secret, if the node has it.
    pub fn secret_uid(&self, namespace: &str, name: &str) -> Option<String> {
        let secret = self.secrets.get(&(namespace.to_owned(), name.to_owned()))?;
        secret.metadata.uid.clone()
    }

    /// One entry, as text.
    pub fn text(
        &self,
        source: Source,
        namespace: &str,
        name: &str,
        key: &str,
    ) -> Result<String, ReferenceError> {
        let bytes = self.entry(source, namespace, name, key)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| ReferenceError::NotText {
            kind: source.kind(),
            name: name.to_owned(),
            key: key.to_owned(),
        })
    }
}
