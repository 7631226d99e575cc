//! `net.fairlead.io/v1alpha1` ProxySettings, typed.

use std::collections::BTreeMap;

use k8s_openapi::{
    ClusterResourceScope,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta},
};
use serde::{Deserialize, Serialize};

use crate::acme::Issuer;
use crate::kind::kind;
use crate::network::{GROUP, VERSION, is_default};

/// The name of the only object.
pub const NAME: &str = "default";
/// The proxy's name in IngressClasses and GatewayClasses.
pub const CONTROLLER: &str = "fairlead.io/proxy";

kind! {
    /// The settings of the HTTP proxies that serve Ingresses and Gateways. The only object is named `default`. Without it,
    /// the defaults apply. [topic: docs/reference/http/ingress.md#proxysettings]
    ProxySettings, "proxysettings", ProxySettingsSpec, ProxySettingsStatus
}

/// The settings. A change needs no restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProxySettingsSpec {
    /// The labels of the nodes that run a proxy. These nodes get the TLS keys. If no labels are given, every node runs
    /// a proxy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// The TLS Secret for Ingresses' hosts that have no certificate of their own. Defaults to a self-signed
    /// certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_certificate: Option<SecretReference>,
    /// Where certificates are ordered, and for which objects. Defaults to Let's Encrypt, for the objects with the
    /// annotation net.fairlead.io/acme.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<Issuer>,
    /// The hosts outside the cluster to which Ingresses of the default VPC may send requests, through the annotation
    /// `auth-url` or an ExternalName Service. An entry is a name such as `login.example`, a wildcard such as
    /// `*.example`, or an address. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external_hosts: Vec<String>,
    /// The CIDRs of the peers whose `X-Forwarded-*` headers and PROXY protocol are trusted. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_networks: Vec<String>,
    /// Whether peers in trustedNetworks may begin a connection with the PROXY protocol. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<bool>,
    /// The maximum size of all header fields of a request together. Defaults to 65536.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_header_bytes: Option<i32>,
    /// The time limit for a client to complete the TLS handshake, and to send the headers of a request. Defaults to 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header_timeout_seconds: Option<i32>,
    /// How long a client's connection may stay open without a request. Defaults to 75.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_idle_seconds: Option<i32>,
    /// The maximum number of open client connections on each proxy. Defaults to 50000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<i32>,
    /// Whether each request is logged. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log: Option<bool>,
    /// Whether responses with text are compressed for clients that accept it. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<bool>,
}

/// Whether the Secrets that the settings name exist.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProxySettingsStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Ready: False while a Secret that the settings name is missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// Names a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretReference {
    /// Required. The Secret's namespace.
    pub namespace: String,
    /// Required. The Secret's name.
    pub name: String,
}

impl ProxySettingsSpec {
    /// Whether `externalHosts` covers a host. A wildcard stands for one or more labels.
    pub fn lists_external_host(&self, host: &str) -> bool {
        self.external_hosts
            .iter()
            .any(|listed| match listed.strip_prefix('*') {
                Some(suffix) => host.ends_with(suffix),
                None => listed == host,
            })
    }
}
