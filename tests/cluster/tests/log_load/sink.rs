//! The receiver on the client's host: OpenSearch in the long suite, and a server of JSON lines in the short one.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, ensure};
use follower_kit::Receiver;
use serde_json::{Value, json};
use tempfile::TempDir;
use testbed::cluster::{CLIENT, Cluster, Host};
use testbed::receivers::OpenSearch;

use super::blocks::{self, Block, Pods, Sums};

const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(CLIENT), 9200);
const INDEX: &str = "lines";

pub(super) enum Sink {
    Lines {
        receiver: Receiver,
    },
    OpenSearch {
        /// `None` during an outage.
        server: Option<Box<OpenSearch>>,
        folder: TempDir,
    },
}

impl Sink {
    pub(super) fn plain(cluster: &Cluster) -> Result<Self> {
        let host = cluster.netns(Host::Client)?;
        let receiver = host.run(|| Receiver::start_at(ADDRESS))?;
        Ok(Self::Lines { receiver })
    }

    pub(super) fn opensearch(cluster: &Cluster) -> Result<Self> {
        let host = cluster.netns(Host::Client)?;
        // While the server is down, a client on this host could get its port, and connect to itself.
        let port = ADDRESS.port().to_string();
        host.sysctl("net.ipv4.ip_local_reserved_ports", &port)?;
        let folder = tempfile::tempdir()?;
        let server = OpenSearch::start(&host, ADDRESS, folder.path())?;
        // In a single shard, `_seq_no` is the order of arrival. A short translog is quick to replay.
        let settings = json!({
            "number_of_shards": 1, "number_of_replicas": 0,
            "refresh_interval": "2s", "translog.flush_threshold_size": "64mb",
        });
        let fields =
            json!({"pod": {"type": "keyword"}, "message": {"type": "long", "index": false}});
        let mappings =
            json!({"_source": {"enabled": false}, "dynamic": false, "properties": fields});
        let index = json!({"settings": settings, "mappings": mappings});
        server.request("PUT", &format!("/{INDEX}"), Some(&index))?;
        let server = Some(Box::new(server));
        Ok(Self::OpenSearch { server, folder })
    }

    /// The `output` of a pipeline.
    pub(super) fn output(&self) -> Value {
        let url = format!("http://{ADDRESS}");
        match self {
            Self::Lines { .. } => json!({"http": {"url": url}}),
            Self::OpenSearch { .. } => json!({"elasticsearch": {"url": url, "index": INDEX}}),
        }
    }

    /// OpenSearch is killed, and the other server answers 503.
    pub(super) fn stop(&mut self) {
        match self {
            Self::Lines { receiver } => receiver.set_down(true),
            Self::OpenSearch { server, .. } => *server = None,
        }
    }

    pub(super) fn resume(&mut self, cluster: &Cluster) -> Result<()> {
        match self {
            Self::Lines { receiver } => receiver.set_down(false),
            Self::OpenSearch { server, folder } => {
                let host = cluster.netns(Host::Client)?;
                *server = Some(Box::new(OpenSearch::start(&host, ADDRESS, folder.path())?));
            }
        }
        Ok(())
    }

    /// The number of its lines. OpenSearch shows new ones within 2 s.
    pub(super) fn taken(&self) -> Result<u64> {
        match self {
            Self::Lines { receiver } => Ok(first_copies(receiver).len() as u64),
            Self::OpenSearch { server, .. } => {
                let server = server.as_ref().context("OpenSearch is down")?;
                whole(&server.request("GET", &format!("/{INDEX}/_count"), None)?["count"])
            }
        }
    }

    /// The lines of the pods whose names begin with `prefix`.
    pub(super) fn blocks(&self, prefix: &str, block_lines: u64) -> Result<Pods> {
        match self {
            Self::Lines { receiver } => {
                let (records, mut lines) = (first_copies(receiver), Vec::new());
                for record in &records {
                    let text = |field: &str| record[field].as_str().unwrap_or_default();
                    if text("pod").starts_with(prefix) {
                        let number = text("message").parse::<u64>();
                        lines.push((text("pod"), number.with_context(|| record.to_string())?));
                    }
                }
                Ok(blocks::of(lines.into_iter(), block_lines))
            }
            Self::OpenSearch { server, .. } => {
                let server = server.as_ref().context("OpenSearch is down")?;
                aggregate(server, prefix, block_lines)
            }
        }
    }
}

/// Keeps one record of each id, as OpenSearch does.
fn first_copies(receiver: &Receiver) -> Vec<Value> {
    let (mut records, mut ids) = (receiver.records(), HashSet::new());
    records.retain(|record| ids.insert(record["id"].to_string()));
    records
}

fn aggregate(server: &OpenSearch, prefix: &str, block_lines: u64) -> Result<Pods> {
    server.request("POST", &format!("/{INDEX}/_refresh"), None)?;
    let blocks = json!({
        "histogram": {"field": "message", "interval": block_lines, "offset": 1 % block_lines, "min_doc_count": 1},
        "aggs": {"numbers": {"extended_stats": {"field": "message"}}, "arrivals": {"stats": {"field": "_seq_no"}}},
    });
    let search = json!({
        "size": 0, "query": {"prefix": {"pod": prefix}},
        "aggs": {"pods": {"terms": {"field": "pod", "size": 1_000}, "aggs": {"blocks": blocks}}},
    });
    let wanted = "_shards,**.key,**.doc_count,**.numbers.sum,**.sum_of_squares,**.arrivals.min,**.arrivals.max";
    let path = format!("/{INDEX}/_search?filter_path={wanted}");
    let found = server.request("POST", &path, Some(&search))?;
    ensure!(found["_shards"]["failed"] == 0, "{}", found["_shards"]);
    let mut pods = Pods::new();
    for pod in buckets(&found["aggregations"]["pods"]) {
        let name = pod["key"].as_str().context("a pod has no name")?;
        let blocks = pods.entry(name.to_owned()).or_default();
        for bucket in buckets(&pod["blocks"]) {
            let (numbers, arrivals) = (&bucket["numbers"], &bucket["arrivals"]);
            let sums = Sums {
                lines: whole(&bucket["doc_count"])?,
                numbers: whole(&numbers["sum"])?,
                squares: whole(&numbers["sum_of_squares"])?,
            };
            let arrivals = (whole(&arrivals["min"])?, whole(&arrivals["max"])?);
            blocks.insert(whole(&bucket["key"])?, Block { sums, arrivals });
        }
    }
    Ok(pods)
}

fn buckets(aggregation: &Value) -> impl Iterator<Item = &Value> {
    aggregation["buckets"].as_array().into_iter().flatten()
}

/// OpenSearch computes in doubles. All sums here are far below 2⁵³.
fn whole(number: &Value) -> Result<u64> {
    let double = number.as_f64();
    Ok(double
        .with_context(|| format!("{number} is no number"))?
        .round() as u64)
}
