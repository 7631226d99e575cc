//! Kubelet's pages for Prometheus, under the names and labels that published dashboards ask for.

use fairlead_metrics::Type::{self, Counter, Gauge};
use fairlead_metrics::{Label, Page, write_process};

use crate::sample::Interface;
use crate::{Counters, Filesystem, Sample};

/// A metric's name, type and help, and how to read it.
type Metric<T> = (&'static str, Type, &'static str, fn(&T) -> f64);

const CPU: Metric<Counters> = (
    "container_cpu_usage_seconds_total",
    Counter,
    "Processor time.",
    |it| seconds(it.cpu_ns),
);
const MEMORY: Metric<Counters> = (
    "container_memory_working_set_bytes",
    Gauge,
    "Memory without inactive file cache.",
    |it| it.working_set_bytes as f64,
);

#[rustfmt::skip]
const CONTAINERS: [Metric<Counters>; 12] = [
    CPU,
    MEMORY,
    ("container_cpu_cfs_periods_total", Counter, "Periods of the CPU quota.", |it| it.periods as f64),
    ("container_cpu_cfs_throttled_periods_total", Counter, "Throttled periods.", |it| it.throttled_periods as f64),
    ("container_memory_usage_bytes", Gauge, "Memory with all file cache.", |it| it.usage_bytes as f64),
    ("container_memory_rss", Gauge, "Anonymous memory in bytes.", |it| it.rss_bytes as f64),
    ("container_memory_cache", Gauge, "File cache in bytes.", |it| it.cache_bytes as f64),
    ("container_memory_swap", Gauge, "Swapped memory in bytes.", |it| it.swap_bytes as f64),
    ("container_fs_reads_total", Counter, "Reads of block devices.", |it| it.operations[0] as f64),
    ("container_fs_writes_total", Counter, "Writes to block devices.", |it| it.operations[1] as f64),
    ("container_fs_reads_bytes_total", Counter, "Bytes read.", |it| it.transferred_bytes[0] as f64),
    ("container_fs_writes_bytes_total", Counter, "Bytes written.", |it| it.transferred_bytes[1] as f64),
];

#[rustfmt::skip]
const NETWORK: [Metric<Interface>; 6] = [
    ("container_network_receive_bytes_total", Counter, "Bytes received.", |it| it.received[0] as f64),
    ("container_network_receive_packets_total", Counter, "Packets received.", |it| it.received[1] as f64),
    ("container_network_receive_packets_dropped_total", Counter, "Drops on receipt.", |it| it.received[2] as f64),
    ("container_network_transmit_bytes_total", Counter, "Bytes sent.", |it| it.sent[0] as f64),
    ("container_network_transmit_packets_total", Counter, "Packets sent.", |it| it.sent[1] as f64),
    ("container_network_transmit_packets_dropped_total", Counter, "Drops on sending.", |it| it.sent[2] as f64),
];

#[rustfmt::skip]
const VOLUMES: [Metric<Filesystem>; 6] = [
    ("kubelet_volume_stats_capacity_bytes", Gauge, "The volume's size.", |it| it.capacity_bytes as f64),
    ("kubelet_volume_stats_available_bytes", Gauge, "Free bytes.", |it| it.available_bytes as f64),
    ("kubelet_volume_stats_used_bytes", Gauge, "Used bytes.", |it| it.used_bytes as f64),
    ("kubelet_volume_stats_inodes", Gauge, "All inodes.", |it| it.inodes as f64),
    ("kubelet_volume_stats_inodes_free", Gauge, "Free inodes.", |it| it.inodes_free as f64),
    ("kubelet_volume_stats_inodes_used", Gauge, "Used inodes.", |it| it.inodes.saturating_sub(it.inodes_free) as f64),
];

/// `/metrics`.
pub(crate) fn agent(sample: &Sample) -> String {
    let mut page = Page::default();
    let containers: usize = sample.pods.iter().map(|pod| pod.containers.len()).sum();
    page.family(
        "kubelet_running_pods",
        Gauge,
        "Pods with a running container.",
    )
    .sample(&[], sample.pods.len());
    page.family("kubelet_running_containers", Gauge, "Running containers.")
        .sample(&[("container_state", "running")], containers);
    let claims = sample.pods.iter().flat_map(|pod| {
        pod.place.volumes.iter().filter_map(|volume| {
            let claim = ("persistentvolumeclaim", volume.claim.as_deref()?);
            Some((
                vec![("namespace", &*pod.place.namespace), claim],
                volume.filesystem?,
            ))
        })
    });
    // Several pods may share a claim.
    let claims: std::collections::BTreeMap<_, _> = claims.collect();
    write(&mut page, &VOLUMES, &Vec::from_iter(claims));
    write_process(&mut page);
    page.finish()
}

/// `/metrics/resource`.
pub(crate) fn resource(sample: &Sample) -> String {
    let mut page = Page::default();
    let machine = Counters {
        cpu_ns: sample.machine.cpu_ns,
        working_set_bytes: sample.machine.working_set_bytes(),
        ..Counters::default()
    };
    let pods = sample.pods.iter().map(|pod| {
        let names = [
            ("namespace", &*pod.place.namespace),
            ("pod", &*pod.place.name),
        ];
        (names.to_vec(), pod.counters)
    });
    let renamed = |cpu, memory| {
        [
            (cpu, CPU.1, CPU.2, CPU.3),
            (memory, MEMORY.1, MEMORY.2, MEMORY.3),
        ]
    };
    let of_node = renamed(
        "node_cpu_usage_seconds_total",
        "node_memory_working_set_bytes",
    );
    let of_pods = renamed(
        "pod_cpu_usage_seconds_total",
        "pod_memory_working_set_bytes",
    );
    write(&mut page, &of_node, &[(Vec::new(), machine)]);
    write(&mut page, &of_pods, &Vec::from_iter(pods));
    let containers = container_rows(sample, false);
    write(&mut page, &[CPU, MEMORY], &containers);
    // By this, metrics-server recognises a restart.
    let mut starts = page.family("container_start_time_seconds", Gauge, "The run's start.");
    let places = sample.pods.iter().flat_map(|pod| pod.containers());
    for ((labels, _), (place, _)) in containers.iter().zip(places) {
        starts.sample(labels, place.started.as_second());
    }
    page.finish()
}

/// `/metrics/cadvisor`.
pub(crate) fn containers(sample: &Sample) -> String {
    let mut page = Page::default();
    write(&mut page, &CONTAINERS, &container_rows(sample, true));
    let interfaces = sample.pods.iter().flat_map(|pod| {
        pod.interfaces.iter().map(|one| {
            let place = &pod.place;
            let names = [
                ("interface", &*one.name),
                ("namespace", &*place.namespace),
                ("pod", &*place.name),
            ];
            (names.to_vec(), one.clone())
        })
    });
    write(&mut page, &NETWORK, &Vec::from_iter(interfaces));
    page.finish()
}

fn container_rows(sample: &Sample, with_image: bool) -> Vec<(Vec<Label<'_>>, Counters)> {
    let rows = sample.pods.iter().flat_map(|pod| {
        pod.containers().map(move |(place, counters)| {
            let names = [
                ("container", &*place.name),
                ("namespace", &*pod.place.namespace),
                ("pod", &*pod.place.name),
                ("image", &*place.image),
            ];
            (names[..3 + usize::from(with_image)].to_vec(), *counters)
        })
    });
    rows.collect()
}

fn write<T>(page: &mut Page, metrics: &[Metric<T>], rows: &[(Vec<Label<'_>>, T)]) {
    for (name, kind, help, read) in metrics {
        let mut family = page.family(name, *kind, help);
        for (labels, row) in rows {
            family.sample(labels, read(row));
        }
    }
}

fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}
