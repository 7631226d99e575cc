//! The series of services and backends.

use std::collections::BTreeMap;

use fairlead_dataplane_common::{BackendStats, ServiceStats};
use fairlead_metrics::{Label, Page, Type};

/// A counter's name and help, and how to read it.
type Metric<T> = (&'static str, &'static str, fn(&T) -> u64);

#[rustfmt::skip]
const SERVICES: [Metric<ServiceStats>; 7] = [
    ("fairlead_service_packets_total", "Packets from clients.", |it| it.packets),
    ("fairlead_service_bytes_total", "Bytes from clients.", |it| it.bytes),
    ("fairlead_service_connections_total", "New connections.", |it| it.connections),
    ("fairlead_service_reply_packets_total", "Replies of translated flows.", |it| it.replies),
    ("fairlead_service_reply_bytes_total", "The bytes of those replies.", |it| it.reply_bytes),
    ("fairlead_service_dropped_packets_total", "Dropped packets and refused connects.", |it| it.drops),
    ("fairlead_service_resets_total", "TCP segments that no backend took.", |it| it.resets),
];

#[rustfmt::skip]
const BACKENDS: [Metric<BackendStats>; 3] = [
    ("fairlead_backend_packets_total", "Packets from clients.", |it| it.packets),
    ("fairlead_backend_bytes_total", "Bytes from clients.", |it| it.bytes),
    ("fairlead_backend_connections_total", "New connections.", |it| it.connections),
];

/// The counters of one scrape. Equal names share a row, such as a host port for both TCP and UDP, because Prometheus
/// refuses a repeated series.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Counters and ready backends, by the service's name.
    services: BTreeMap<String, (ServiceStats, usize)>,
    /// Counters and health, by the service's name and the backend's name and address.
    backends: BTreeMap<[String; 3], (BackendStats, Option<bool>)>,
    pub(super) omitted_services: usize,
    pub(super) omitted_backends: usize,
}

impl Traffic {
    pub(super) fn add_service(&mut self, name: &str, stats: &ServiceStats, ready: usize) {
        let row = self.services.entry(name.to_owned()).or_default();
        *row = (row.0.plus(stats), row.1.max(ready));
    }

    pub(super) fn add_backend(
        &mut self,
        names: [String; 3],
        stats: &BackendStats,
        is_healthy: Option<bool>,
    ) {
        let row = self.backends.entry(names).or_default();
        *row = (row.0.plus(stats), row.1.or(is_healthy));
    }

    pub(crate) fn write(&self, page: &mut Page) {
        let services = self.services.iter();
        let services = Vec::from_iter(services.map(|(name, row)| (labels(name), row)));
        for (name, help, read) in SERVICES {
            let mut family = page.family(name, Type::Counter, help);
            for (labels, (stats, _)) in &services {
                family.sample(labels, read(stats));
            }
        }
        let help = "Backends that take new connections.";
        let mut family = page.family("fairlead_service_ready_backends", Type::Gauge, help);
        for (labels, (_, ready)) in &services {
            family.sample(labels, ready);
        }

        let backends = self.backends.iter().map(|([service, name, address], row)| {
            let own = [("backend", name.as_str()), ("address", address.as_str())];
            (labels(service), own, row)
        });
        let backends = Vec::from_iter(backends);
        for (name, help, read) in BACKENDS {
            let mut family = page.family(name, Type::Counter, help);
            for (service, own, (stats, _)) in &backends {
                family.sample_with(service, own, read(stats));
            }
        }
        let help = "Whether a real server passes its health check.";
        let mut family = page.family("fairlead_backend_healthy", Type::Gauge, help);
        for (service, own, (_, is_healthy)) in &backends {
            if let Some(is_healthy) = is_healthy {
                family.sample_with(service, own, is_healthy);
            }
        }

        let help = "Service ports that this page leaves out.";
        page.family("fairlead_omitted_services", Type::Gauge, help)
            .sample(&[], self.omitted_services);
        let help = "Backends of shown services that this page leaves out.";
        page.family("fairlead_omitted_backends", Type::Gauge, help)
            .sample(&[], self.omitted_backends);
    }
}

/// Splits `namespace/name` or `namespace/name:port`.
fn labels(name: &str) -> [Label<'_>; 3] {
    let (namespace, rest) = name.split_once('/').unwrap_or(("", name));
    let (service, port) = rest.split_once(':').unwrap_or((rest, ""));
    [
        ("namespace", namespace),
        ("service", service),
        ("port", port),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_of_one_name_share_their_series() {
        let stats = ServiceStats {
            packets: 2,
            ..ServiceStats::default()
        };
        let mut traffic = Traffic::default();
        for name in ["a/dns:53", "a/web", "a/dns:53"] {
            traffic.add_service(name, &stats, 1);
        }
        let mut page = Page::default();
        traffic.write(&mut page);
        let text = page.finish();
        let lines = text.lines();
        let packets = lines.filter_map(|line| line.strip_prefix("fairlead_service_packets_total"));
        let expected = [
            r#"{namespace="a",service="dns",port="53"} 4"#,
            r#"{namespace="a",service="web",port=""} 2"#,
        ];
        assert_eq!(Vec::from_iter(packets), expected);
    }
}
