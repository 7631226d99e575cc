//! The routes of a node's proxy, their traffic, and the way of one request.

use serde::{Deserialize, Serialize};

use crate::trace::Line;

/// One rule of an Ingress, HTTPRoute, GRPCRoute or TLSRoute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    /// Unique among all routes, and the same on all nodes.
    pub key: String,
    /// The kind of the object that it comes from.
    pub kind: String,
    /// That object's `namespace/name`.
    pub object: String,
    /// The rule's name, or its host and path.
    pub rule: String,
    /// `*` stands for any host.
    pub hosts: Vec<String>,
    /// The ports in clients' URLs.
    pub ports: Vec<u32>,
    /// The path and method of each match. `=` precedes an exact path, and `~` a regular expression.
    pub matches: Vec<String>,
    /// The status, if the proxy answers every request itself.
    pub status: Option<u32>,
    /// Where requests go.
    pub backends: Vec<Backend>,
    /// Counted since the proxy started.
    pub traffic: Traffic,
    /// The nodes that have the route.
    pub nodes: Vec<String>,
}

/// The requests of a route. A connection of a TLSRoute counts as one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Traffic {
    /// Those that were answered, or that their client gave up.
    pub requests: u64,
    /// A moving average.
    pub requests_per_second: f64,
    /// The same by the first digit of their status, from 1xx to 5xx.
    pub statuses: [u64; 5],
    /// The same by the time until the response's head, the fastest first. Empty buckets are left out.
    pub durations: Vec<Bucket>,
    /// The sum of these times.
    pub duration_sum_us: u64,
}

/// The requests within a range of durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// The exclusive lower bound.
    pub above_us: u64,
    /// The inclusive upper bound. The last bucket has none.
    pub up_to_us: Option<u64>,
    /// How many.
    pub requests: u64,
}

/// A Service's port that gets a share of a route's requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backend {
    /// `namespace/name:port`. `None` if the rule refers to nothing usable; this share gets 500.
    pub name: Option<String>,
    /// Its weight among the route's backends.
    pub weight: u32,
    /// Only if the query names an object.
    pub endpoints: Option<Vec<Endpoint>>,
}

/// A pod or a server of a backend. Routes with the same backend may share its counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// The pod's name, or the address.
    pub name: String,
    /// With the port.
    pub address: String,
    /// The pod's node.
    pub node: Option<String>,
    /// Attempts, including retries.
    pub requests: u64,
    /// The attempts that failed.
    pub failures: u64,
    /// Requests in progress.
    pub active: u64,
    /// The nodes whose proxies avoid it now, because it kept failing.
    pub ejected_by: Vec<String>,
    /// During its slow start, the percentage of its weight that counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_start_percent: Option<u32>,
}

/// The way of a request through a node's proxy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trace {
    /// The [`Route::key`] of the rule that matches.
    pub route: Option<String>,
    /// The status, if the proxy answers the request itself.
    pub status: Option<u16>,
    /// How the request ends.
    pub outcome: String,
    /// Each step until then.
    pub explanation: Vec<Line>,
}

impl Traffic {
    /// The responses with a status of 500 or above.
    pub fn errors(&self) -> u64 {
        self.statuses[4]
    }

    /// The first bucket that `percent` of the requests do not exceed. `None` without requests.
    pub fn percentile(&self, percent: u64) -> Option<&Bucket> {
        let total: u64 = self.durations.iter().map(|bucket| bucket.requests).sum();
        let mut seen = 0;
        self.durations.iter().find(|bucket| {
            seen += bucket.requests;
            seen * 100 >= total * percent
        })
    }
}
