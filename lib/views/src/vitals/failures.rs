//! The traffic that fails on a node. A healthy node has nothing to report here.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::LoggedError;

/// What fails on a node. Each list is bounded, and the namespaces take turns at its slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Failures {
    /// The pods that do not listen where a Service or a probe calls.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deaf_pods: Vec<DeafPod>,
    /// The objects whose routes answer with errors.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteErrors>,
    /// The flows that policies keep denying.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub denials: Vec<Denial>,
    /// The Services that pods keep looking up in vain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<UnknownName>,
    /// The containers whose output ends with an error.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logged: Vec<LoggedError>,
    /// The connections that pods keep trying in vain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dead_ends: Vec<DeadEnd>,
    /// The hosts with paths that clients without a public address keep asking the proxy for, and that match no route.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub strays: Vec<String>,
    /// What else the proxy's clients keep trying in vain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rebuffed: Vec<Rebuffed>,
}

/// Requests or handshakes that keep failing for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rebuffed {
    /// The name of the proxy's `Rebuff`.
    pub kind: String,
    /// The route's object, as `KIND/NAMESPACE/NAME`. Empty if no route was chosen.
    pub route: String,
    /// The host. If no route matches, the path follows.
    pub url: String,
    /// What its kind says, of the latest request. The client may have chosen it.
    pub detail: String,
    /// Whether the clients' addresses are public, as a scanner's is.
    pub is_public: bool,
}

/// The last packet that a node has dropped on its way to a Service, for a reason that the Service's settings can explain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostPacket {
    /// The name of the drop reason.
    pub reason: String,
    /// Its source.
    pub client: Option<IpAddr>,
    /// Its destination.
    pub server: Option<IpAddr>,
    /// The destination's port.
    pub port: u16,
}

/// The sockets of one protocol in a pod that does not listen at a port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeafPod {
    /// The pod's namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether the ports are UDP's instead of TCP's.
    pub is_udp: bool,
    /// The ports that a Service or a probe calls, and at which nothing listens for other hosts.
    pub unheard: Vec<u16>,
    /// The first ports at which it does listen for other hosts.
    pub listening: Vec<u16>,
    /// The first ports at which it listens only on a loopback address.
    pub loopback: Vec<u16>,
    /// For how long the node has seen exactly these sockets, up to 5 minutes.
    pub for_s: u64,
}

/// The requests of one Ingress or route in the last half minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteErrors {
    /// The object's kind.
    pub kind: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its rule with the most errors. The other fields are about this rule.
    pub rule: String,
    /// The rule's backends, as `namespace/name:port`.
    pub backends: Vec<String>,
    /// All requests.
    pub requests: u64,
    /// The responses with a status of 500 or above, 413 or 429. If the rule has never had a success, also those with 400 or 404.
    pub errors: u64,
    /// The status of most errors, if the proxy counts that one by itself. Otherwise 0.
    pub status: u16,
    /// The attempts at which the backends gave no response. Other rules with these backends count too.
    pub unanswered: u64,
    /// The name of the proxy's `Mishap` that most errors had. Then `errors` also counts such requests with a lower status.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mishap: String,
}

/// A port at which all of a workload's recent connections were refused or unanswered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeadEnd {
    /// The workload that connects.
    pub client: End,
    /// Where it connects to.
    pub server: End,
    /// The server's port. It is TCP's, unless it is 53.
    pub port: u16,
    /// Whether the server refuses them. Otherwise nothing comes back.
    pub is_refused: bool,
    /// The first attempt, in seconds since 1970.
    pub since_s: i64,
}

/// A flow that was denied repeatedly in the last minutes, and not allowed since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Denial {
    /// Whether the client's policies deny it, and not the server's.
    pub is_egress: bool,
    /// The end whose policies deny it.
    pub own: End,
    /// The other end. All clients outside the cluster count as one, which has no name.
    pub peer: End,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The server's port.
    pub port: u16,
    /// The first of the policies that flow history names.
    pub policies: Vec<String>,
    /// The first denial, in seconds since 1970.
    pub since_s: i64,
    /// When it was last allowed, if that was within a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_s: Option<i64>,
}

/// A client or a server, as flow history names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct End {
    /// Empty outside namespaces.
    pub namespace: String,
    /// Such as `deployment/web` or `node/n1`.
    pub name: String,
    /// The address of a node or of an outside server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}

/// A name that does not resolve, usually of the form `SERVICE.NAMESPACE.svc.DOMAIN`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UnknownName {
    /// The namespace of the pod that asks.
    pub namespace: String,
    /// The name of the pod that asks.
    pub pod: String,
    /// The pod of a StatefulSet that it asks for, as `db-0` in `db-0.db`. Otherwise empty.
    pub host: String,
    /// The Service that it asks for.
    pub service: String,
    /// The namespace in which it asks for it.
    pub service_namespace: String,
    /// The whole name, if it has another form. Then `host`, `service` and `service_namespace` are empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub other: String,
    /// Whether the upstream servers have failed to answer for `other`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unanswered: bool,
}
