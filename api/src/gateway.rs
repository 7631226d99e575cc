//! The kinds of the Gateway API, typed for reading. A type reads every version of its kind, and lists the fields
//! that it does not know. Only a GatewayClass can be written from its type.

#[expect(
    missing_docs,
    reason = "kinds/gateway_api/schema.txt describes the fields"
)]
mod spec;

use k8s_openapi::{
    ClusterResourceScope, NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde::{Deserialize, Serialize, Serializer, de::DeserializeOwned, ser::SerializeStruct};
use serde_json::{Value, json};

pub use spec::*;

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

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    metadata: ObjectMeta,
    spec: Value,
    status: Value,
}

macro_rules! kind {
    ($(#[$doc:meta])* $name:ident, $plural:literal, $scope:ident, $spec:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Deserialize)]
        #[serde(from = "Stored")]
        pub struct $name {
            /// Its name, labels and annotations.
            pub metadata: ObjectMeta,
            /// The desired state.
            pub spec: $spec,
            /// The paths of the fields that `spec` lacks, such as `spec.rules[0].sessionPersistence`.
            pub unknown_fields: Vec<String>,
            /// Empty unless it is a route or a policy.
            pub reports: Reports,
        }

        impl From<Stored> for $name {
            fn from(stored: Stored) -> Self {
                let (spec, unknown_fields) = read(&stored.spec);
                let reports = Reports::of(&stored.status);
                Self { metadata: stored.metadata, spec, unknown_fields, reports }
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut object = serializer.serialize_struct(stringify!($name), 4)?;
                object.serialize_field("apiVersion", <Self as k8s_openapi::Resource>::API_VERSION)?;
                object.serialize_field("kind", stringify!($name))?;
                object.serialize_field("metadata", &self.metadata)?;
                object.serialize_field("spec", &self.spec)?;
                object.end()
            }
        }

        impl k8s_openapi::Resource for $name {
            const API_VERSION: &'static str = "gateway.networking.k8s.io/v1";
            const GROUP: &'static str = GROUP;
            const KIND: &'static str = stringify!($name);
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = $scope;
        }

        impl k8s_openapi::Metadata for $name {
            type Ty = ObjectMeta;

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

kind! {
    /// Names the controller that serves a group of Gateways.
    GatewayClass, "gatewayclasses", ClusterResourceScope, ClassSpec
}
kind! {
    /// An address with listeners.
    Gateway, "gateways", NamespaceResourceScope, GatewaySpec
}
kind! {
    /// More listeners for a Gateway.
    ListenerSet, "listenersets", NamespaceResourceScope, ListenerSetSpec
}
kind! {
    /// Routes HTTP requests.
    HTTPRoute, "httproutes", NamespaceResourceScope, RouteSpec
}
kind! {
    /// Routes gRPC calls.
    GRPCRoute, "grpcroutes", NamespaceResourceScope, RouteSpec
}
kind! {
    /// Routes TLS connections by their server name.
    TLSRoute, "tlsroutes", NamespaceResourceScope, RouteSpec
}
kind! {
    /// Routes the connections of a TCP listener.
    TCPRoute, "tcproutes", NamespaceResourceScope, RouteSpec
}
kind! {
    /// Routes the datagrams of a UDP listener.
    UDPRoute, "udproutes", NamespaceResourceScope, RouteSpec
}
kind! {
    /// Lets objects of other namespaces refer to objects of its own.
    ReferenceGrant, "referencegrants", NamespaceResourceScope, GrantSpec
}
kind! {
    /// Makes Gateways speak TLS to a Service.
    BackendTLSPolicy, "backendtlspolicies", NamespaceResourceScope, PolicySpec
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

    /// The list with `own` as our entries, as far as they fit into `count_max`. They keep their place, because two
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

/// A spec and its unknown fields. A stored definition can allow any shape; a spec that does not fit is unknown as a
/// whole.
fn read<S: Default + DeserializeOwned + Serialize>(given: &Value) -> (S, Vec<String>) {
    let Ok(spec) = S::deserialize(given) else {
        return (S::default(), vec!["spec".to_owned()]);
    };
    let mut unknown = Vec::new();
    find_unknown(given, &json!(spec), &mut "spec".to_owned(), &mut unknown);
    (spec, unknown)
}

fn find_unknown(given: &Value, known: &Value, path: &mut String, unknown: &mut Vec<String>) {
    let length = path.len();
    for (index, item) in given.as_array().into_iter().flatten().enumerate() {
        path.push_str(&format!("[{index}]"));
        find_unknown(item, &known[index], path, unknown);
        path.truncate(length);
    }
    for (key, member) in given.as_object().into_iter().flatten() {
        path.push('.');
        path.push_str(key);
        match known.get(key) {
            Some(known) => find_unknown(member, known, path, unknown),
            None if member.is_null() => {}
            None => unknown.push(path.clone()),
        }
        path.truncate(length);
    }
}

#[cfg(test)]
mod tests {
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
    fn reports_of_other_controllers_keep_their_places() {
        let foreign = json!({"controllerName": "example.com/other", "conditions": []});
        let reports = Reports::of(&json!({"ancestors": [{"controllerName": CONTROLLER}, foreign]}));
        let own = [json!(1), json!(2), json!(3)];
        assert_eq!(
            reports.with(own.into_iter(), 3),
            [json!(1), json!(2), foreign]
        );
    }
}
