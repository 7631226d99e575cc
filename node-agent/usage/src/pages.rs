//! Kubelet's pages for Prometheus, under the names and labels that published dashboards ask for.

use std::collections::BTreeMap;
use std::path::Path;

use fairlead_metrics::Type::{self, Counter, Gauge};
use fairlead_metrics::{Label, Page, write_process};

use crate::kernel_file::read;
use crate::sample::{Interface, MachineSample};
use crate::transfers::Transfers;
use crate::{Counters, Filesystem, Sample};

/// A metric's name, type and help, and how to read it.
type Metric<T> = (&'static str, Type, &'static str, fn(&T) -> f64);

/// Kubelet reports a pod's network under its pause image, so dashboards select it by `image!=""`.
const SANDBOX: &str = "sandbox";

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
const CONTAINERS: [Metric<Counters>; 11] = [
    CPU,
    MEMORY,
    ("container_cpu_cfs_periods_total", Counter, "Periods of the CPU quota.", |it| it.periods as f64),
    ("container_cpu_cfs_throttled_periods_total", Counter, "Throttled periods.", |it| it.throttled_periods as f64),
    ("container_cpu_cfs_throttled_seconds_total", Counter, "Throttled time.", |it| seconds(it.throttled_ns)),
    ("container_oom_events_total", Counter, "Kills for lack of memory.", |it| it.oom_kills as f64),
    ("container_spec_memory_limit_bytes", Gauge, "The memory limit, or 0.", |it| it.limit_bytes.unwrap_or(0) as f64),
    ("container_memory_usage_bytes", Gauge, "Memory with all file cache.", |it| it.usage_bytes as f64),
    ("container_memory_rss", Gauge, "Anonymous memory in bytes.", |it| it.rss_bytes as f64),
    ("container_memory_cache", Gauge, "File cache in bytes.", |it| it.cache_bytes as f64),
    ("container_memory_swap", Gauge, "Swapped memory in bytes.", |it| it.swap_bytes as f64),
];

#[rustfmt::skip]
const QUOTAS: [Metric<[u64; 2]>; 2] = [
    ("container_spec_cpu_quota", Gauge, "The CPU quota in microseconds.", |it| it[0] as f64),
    ("container_spec_cpu_period", Gauge, "Its period in microseconds.", |it| it[1] as f64),
];

#[rustfmt::skip]
const MACHINE: [Metric<MachineSample>; 2] = [
    ("machine_cpu_cores", Gauge, "The machine's CPUs.", |it| it.cpus as f64),
    ("machine_memory_bytes", Gauge, "The machine's memory.", |it| it.memory_bytes as f64),
];

#[rustfmt::skip]
const DISKS: [Metric<Transfers>; 4] = [
    ("container_fs_reads_total", Counter, "Reads of block devices.", |it| it.operations[0] as f64),
    ("container_fs_writes_total", Counter, "Writes to block devices.", |it| it.operations[1] as f64),
    ("container_fs_reads_bytes_total", Counter, "Bytes read.", |it| it.bytes[0] as f64),
    ("container_fs_writes_bytes_total", Counter, "Bytes written.", |it| it.bytes[1] as f64),
];

#[rustfmt::skip]
const NETWORK: [Metric<Interface>; 8] = [
    ("container_network_receive_bytes_total", Counter, "Bytes received.", |it| it.received[0] as f64),
    ("container_network_receive_packets_total", Counter, "Packets received.", |it| it.received[1] as f64),
    ("container_network_receive_packets_dropped_total", Counter, "Drops on receipt.", |it| it.received[2] as f64),
    ("container_network_receive_errors_total", Counter, "Errors on receipt.", |it| it.received[3] as f64),
    ("container_network_transmit_errors_total", Counter, "Errors on sending.", |it| it.sent[3] as f64),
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
pub(crate) fn agent(sample: &Sample, node: &str) -> String {
    let mut page = Page::default();
    page.family("kubelet_node_name", Gauge, "The node's name.")
        .sample(&[("node", node)], 1);
    let locations = sample.pods.iter().map(|pod| &pod.location);
    let containers: usize = locations.map(|location| location.containers.len()).sum();
    page.family(
        "kubelet_running_pods",
        Gauge,
        "Pods with a running container.",
    )
    .sample(&[], sample.pods.len());
    page.family("kubelet_running_containers", Gauge, "Running containers.")
        .sample(&[("container_state", "running")], containers);
    let claims = sample.pods.iter().flat_map(|pod| {
        pod.location.volumes.iter().filter_map(|volume| {
            let claim = ("persistentvolumeclaim", volume.claim.as_deref()?);
            Some((
                vec![("namespace", &*pod.location.namespace), claim],
                volume.filesystem?,
            ))
        })
    });
    // Several pods may share a claim.
    let claims: BTreeMap<_, _> = claims.collect();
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
            ("namespace", &*pod.location.namespace),
            ("pod", &*pod.location.name),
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
    let locations = sample.pods.iter().flat_map(|pod| pod.containers());
    for ((labels, _), (location, _)) in containers.iter().zip(locations) {
        starts.sample(labels, location.started.as_second());
    }
    page.finish()
}

/// `/metrics/cadvisor`.
pub(crate) fn containers(sample: &Sample) -> String {
    let devices = device_paths(&read(Path::new("/proc"), "diskstats"));
    containers_on(sample, &devices)
}

fn containers_on(sample: &Sample, devices: &BTreeMap<String, String>) -> String {
    let mut page = Page::default();
    let containers = container_rows(sample, true);
    write(&mut page, &MACHINE, &[(Vec::new(), sample.machine)]);
    write(&mut page, &CONTAINERS, &containers);
    let limited = containers
        .iter()
        .filter_map(|(labels, it)| Some((labels.clone(), it.quota_us?)));
    write(&mut page, &QUOTAS, &Vec::from_iter(limited));
    let mut seen = page.family("container_last_seen", Gauge, "The time of this reading.");
    for (labels, _) in &containers {
        seen.sample(labels, sample.time.as_second());
    }
    let transfers = sample.pods.iter().flat_map(|pod| &pod.transfers);
    let mut disks = Vec::new();
    for ((labels, _), by_device) in containers.iter().zip(transfers) {
        let named = by_device.iter().map(|(number, transfers)| {
            (devices.get(number).unwrap_or(number).as_str(), *transfers)
        });
        let idle = by_device.is_empty().then_some(("", Transfers::default()));
        for (device, transfers) in named.chain(idle) {
            let labels = labels.iter().copied().chain([("device", device)]);
            disks.push((Vec::from_iter(labels), transfers));
        }
    }
    write(&mut page, &DISKS, &disks);
    let interfaces = sample.pods.iter().flat_map(|pod| {
        pod.interfaces.iter().map(|one| {
            let location = &pod.location;
            let names = [
                ("interface", &*one.name),
                ("namespace", &*location.namespace),
                ("pod", &*location.name),
                ("image", SANDBOX),
            ];
            (names.to_vec(), one.clone())
        })
    });
    write(&mut page, &NETWORK, &Vec::from_iter(interfaces));
    page.finish()
}

/// `/dev/NAME` by `MAJOR:MINOR`, from proc_diskstats(5). Dashboards select a container's disks by these names.
fn device_paths(diskstats: &str) -> BTreeMap<String, String> {
    let devices = diskstats.lines().filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        let (major, minor, name) = (words.next()?, words.next()?, words.next()?);
        Some((format!("{major}:{minor}"), format!("/dev/{name}")))
    });
    devices.collect()
}

fn container_rows(sample: &Sample, with_image: bool) -> Vec<(Vec<Label<'_>>, Counters)> {
    let rows = sample.pods.iter().flat_map(|pod| {
        pod.containers().map(move |(location, counters)| {
            let names = [
                ("container", &*location.name),
                ("namespace", &*pod.location.namespace),
                ("pod", &*pod.location.name),
                ("image", &*location.image),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfers::ByDevice;
    use crate::{ContainerLocation, PodSample};

    #[test]
    fn network_has_an_image_that_dashboards_select() {
        let interface = Interface {
            name: "eth0".to_owned(),
            received: [7; 4],
            sent: [0; 4],
        };
        let sample = Sample {
            pods: vec![PodSample {
                interfaces: vec![interface],
                ..PodSample::default()
            }],
            ..Sample::default()
        };
        let expected = r#"container_network_receive_bytes_total{interface="eth0",namespace="",pod="",image="sandbox"} 7"#;
        let page = containers_on(&sample, &BTreeMap::new());
        assert!(page.contains(expected), "{page}");
    }

    #[test]
    fn disks_have_the_names_that_dashboards_select() {
        let transfers = Transfers {
            operations: [3, 0],
            ..Transfers::default()
        };
        let mut pod = PodSample {
            containers: vec![Counters::default(); 2],
            transfers: vec![
                ByDevice::from([("8:0".to_owned(), transfers)]),
                ByDevice::new(),
            ],
            ..PodSample::default()
        };
        std::sync::Arc::make_mut(&mut pod.location).containers =
            Vec::from(["busy", "idle"].map(|name| ContainerLocation {
                name: name.to_owned(),
                ..ContainerLocation::default()
            }));
        let sample = Sample {
            pods: vec![pod],
            ..Sample::default()
        };
        let page = containers_on(&sample, &device_paths("   8       0 sda 1 2 3\n"));
        let lines = page.lines();
        let reads = lines.filter_map(|line| line.strip_prefix("container_fs_reads_total"));
        let expected = [
            r#"{container="busy",namespace="",pod="",image="",device="/dev/sda"} 3"#,
            r#"{container="idle",namespace="",pod="",image="",device=""} 0"#,
        ];
        assert_eq!(Vec::from_iter(reads), expected);
    }
}
