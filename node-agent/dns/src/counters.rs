//! Counts queries and their outcomes since the process started.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use fairlead_metrics::{Histogram, Page, Type};
use fairlead_views::{OrderedMap, dns::Counter};
use hickory_proto::{op::ResponseCode, rr::RecordType};

/// The types that have series of their own. A client chooses the type, so all others share [`OTHER`].
const TYPES: [(RecordType, &str); 6] = [
    (RecordType::A, "A"),
    (RecordType::AAAA, "AAAA"),
    (RecordType::SRV, "SRV"),
    (RecordType::PTR, "PTR"),
    (RecordType::CNAME, "CNAME"),
    (RecordType::TXT, "TXT"),
];
const CODES: [(ResponseCode, &str); 4] = [
    (ResponseCode::NoError, "NOERROR"),
    (ResponseCode::NXDomain, "NXDOMAIN"),
    (ResponseCode::ServFail, "SERVFAIL"),
    (ResponseCode::Refused, "REFUSED"),
];
const OTHER: &str = "other";
const FORWARD_BOUNDS_S: &[f64] = &[
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
];

/// A metric's name and help, its one label, and the counter behind each of the label's values.
type Metric = (
    &'static str,
    &'static str,
    &'static str,
    &'static [(&'static str, Counter)],
);

#[rustfmt::skip]
const METRICS: [Metric; 5] = [
    ("fairlead_dns_queries_total", "Queries.", "protocol",
        &[("udp", Counter::QueriesUdp), ("tcp", Counter::QueriesTcp)]),
    ("fairlead_dns_answers_total", "Queries by the source of their answer.", "source",
        &[("cluster", Counter::Cluster), ("cache", Counter::CacheHits), ("upstream", Counter::Forwarded)]),
    ("fairlead_dns_unserved_total", "Queries and connections that were ignored or turned away.", "reason",
        &[("malformed", Counter::Malformed), ("stranger", Counter::Strangers), ("overloaded", Counter::Overloaded)]),
    ("fairlead_dns_forward_errors_total", "Attempts that got no usable answer from an upstream server.", "reason",
        &[("timeout", Counter::UpstreamTimeouts), ("failure", Counter::UpstreamErrors)]),
    ("fairlead_dns_policy_addresses_lost_total", "Addresses of names in egress rules that found no space.", "reason",
        &[("refused", Counter::NamesRefused), ("displaced", Counter::NamesDisplaced)]),
];

/// All counters.
#[derive(Debug)]
pub(crate) struct Counters {
    events: Vec<AtomicU64>,
    /// By the indexes in [`TYPES`] and [`CODES`]. The last of each is for [`OTHER`].
    responses: [[AtomicU64; CODES.len() + 1]; TYPES.len() + 1],
    forwarding: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            events: Counter::ALL.iter().map(|_| AtomicU64::new(0)).collect(),
            responses: Default::default(),
            forwarding: Histogram::new(FORWARD_BOUNDS_S),
        }
    }
}

impl Counters {
    pub(crate) fn add(&self, counter: Counter) {
        self.events[counter as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// `kind` is `None` if the message was refused before its question was read.
    pub(crate) fn add_response(&self, kind: Option<RecordType>, code: ResponseCode) {
        self.add(match code {
            ResponseCode::NoError => Counter::NoError,
            ResponseCode::NXDomain => Counter::NoName,
            ResponseCode::ServFail => Counter::ServerFailure,
            _ => Counter::Other,
        });
        let row = TYPES.iter().position(|(known, _)| Some(*known) == kind);
        let column = CODES.iter().position(|(known, _)| *known == code);
        let row = &self.responses[row.unwrap_or(TYPES.len())];
        row[column.unwrap_or(CODES.len())].fetch_add(1, Ordering::Relaxed);
    }

    /// Records the time of a forwarded query, with all its attempts.
    pub(crate) fn add_forwarding(&self, took: Duration) {
        self.forwarding.observe(took);
    }

    pub(crate) fn get(&self, counter: Counter) -> u64 {
        self.events[counter as usize].load(Ordering::Relaxed)
    }

    /// By name, as `netctl dns` shows them.
    pub(crate) fn view(&self) -> OrderedMap<u64> {
        let all = Counter::ALL.iter();
        all.map(|counter| (counter.name(), self.get(*counter)))
            .collect()
    }

    /// In Prometheus' format. `cached` is the number of cached responses.
    pub(crate) fn page(&self, cached: usize) -> String {
        let mut page = Page::default();
        for (name, help, label, values) in METRICS {
            let mut family = page.family(name, Type::Counter, help);
            for (value, counter) in values {
                family.sample(&[(label, *value)], self.get(*counter));
            }
        }
        let help = "Responses by the question's type and their code.";
        let mut family = page.family("fairlead_dns_responses_total", Type::Counter, help);
        let types = TYPES.iter().map(|(_, name)| *name).chain([OTHER]);
        for (kind, row) in types.zip(&self.responses) {
            let codes = CODES.iter().map(|(_, name)| *name).chain([OTHER]);
            for (code, count) in codes.zip(row) {
                let labels = [("type", kind), ("rcode", code)];
                family.sample(&labels, count.load(Ordering::Relaxed));
            }
        }
        let name = "fairlead_dns_truncated_responses_total";
        page.family(name, Type::Counter, "Responses that did not fit.")
            .sample(&[], self.get(Counter::Truncated));
        let name = "fairlead_dns_forward_duration_seconds";
        page.family(name, Type::Histogram, "The time of a forwarded query.")
            .histogram(&[], &self.forwarding);
        page.family("fairlead_dns_cache_entries", Type::Gauge, "Cached answers.")
            .sample(&[], cached);
        self.write_as_coredns(&mut page, cached);
        page.finish()
    }

    /// The same figures under the names that published dashboards and alerts ask for.
    #[rustfmt::skip]
    fn write_as_coredns(&self, page: &mut Page, cached: usize) {
        page.family("coredns_build_info", Type::Gauge, "The version of the node's DNS.")
            .sample(&[("version", env!("CARGO_PKG_VERSION"))], 1);
        let mut family = page.family("coredns_dns_requests_total", Type::Counter, "Queries.");
        family.sample(&[("proto", "udp")], self.get(Counter::QueriesUdp));
        family.sample(&[("proto", "tcp")], self.get(Counter::QueriesTcp));
        let mut family = page.family("coredns_dns_responses_total", Type::Counter, "Responses.");
        for (column, code) in CODES.iter().map(|(_, name)| *name).chain([OTHER]).enumerate() {
            let counts = self.responses.iter().map(|row| row[column].load(Ordering::Relaxed));
            family.sample(&[("rcode", code)], counts.sum::<u64>());
        }
        page.family("coredns_cache_hits_total", Type::Counter, "Answers from the cache.")
            .sample(&[], self.get(Counter::CacheHits));
        page.family("coredns_cache_misses_total", Type::Counter, "Forwarded queries.")
            .sample(&[], self.get(Counter::Forwarded));
        page.family("coredns_cache_entries", Type::Gauge, "Cached answers.").sample(&[], cached);
        page.family("coredns_proxy_request_duration_seconds", Type::Histogram, "The time of a forwarded query.")
            .histogram(&[("proxy_name", "forward")], &self.forwarding);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_types_and_codes_share_one_series() {
        let counters = Counters::default();
        counters.add_response(Some(RecordType::AAAA), ResponseCode::NXDomain);
        counters.add_response(Some(RecordType::Unknown(4_000)), ResponseCode::NotImp);
        counters.add_response(None, ResponseCode::FormErr);
        let page = counters.page(0);
        let lines = page.lines().filter(|line| !line.ends_with(" 0"));
        let counted = lines.filter_map(|line| line.strip_prefix("fairlead_dns_responses_total"));
        let expected = [
            r#"{type="AAAA",rcode="NXDOMAIN"} 1"#,
            r#"{type="other",rcode="other"} 2"#,
        ];
        assert_eq!(Vec::from_iter(counted), expected);
        assert!(page.contains("\ncoredns_dns_responses_total{rcode=\"other\"} 2\n"));
    }
}
