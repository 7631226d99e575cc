//! The claims that a pod holds: which it may use, which it shares, and what each container gets.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::device_claims::{self, Named};
use fairlead_podspec::LatestObjects;
use k8s_openapi::api::core::v1::{Container, NodeSelector, Pod};
use serde::{Deserialize, Serialize};

/// By their names in the pod's `resourceClaims`. Two names may stand for one claim.
pub(super) type Held = BTreeMap<String, PreparedClaim>;

/// A ResourceClaim that the node's drivers have prepared, or may have begun to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedClaim {
    /// The claim's namespace.
    pub namespace: String,
    /// The claim's name.
    pub name: String,
    /// The claim's uid.
    pub uid: String,
    /// The drivers' responses.
    pub devices: Vec<ClaimedDevice>,
    /// The scheduler's choice: `POOL/DEVICE`, by driver.
    pub(super) allocated: BTreeMap<String, BTreeSet<String>>,
    /// Those without `adminAccess`, as `DRIVER/POOL/DEVICE`.
    #[serde(default)]
    pub(super) exclusive: BTreeSet<String>,
    /// Not stored, so a new agent asks the drivers again before a sandbox starts. A reboot takes their CDI files.
    #[serde(skip)]
    pub(super) is_prepared: bool,
}

/// A device as its driver has prepared it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedDevice {
    /// The driver's name.
    pub driver: String,
    /// The driver's pool.
    pub pool: String,
    /// Its name in that pool.
    pub name: String,
    /// What a container's runtime must add.
    pub cdi_names: Vec<String>,
    /// The claim's requests that it serves; empty for all.
    pub requests: Vec<String>,
}

impl PreparedClaim {
    /// A claim keeps its uid when it is allocated anew.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.uid == other.uid && self.allocated == other.allocated
    }
}

/// The claims of a pod, all unprepared, or why it may not use one of them yet. The messages begin as kubelet's do.
pub(super) fn wanted(pod: &Pod, objects: &LatestObjects, node: &str) -> Result<Held, String> {
    let metadata = &pod.metadata;
    let [namespace, pod_name, uid] = [&metadata.namespace, &metadata.name, &metadata.uid]
        .map(|it| it.as_deref().unwrap_or_default());
    let mut wanted = Held::new();
    for (entry, named) in device_claims::of_pod(pod) {
        let name = match named {
            Named::Direct(name) | Named::Generated(name) => name,
            Named::NotYet => {
                return Err(format!("ResourceClaim not created yet for {}", entry.name));
            }
            Named::NotNeeded => continue,
        };
        let objects = objects.get().map_err(|error| error.to_string())?;
        let claim = objects
            .device_claims
            .get(&(namespace.to_owned(), name.to_owned()));
        let claim = claim.ok_or_else(|| format!("fetch ResourceClaim {name}: not found"))?;
        let claim_uid = claim.metadata.uid.clone().unwrap_or_default();
        if matches!(named, Named::Generated(_)) && !device_claims::is_owned_by(claim, uid) {
            return Err(format!(
                "ResourceClaim {namespace}/{name} was not created for pod {namespace}/{pod_name} (pod is not owner)"
            ));
        }
        if !device_claims::is_reserved_for(claim, uid) {
            let advice = if device_claims::allocation(claim).is_none() {
                ": only the scheduler allocates its devices, so replace the pod's nodeName by a nodeSelector"
            } else {
                ""
            };
            return Err(format!(
                "pod {pod_name} ({uid}) is not allowed to use ResourceClaim {name} ({claim_uid}){advice}"
            ));
        }
        let allocation = device_claims::allocation(claim);
        let allocation =
            allocation.ok_or_else(|| format!("ResourceClaim {name}: not allocated"))?;
        if (allocation.node_selector.as_ref()).is_some_and(|it| names_only_others(it, node)) {
            return Err(format!(
                "ResourceClaim {name} has its devices on another node"
            ));
        }
        let mut one = PreparedClaim {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: claim_uid,
            ..PreparedClaim::default()
        };
        for result in device_claims::devices(claim) {
            let of_driver = one.allocated.entry(result.driver.clone()).or_default();
            of_driver.insert(format!("{}/{}", result.pool, result.device));
            if result.admin_access != Some(true) {
                one.exclusive.insert(format!(
                    "{}/{}/{}",
                    result.driver, result.pool, result.device
                ));
            }
        }
        wanted.insert(entry.name.clone(), one);
    }
    Ok(wanted)
}

/// Says which containers name a request that their allocated claim lacks. As with kubelet, they start without its devices.
pub(crate) fn unknown_requests(pod: &Pod, objects: &LatestObjects) -> Vec<String> {
    let mut messages = Vec::new();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for (entry, named) in device_claims::of_pod(pod) {
        let (Some(spec), Some(name), Ok(objects)) = (&pod.spec, named.name(), objects.get()) else {
            continue;
        };
        let key = (namespace.to_owned(), name.to_owned());
        let Some(claim) = objects.device_claims.get(&key) else {
            continue;
        };
        let results = device_claims::devices(claim).iter();
        let known: BTreeSet<&str> = results.map(|it| main_request(&it.request)).collect();
        for container in spec
            .init_containers
            .iter()
            .flatten()
            .chain(&spec.containers)
        {
            let uses = container
                .resources
                .iter()
                .filter_map(|it| it.claims.as_ref())
                .flatten();
            let own = uses.filter(|it| it.name == entry.name);
            for request in own.filter_map(|it| it.request.as_deref()) {
                if !request.is_empty() && !known.contains(main_request(request)) {
                    messages.push(format!(
                        "container {} gets no device for the request {request:?}: ResourceClaim {name} has only {known:?}; correct its resources.claims",
                        container.name
                    ));
                }
            }
        }
    }
    messages
}

/// Without the alternative in `REQUEST/SUBREQUEST`.
fn main_request(request: &str) -> &str {
    request.split_once('/').map_or(request, |(main, _)| main)
}

/// Labels are left to the scheduler.
fn names_only_others(selector: &NodeSelector, node: &str) -> bool {
    selector.node_selector_terms.iter().all(|term| {
        let mut of_name = term.match_fields.iter().flatten();
        of_name
            .any(|it| it.operator == "In" && !it.values.iter().flatten().any(|name| name == node))
    })
}

/// Takes over the devices of those claims that are prepared already. `known` are the claims of all pods.
///
/// # Errors
/// A pod that was deleted by force still holds an earlier claim of the same name, or one of the devices.
pub(super) fn share<'a>(
    wanted: &mut Held,
    known: impl Iterator<Item = &'a PreparedClaim>,
) -> Result<(), String> {
    for old in known {
        let is_namesake =
            |new: &&mut PreparedClaim| new.namespace == old.namespace && new.name == old.name;
        for new in wanted.values_mut().filter(is_namesake) {
            if !new.is_same(old) {
                let (name, uid) = (&old.name, &old.uid);
                let difference = if new.uid == *uid {
                    "other devices".to_owned()
                } else {
                    format!("different UID {uid}")
                };
                return Err(format!(
                    "old ResourceClaim with same name {name} and {difference} still exists (previous pod force-deleted?!)"
                ));
            }
            if old.is_prepared {
                new.clone_from(old);
            }
        }
        // The other claim may be another tenant's, so it is not named.
        let others = wanted.values().filter(|new| new.uid != old.uid);
        if let Some(device) = others
            .flat_map(|new| &new.exclusive)
            .find(|it| old.exclusive.contains(*it))
        {
            return Err(format!(
                "an earlier pod has not released the device {device} yet"
            ));
        }
    }
    Ok(())
}

pub(super) fn of_container(
    held: &Held,
    pod: &Pod,
    container: &Container,
) -> Result<Vec<PreparedClaim>, String> {
    let uses = container
        .resources
        .as_ref()
        .and_then(|it| it.claims.as_deref());
    let mut claims = Vec::new();
    for (entry, named) in device_claims::of_pod(pod) {
        let own = uses
            .unwrap_or_default()
            .iter()
            .filter(|it| it.name == entry.name);
        let requests = Vec::from_iter(own.map(|it| it.request.as_deref().unwrap_or_default()));
        if requests.is_empty() || named == Named::NotNeeded {
            continue;
        }
        let claim = held.get(&entry.name).cloned();
        let mut claim = claim
            .ok_or_else(|| format!("the claim {} is not prepared: recreate the pod", entry.name))?;
        (claim.devices).retain(|device| requests.iter().any(|request| serves(device, request)));
        claims.push(claim);
    }
    Ok(claims)
}

/// An empty request stands for all. Either side may name an alternative, as `REQUEST/SUBREQUEST`.
fn serves(device: &ClaimedDevice, request: &str) -> bool {
    let is_it = |own: &String| main_request(own) == main_request(request);
    request.is_empty() || device.requests.is_empty() || device.requests.iter().any(is_it)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_podspec::Objects;
    use serde_json::{Value, json};

    use super::*;

    fn pod(statuses: Value) -> Pod {
        let pod = json!({
            "metadata": {"namespace": "n", "name": "p", "uid": "pod"},
            "spec": {"containers": [], "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}]},
            "status": {"resourceClaimStatuses": statuses},
        });
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn pod_uses_only_a_claim_that_is_its_own_and_reserved() {
        let made = |name: Value| json!([{"name": "gpu", "resourceClaimName": name}]);
        for (statuses, owner, consumer, expected) in [
            (made("c".into()), "pod", "pod", "1 claims"),
            (made(Value::Null), "pod", "pod", "0 claims"),
            (json!([]), "pod", "pod", "not created yet"),
            (made("other".into()), "pod", "pod", "not found"),
            (made("c".into()), "other", "pod", "pod is not owner"),
            (made("c".into()), "pod", "other", "is not allowed to use"),
        ] {
            let claim = json!({
                "metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": owner, "controller": true}]},
                "spec": {},
                "status": {"allocation": {}, "reservedFor": [{"resource": "pods", "name": "p", "uid": consumer}]},
            });
            let mut objects = Objects::default();
            let key = ("n".to_owned(), "c".to_owned());
            (objects.device_claims).insert(key, serde_json::from_value(claim).unwrap());
            let wanted = wanted(
                &pod(statuses),
                &LatestObjects::new(Arc::new(objects)),
                "here",
            );
            let said = wanted.map_or_else(|why| why, |held| format!("{} claims", held.len()));
            assert!(said.contains(expected), "{said}");
        }
    }

    /// The claim `c`, of the pod's own.
    fn with_claim(status: &Value) -> LatestObjects {
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "pod", "controller": true});
        let claim = json!({"metadata": {"ownerReferences": [owner]}, "spec": {}, "status": status});
        let mut objects = Objects::default();
        let key = ("n".to_owned(), "c".to_owned());
        (objects.device_claims).insert(key, serde_json::from_value(claim).unwrap());
        LatestObjects::new(Arc::new(objects))
    }

    #[test]
    fn pod_that_passed_the_scheduler_by_is_told_so() {
        let pod = pod(json!([{"name": "gpu", "resourceClaimName": "c"}]));
        for (status, is_told) in [(json!({}), true), (json!({"allocation": {}}), false)] {
            let why = wanted(&pod, &with_claim(&status), "here").unwrap_err();
            assert_eq!(why.contains("nodeSelector"), is_told, "{why}");
        }
    }

    #[test]
    fn request_that_the_claim_lacks_is_named() {
        let result = json!({"request": "one/large", "driver": "d", "pool": "p", "device": "a"});
        let objects = with_claim(&json!({"allocation": {"devices": {"results": [result]}}}));
        let mut pod = pod(json!([{"name": "gpu", "resourceClaimName": "c"}]));
        let uses =
            [None, Some("one"), Some("once")].map(|it| json!({"name": "gpu", "request": it}));
        let container = json!({"name": "a", "resources": {"claims": uses}});
        pod.spec.as_mut().unwrap().containers = vec![serde_json::from_value(container).unwrap()];
        let said = unknown_requests(&pod, &objects);
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(said[0].contains(r#""once": ResourceClaim c has only {"one"}"#));
    }

    #[test]
    fn device_must_be_on_this_node_and_held_by_no_other_claim() {
        let held = |name: &str, node: &str, device: &str, is_admin: bool| {
            let result = json!({"request": "r", "driver": "d", "pool": "p", "device": device, "adminAccess": is_admin});
            let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
            let claim = json!({
                "metadata": {"uid": name, "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "pod", "controller": true}]},
                "spec": {},
                "status": {
                    "allocation": {"devices": {"results": [result]}, "nodeSelector": {"nodeSelectorTerms": [term]}},
                    "reservedFor": [{"resource": "pods", "name": "p", "uid": "pod"}],
                },
            });
            let mut objects = Objects::default();
            let key = ("n".to_owned(), name.to_owned());
            (objects.device_claims).insert(key, serde_json::from_value(claim).unwrap());
            let pod = pod(json!([{"name": "gpu", "resourceClaimName": name}]));
            wanted(&pod, &LatestObjects::new(Arc::new(objects)), "here")
        };
        for (was_admin, new, expected) in [
            (false, held("old", "here", "a", false), "free"),
            (false, held("new", "here", "b", false), "free"),
            (false, held("new", "here", "a", true), "free"),
            (true, held("new", "here", "a", false), "free"),
            (false, held("new", "here", "a", false), "the device d/p/a"),
            (false, held("new", "there", "b", false), "another node"),
        ] {
            let old = held("old", "here", "a", was_admin).unwrap();
            let shared = new.and_then(|mut new| share(&mut new, old.values()));
            let said = shared.err().unwrap_or_else(|| "free".to_owned());
            assert!(said.contains(expected), "{said}");
        }
    }

    #[test]
    fn container_gets_the_devices_of_its_requests() {
        // The form on disk.
        let device = |name: &str, requests: Value| json!({"driver": "d", "pool": "p", "name": name, "cdi_names": [], "requests": requests});
        let held = json!({"gpu": {"namespace": "n", "name": "c", "uid": "u", "allocated": {"d": ["p/a"]}, "devices": [
            device("a", json!(["one"])), device("b", json!(["two/large"])), device("c", json!([])),
        ]}});
        let held: Held = serde_json::from_value(held).unwrap();
        let pod = pod(json!([{"name": "gpu", "resourceClaimName": "c"}]));
        for (claims, expected) in [
            (json!([]), ""),
            (json!([{"name": "gpu"}]), "abc"),
            (json!([{"name": "gpu", "request": "one"}]), "ac"),
            (json!([{"name": "gpu", "request": "two"}]), "bc"),
            (
                json!([{"name": "gpu", "request": "two"}, {"name": "gpu", "request": "one"}]),
                "abc",
            ),
        ] {
            let container = json!({"name": "a", "resources": {"claims": claims}});
            let found = of_container(&held, &pod, &serde_json::from_value(container).unwrap());
            let devices = found.unwrap().into_iter().flat_map(|claim| claim.devices);
            assert_eq!(
                String::from_iter(devices.map(|it| it.name)),
                expected,
                "{claims}"
            );
        }
    }
}
