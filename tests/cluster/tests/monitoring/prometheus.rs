//! A client of the Prometheus in the cluster.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testbed::cluster::Cluster;

use super::HOME;

pub(super) struct Prometheus<'a> {
    cluster: &'a Cluster,
    /// Only its own node and namespace reach it.
    pub(super) url: String,
}

impl<'a> Prometheus<'a> {
    pub(super) fn find(cluster: &'a Cluster) -> Result<Self> {
        let pods = "-n monitoring get pods -l app.kubernetes.io/name=prometheus";
        let asked = format!("{pods} -o jsonpath={{.items[0].status.podIP}}");
        let url = format!("http://{}:9090", cluster.kubectl()?.ok(&asked)?.trim());
        Ok(Self { cluster, url })
    }

    /// The `data` of the response to `/api/v1/PATH`.
    pub(super) fn get(&self, path: &str, parameter: &str) -> Result<Value> {
        let url = format!("{}/api/v1/{path}", self.url);
        let curl = "-sSG --noproxy * --max-time 30 --data-urlencode".split(' ');
        let arguments = Vec::from_iter(curl.chain([parameter, url.as_str()]));
        let text = self.cluster.exec(HOME, "curl", &arguments)?;
        let mut response: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
        ensure!(response["status"] == "success", "{parameter}: {text}");
        Ok(response["data"].take())
    }

    /// Whether the query's result has a number.
    pub(super) fn finds(&self, query: &str) -> Result<bool> {
        let data = self.get("query", &format!("query={query}"))?;
        Ok(items(&data["result"]).any(|series| series["value"][1] != "NaN"))
    }
}

/// The items of an array. Any other value has none.
pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
