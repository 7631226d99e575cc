//! The node's DNS server.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;
use crate::values::OrderedMap;

/// The configuration and counters of a node's DNS server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The cluster domain, once the control plane has sent it.
    pub domain: Option<String>,
    /// The name server addresses that pods use, once the control plane has sent them.
    pub addresses: Option<Vec<IpAddr>>,
    /// The addresses on which the server listens.
    pub listen: Vec<SocketAddr>,
    /// The servers that resolve names outside the cluster.
    pub upstreams: Vec<SocketAddr>,
    /// One zone per VPC.
    pub zones: Vec<Zone>,
    /// The number of cached upstream replies.
    pub cached: usize,
    /// The value of each [`Counter`] since the process started, by name.
    pub counters: OrderedMap<u64>,
}

impl Summary {
    /// The value of `counter`, unless the server is too old to have it.
    pub fn count(&self, counter: Counter) -> Option<u64> {
        self.counters.get(counter.name()).copied()
    }
}

/// The size of one VPC's zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Zone {
    /// The VPC's VNI.
    pub vpc: u32,
    /// The number of namespaces.
    pub namespaces: usize,
    /// The number of Services.
    pub services: usize,
}

/// The reply to one DNS question.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reply {
    /// The response code as `dig` prints it, such as `NXDOMAIN`.
    pub status: String,
    /// The AA flag.
    pub authoritative: bool,
    /// The records of the answer section, in zone file format.
    pub answers: Vec<String>,
    /// The records of the authority section, in zone file format.
    pub authorities: Vec<String>,
}

named_enum! {
    /// An event that the DNS server counts.
    pub enum Counter {
        /// Queries received over UDP.
        QueriesUdp = "queries_udp",
        /// Queries received over TCP.
        QueriesTcp = "queries_tcp",
        /// Messages that contained no readable query.
        Malformed = "malformed",
        /// Queries ignored because the client is neither a pod nor this node.
        Strangers = "strangers",
        /// Queries answered from the cluster's zones.
        Cluster = "cluster",
        /// Queries answered from the cache.
        CacheHits = "cache_hits",
        /// Queries forwarded to an upstream server.
        Forwarded = "forwarded",
        /// Queries not forwarded because too many upstream queries were pending.
        Overloaded = "overloaded",
        /// Upstream queries that timed out.
        UpstreamTimeouts = "upstream_timeouts",
        /// Upstream queries that could not be sent or were refused.
        UpstreamErrors = "upstream_errors",
        /// Upstream queries that had to be repeated over TCP.
        UpstreamTruncated = "upstream_truncated",
        /// Responses truncated to fit a datagram. The client retries over TCP.
        Truncated = "truncated",
        /// Addresses for names in egress rules that the node had no space for. Connections to them are denied.
        NamesRefused = "policy_addresses_refused",
        /// Addresses that a client lost before they expired, because it had exceeded its share.
        NamesDisplaced = "policy_addresses_displaced",
        /// Responses with the code NOERROR.
        NoError = "responses_noerror",
        /// Responses with the code NXDOMAIN.
        NoName = "responses_nxdomain",
        /// Responses with the code SERVFAIL.
        ServerFailure = "responses_servfail",
        /// All other responses.
        Other = "responses_other",
    }
}
