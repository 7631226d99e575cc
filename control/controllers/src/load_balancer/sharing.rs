//! Decides which Services may share an address. The rules are MetalLB's: all name the same key, no two use the same
//! port and protocol, and all have the same `externalTrafficPolicy`. With `Local` they must also select the same
//! pods, because only nodes with such pods announce the address.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::balancing::{SHARED_ADDRESS, sharing_key};
use k8s_openapi::api::core::v1::Service;

/// What sharing depends on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Terms<'a> {
    key: Option<&'a str>,
    ports: BTreeSet<(&'a str, i32)>,
    /// With `externalTrafficPolicy: Local` the namespace and the selector.
    pods: Option<(&'a str, BTreeMap<&'a str, &'a str>)>,
}

impl<'a> Terms<'a> {
    pub(super) fn of(service: &'a Service) -> Self {
        let spec = service.spec.as_ref();
        let ports = spec.and_then(|spec| spec.ports.as_deref());
        let ports = ports.unwrap_or_default().iter();
        let is_local = |policy: &str| policy == "Local";
        let local = spec.filter(|spec| {
            let policy = spec.external_traffic_policy.as_deref();
            policy.is_some_and(is_local)
        });
        Self {
            key: sharing_key(service.metadata.annotations.as_ref()),
            ports: ports
                .map(|port| (port.protocol.as_deref().unwrap_or("TCP"), port.port))
                .collect(),
            pods: local.map(|spec| {
                let selector = spec.selector.iter().flatten();
                let selector = selector.map(|(key, value)| (&**key, &**value));
                let namespace = service.metadata.namespace.as_deref();
                (namespace.unwrap_or_default(), selector.collect())
            }),
        }
    }

    /// Whether the Service agrees to share at all.
    pub(super) fn may_share(&self) -> bool {
        self.key.is_some()
    }

    /// Why two Services cannot share an address; `None` if they can.
    pub(super) fn obstacle(&self, other: &Self) -> Option<String> {
        if self.key.is_none() || self.key != other.key {
            return Some(format!(
                "to share it, both need the annotation {SHARED_ADDRESS} with one value"
            ));
        }
        if let Some((protocol, port)) = self.ports.intersection(&other.ports).next() {
            return Some(format!("both have port {port}/{protocol}"));
        }
        if self.pods.is_some() != other.pods.is_some() {
            return Some("to share it, both need one externalTrafficPolicy".to_owned());
        }
        (self.pods != other.pods).then(|| {
            "to share it with externalTrafficPolicy Local, both need one namespace and selector"
                .to_owned()
        })
    }

    /// The terms as one word, to compare with later terms.
    pub(super) fn text(&self) -> String {
        format!("{:?} {:?} {:?}", self.key, self.ports, self.pods)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn obstacle(one: &Value, other: &Value) -> Option<String> {
        let [one, other] = [one, other].map(|value| serde_json::from_value(value.clone()).unwrap());
        Terms::of(&one).obstacle(&Terms::of(&other))
    }

    fn service(key: &str, port: (&str, u16), policy: &str, app: &str) -> Value {
        json!({
            "metadata": {"namespace": "shop", "annotations": {"metallb.universe.tf/allow-shared-ip": key}},
            "spec": {
                "ports": [{"protocol": port.0, "port": port.1}],
                "externalTrafficPolicy": policy, "selector": {"app": app},
            },
        })
    }

    #[test]
    fn services_share_by_metallbs_rules() {
        let (tcp, udp) = (("TCP", 53), ("UDP", 53));
        let first = service("dns", tcp, "Cluster", "a");
        let local = service("dns", tcp, "Local", "a");
        let mut elsewhere = service("dns", udp, "Local", "a");
        elsewhere["metadata"]["namespace"] = "bank".into();
        for (one, other, expected) in [
            (&first, service("dns", udp, "Cluster", "b"), None),
            (&first, service("dns", ("TCP", 54), "Cluster", "b"), None),
            (&first, service("", udp, "Cluster", "a"), Some("annotation")),
            (
                &first,
                service("web", udp, "Cluster", "a"),
                Some("annotation"),
            ),
            (
                &first,
                service("dns", tcp, "Cluster", "a"),
                Some("port 53/TCP"),
            ),
            (
                &first,
                service("dns", udp, "Local", "a"),
                Some("one externalTrafficPolicy"),
            ),
            (&local, service("dns", udp, "Local", "a"), None),
            (&local, service("dns", udp, "Local", "b"), Some("selector")),
            (&local, elsewhere, Some("namespace")),
        ] {
            let told = obstacle(one, &other);
            assert_eq!(told, obstacle(&other, one), "both ways");
            match expected {
                Some(expected) => assert!(told.unwrap().contains(expected), "{expected}"),
                None => assert_eq!(told, None),
            }
        }
    }
}
