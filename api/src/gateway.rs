//! The kinds of the Gateway API, typed for reading. A type reads every version of its kind, and lists the fields
//! that it does not know. Only a GatewayClass can be written from its type.

#[expect(
    missing_docs,
    reason = "kinds/preinstalled/gateway_api.txt describes the fields"
)]
mod spec;

use k8s_openapi::{
    ClusterResourceScope, NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde::Deserialize;
use serde_json::Value;

pub use spec::*;

use crate::{kind::kind, stored::Stored};

/// The group of these kinds.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// The `controllerName` of the classes that Fairlead serves.
pub const CONTROLLER: &str = "fairlead.io/proxy";
/// The GatewayClass that every cluster has.
pub const DEFAULT_CLASS: &str = "fairlead";

/// A route's `status.parents` or a policy's `status.ancestors`, which all controllers share.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reports {
    /// The position of the first entry of [`CONTROLLER`].
    pub own_position: Option<usize>,
    /// The entries of other controllers, as they wrote them.
    pub foreign: Vec<Value>,
}

kind! {
    /// Names the controller that serves a group of Gateways.
    gateway GatewayClass, "gatewayclasses", ClassSpec, ClusterResourceScope
}
kind! {
    /// An address with listeners.
    gateway Gateway, "gateways", GatewaySpec, NamespaceResourceScope
}
kind! {
    /// More listeners for a Gateway.
    gateway ListenerSet, "listenersets", ListenerSetSpec, NamespaceResourceScope
}
kind! {
    /// Routes HTTP requests.
    gateway HTTPRoute, "httproutes", RouteSpec, NamespaceResourceScope
}
kind! {
    /// Routes gRPC calls.
    gateway GRPCRoute, "grpcroutes", RouteSpec, NamespaceResourceScope
}
kind! {
    /// Routes TLS connections by their server name.
    gateway TLSRoute, "tlsroutes", RouteSpec, NamespaceResourceScope
}
kind! {
    /// Routes the connections of a TCP listener.
    gateway TCPRoute, "tcproutes", RouteSpec, NamespaceResourceScope
}
kind! {
    /// Routes the datagrams of a UDP listener.
    gateway UDPRoute, "udproutes", RouteSpec, NamespaceResourceScope
}
kind! {
    /// Lets objects of other namespaces refer to objects of its own.
    gateway ReferenceGrant, "referencegrants", GrantSpec, NamespaceResourceScope
}
kind! {
    /// Makes Gateways speak TLS to a Service.
    gateway BackendTLSPolicy, "backendtlspolicies", PolicySpec, NamespaceResourceScope
}

impl Reports {
    /// Reads the status of a route or a policy.
    pub fn of(status: &Value) -> Self {
        let entries = status["parents"]
            .as_array()
            .or(status["ancestors"].as_array());
        let entries = entries.map_or(&[][..], Vec::as_slice);
        let is_own = |entry: &Value| entry["controllerName"] == CONTROLLER;
        Self {
            own_position: entries.iter().position(is_own),
            foreign: entries
                .iter()
                .filter(|entry| !is_own(entry))
                .cloned()
                .collect(),
        }
    }

    /// The list with `own` as our entries, as far as they fit into `count_max`. They keep their position, because two
    /// controllers that each put their own entries last would rewrite the list for ever.
    pub fn with(&self, own: impl Iterator<Item = Value>, count_max: usize) -> Vec<Value> {
        let (before, after) = self
            .foreign
            .split_at(self.own_position.unwrap_or(self.foreign.len()));
        let own = own.take(count_max.saturating_sub(self.foreign.len()));
        before
            .iter()
            .cloned()
            .chain(own)
            .chain(after.iter().cloned())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_fields_are_listed_by_their_paths() {
        let matches = json!([{"method": "GET"}, {"method": {"service": "a.B", "new": 1}}]);
        for (spec, expected) in [
            (json!({"hostnames": ["a.test"], "rules": [{}]}), &[][..]),
            (
                json!({"rules": [{}, {"sessionPersistence": {}}]}),
                &["spec.rules[1].sessionPersistence"],
            ),
            (
                json!({"rules": [{"matches": matches}]}),
                &["spec.rules[0].matches[1].method.new"],
            ),
            (json!({"rules": 7}), &["spec"]),
        ] {
            let route: HTTPRoute = serde_json::from_value(json!({"spec": spec})).unwrap();
            assert_eq!(route.unknown_fields, expected);
        }
    }

    #[test]
    fn reports_of_other_controllers_keep_their_positions() {
        let foreign = json!({"controllerName": "example.com/other", "conditions": []});
        let reports = Reports::of(&json!({"ancestors": [{"controllerName": CONTROLLER}, foreign]}));
        let own = [json!(1), json!(2), json!(3)];
        assert_eq!(
            reports.with(own.into_iter(), 3),
            [json!(1), json!(2), foreign]
        );
    }
}
