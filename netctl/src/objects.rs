//! The paths and lists of API objects, and the few fields that netctl reads to resolve names.

use fairlead_api::k8s_openapi::Resource;
use fairlead_client::{Client, Error};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;

/// The path that lists [`FloatingIp`] objects.
pub(crate) const FLOATING_IPS: &str = "/apis/net.fairlead.io/v1alpha1/floatingips";

#[derive(Deserialize)]
pub(crate) struct List<T> {
    pub(crate) items: Vec<T>,
}

#[derive(Deserialize)]
pub(crate) struct Metadata {
    pub(crate) name: String,
}

#[derive(Deserialize)]
pub(crate) struct Pod {
    pub(crate) spec: PodSpec,
    #[serde(default)]
    pub(crate) status: PodStatus,
}

#[derive(Deserialize)]
pub(crate) struct PodSpec {
    #[serde(default, rename = "nodeName")]
    pub(crate) node_name: String,
    #[serde(default, rename = "hostNetwork")]
    pub(crate) host_network: bool,
}

#[derive(Default, Deserialize)]
pub(crate) struct PodStatus {
    #[serde(default, rename = "podIPs")]
    pub(crate) pod_ips: Vec<PodIp>,
}

#[derive(Deserialize)]
pub(crate) struct PodIp {
    pub(crate) ip: String,
}

#[derive(Deserialize)]
pub(crate) struct Service {
    pub(crate) spec: ServiceSpec,
}

#[derive(Deserialize)]
pub(crate) struct ServiceSpec {
    #[serde(default)]
    pub(crate) ports: Vec<ServicePort>,
    #[serde(default, rename = "clusterIPs")]
    pub(crate) cluster_ips: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct ServicePort {
    pub(crate) port: u16,
}

#[derive(Deserialize)]
pub(crate) struct FloatingIp {
    pub(crate) metadata: Metadata,
    pub(crate) spec: FloatingIpSpec,
}

#[derive(Deserialize)]
pub(crate) struct FloatingIpSpec {
    #[serde(default)]
    pub(crate) address: String,
}

/// The path of a kind's objects in a namespace, or in the whole cluster.
pub(crate) fn collection<K: Resource>(namespace: Option<&str>) -> String {
    let root = if K::GROUP.is_empty() { "api" } else { "apis" };
    let namespace = namespace.filter(|name| !name.is_empty());
    let scope = namespace.map(|name| format!("/namespaces/{name}"));
    let scope = scope.unwrap_or_default();
    format!("/{root}/{}{scope}/{}", K::API_VERSION, K::URL_PATH_SEGMENT)
}

/// Encodes a segment of a path, or a value of a query.
pub(crate) fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b':');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Fetches the list at `path` in pages, so that no response is large.
pub(crate) async fn for_each_item(
    client: &Client,
    path: &str,
    mut take: impl FnMut(Value),
) -> Result<(), Error> {
    let mut position = String::new();
    let joint = if path.contains('?') { '&' } else { '?' };
    loop {
        let page = format!("{path}{joint}limit=500{position}");
        let mut page = client.get(&page).await?;
        if let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) {
            items.into_iter().for_each(&mut take);
        }
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(()),
            Some(token) => position = format!("&continue={}", escaped(token)),
        }
    }
}
