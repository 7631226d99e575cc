//! `net.fairlead.io/v1alpha1` ProxySettings, typed.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{ClusterResourceScope, Metadata, Resource};
use serde::{Deserialize, Serialize};

use crate::acme::Issuer;

/// The name of the only object.
pub const NAME: &str = "default";
/// The proxy's name in IngressClasses and GatewayClasses.
pub const CONTROLLER: &str = "fairlead.io/proxy";

/// The settings of all HTTP proxies. Without this object, the defaults apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxySettings {
    /// Its name, labels and annotations.
    pub metadata: ObjectMeta,
    /// The settings.
    pub spec: ProxySettingsSpec,
}

/// The fields of [`ProxySettings`]. `schema/fairlead.txt` has their defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProxySettingsSpec {
    /// The labels of the nodes that run a proxy. With none, all nodes do.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// The TLS Secret for Ingresses' hosts that have no certificate of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_certificate: Option<SecretReference>,
    /// Where certificates are ordered, and for which objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<Issuer>,
    /// The hosts outside the cluster that Ingresses may send requests to: `login.example`, `*.example`, or an address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external_hosts: Vec<String>,
    /// The CIDRs of the peers whose `X-Forwarded-*` headers and PROXY protocol are believed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_networks: Vec<String>,
    /// Whether those peers may begin a connection with the PROXY protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<bool>,
    /// The size of all header fields of a request together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_header_bytes: Option<i32>,
    /// The time for a TLS handshake, and for a request's head.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header_timeout_seconds: Option<i32>,
    /// The time for which a client's connection may have no request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_idle_seconds: Option<i32>,
    /// The open connections of clients, on each proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connections: Option<i32>,
    /// Whether each request is logged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log: Option<bool>,
    /// Whether answers with text are compressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<bool>,
}

/// Names a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretReference {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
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

impl Resource for ProxySettings {
    const API_VERSION: &'static str = "net.fairlead.io/v1alpha1";
    const GROUP: &'static str = "net.fairlead.io";
    const KIND: &'static str = "ProxySettings";
    const VERSION: &'static str = "v1alpha1";
    const URL_PATH_SEGMENT: &'static str = "proxysettings";
    type Scope = ClusterResourceScope;
}

impl Metadata for ProxySettings {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
