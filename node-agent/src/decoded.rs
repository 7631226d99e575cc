//! Decodes the objects that the node's pods refer to.
//!
//! A pod's worker keeps its version of them for a whole step. So the versions share each ConfigMap and Secret whose
//! JSON is the same, and it is decoded only once.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use fairlead_pods::{Objects, StorageObjects};
use fairlead_proto_node::Object;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde::de::DeserializeOwned;

use crate::{desired::Workload, sent_object::read};

/// The ConfigMaps and Secrets of the latest version.
#[derive(Default)]
pub(crate) struct Decoded {
    config_maps: Known<ConfigMap>,
    secrets: Known<Secret>,
}

/// The objects of one kind with their JSON, by namespace and name.
type Known<K> = BTreeMap<(String, String), (Bytes, Arc<K>)>;

impl Decoded {
    /// Makes the next version, and forgets the objects that it lacks.
    pub(crate) fn objects_of(&mut self, workload: &Workload) -> Objects {
        let (mut config_maps, mut secrets) = (Vec::new(), Vec::new());
        let mut storage = StorageObjects::default();
        for object in workload.objects() {
            match object.kind.as_str() {
                "ConfigMap" => config_maps.push(object),
                "Secret" => secrets.push(object),
                kind => {
                    if let Err(error) = storage.add(kind, &object.json) {
                        tracing::error!(
                            kind,
                            name = object.name,
                            error,
                            "an object cannot be read"
                        );
                    }
                }
            }
        }
        let config_maps = renew(&mut self.config_maps, &config_maps);
        let secrets = renew(&mut self.secrets, &secrets);
        Objects::sharing(config_maps, secrets)
            .with_storage(storage)
            .with_tenants(workload.tenants())
    }
}

/// Replaces what is known by what was sent, and returns that. Decodes only what is new.
fn renew<K: DeserializeOwned>(known: &mut Known<K>, sent: &[&Object]) -> Vec<Arc<K>> {
    let mut before = std::mem::take(known);
    for object in sent {
        let key = (object.namespace.clone(), object.name.clone());
        let decoded = match before.remove(&key) {
            Some((json, decoded)) if is_same(&json, &object.json) => Some(decoded),
            _ => read::<K>(&object.kind, &object.json).map(Arc::new),
        };
        if let Some(decoded) = decoded {
            // Always the new bytes, because the old ones would keep their whole message in memory.
            known.insert(key, (object.json.clone(), decoded));
        }
    }
    let all = known.values().map(|(_, decoded)| Arc::clone(decoded));
    all.collect()
}

/// An object that was not sent again is still in the same place, and need not be read.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    std::ptr::eq(one, other) || one == other
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn config_map(name: &str, value: &str) -> Object {
        let json = json!({"metadata": {"namespace": "shop", "name": name}, "data": {"key": value}});
        Object {
            kind: "ConfigMap".to_owned(),
            namespace: "shop".to_owned(),
            name: name.to_owned(),
            json: json.to_string().into(),
        }
    }

    #[test]
    fn versions_share_the_objects_that_have_not_changed() {
        let mut known: Known<ConfigMap> = BTreeMap::new();
        let (kept, old) = (config_map("a", "1"), config_map("b", "1"));
        let first = renew(&mut known, &[&kept, &old]);
        let second = renew(&mut known, &[&kept, &config_map("b", "2")]);
        assert!(Arc::ptr_eq(&first[0], &second[0]));
        assert_eq!(first[1].data.as_ref().unwrap()["key"], "1");
        assert_eq!(second[1].data.as_ref().unwrap()["key"], "2");

        // A snapshot brings the same JSON again.
        let third = renew(&mut known, &[&config_map("a", "1")]);
        assert_eq!(third.len(), 1);
        assert!(Arc::ptr_eq(&first[0], &third[0]));
        assert_eq!(Arc::strong_count(&second[1]), 1, "b is forgotten");
    }
}
