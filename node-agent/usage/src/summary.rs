//! `/stats/summary`, in the form of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use std::path::Path;

use fairlead_views::usage::Usage;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::disk::tree_size;
use crate::kernel_file::{field, number, read};
use crate::sample::{Interface, TICK_NS, interfaces};
use crate::{Counters, Filesystem, PodSample, Sample};

/// Walks the files of all pods.
pub(crate) fn of(sample: &Sample, usage: &Usage, node: &str, data_dir: &Path) -> Value {
    let writer = Writer {
        time: text(sample.time),
        disk: Filesystem::at(data_dir).unwrap_or_default(),
        usage,
    };
    json!({
        "node": writer.node(sample, node),
        "pods": Value::from_iter(sample.pods.iter().map(|pod| writer.pod(pod))),
    })
}

struct Writer<'a> {
    time: String,
    disk: Filesystem,
    usage: &'a Usage,
}

impl Writer<'_> {
    fn node(&self, sample: &Sample, name: &str) -> Value {
        let (machine, proc) = (&sample.machine, Path::new("/proc"));
        let events = read(proc, "vmstat");
        let counters = Counters {
            cpu_ns: machine.cpu_ns,
            usage_bytes: machine.memory_bytes.saturating_sub(machine.free_bytes),
            working_set_bytes: machine.working_set_bytes(),
            rss_bytes: machine.anonymous_bytes,
            swap_bytes: machine.swap_bytes.saturating_sub(machine.free_swap_bytes),
            faults: ["pgfault", "pgmajfault"].map(|name| field(&events, name)),
            limit_bytes: Some(machine.memory_bytes),
            ..Counters::default()
        };
        let (agent_started, agent) = own_process(machine.booted);
        let containers = self.usage.pods.iter().flat_map(|pod| &pod.containers);
        let of_pods = containers.map(|(_, rates)| rates.cpu_nanocores).sum();
        let system = [
            ("kubelet", agent_started, agent, None),
            ("pods", machine.booted, total(&sample.pods), Some(of_pods)),
        ]
        .map(|(name, started, counters, nanocores)| {
            let mut shown = self.group(started, &counters, nanocores);
            shown["name"] = name.into();
            shown
        });
        let nanocores = self.usage.node.map(|rates| rates.cpu_nanocores);
        let mut shown = self.group(machine.booted, &counters, nanocores);
        let disk = self.filesystem(self.disk);
        shown["nodeName"] = name.into();
        shown["systemContainers"] = Vec::from(system).into();
        shown["swap"]["swapAvailableBytes"] = machine.free_swap_bytes.into();
        shown["runtime"] = json!({"imageFs": disk, "containerFs": disk});
        shown["fs"] = disk;
        shown["rlimit"] =
            json!({"time": self.time, "maxpid": machine.tasks_max, "curproc": machine.tasks});
        let mut own = interfaces(&read(proc, "thread-self/net/dev"));
        let is_device = |one: &Interface| {
            Path::new("/sys/class/net")
                .join(&one.name)
                .join("device")
                .exists()
        };
        // The first one is shown as the default.
        own.sort_by_cached_key(|one| (one.name != "eth0", !is_device(one)));
        self.add_network(&mut shown, &own);
        shown
    }

    fn pod(&self, pod: &PodSample) -> Value {
        let location = &pod.location;
        let mut all = self.usage.pods.iter();
        let own = all.find(|one| one.namespace == location.namespace && one.name == location.name);
        let nanocores = |container: Option<&str>| {
            let rates = own?.containers.iter();
            let chosen = rates.filter(|(name, _)| container.is_none_or(|only| only == name));
            Some(chosen.map(|(_, rates)| rates.cpu_nanocores).sum())
        };
        let mut ephemeral = (0, 0);
        let mut on_disk = |path: &Path| {
            let (bytes, inodes) = tree_size(path);
            ephemeral = (ephemeral.0 + bytes, ephemeral.1 + inodes);
            self.part_of_disk((bytes, inodes))
        };
        let containers = Value::from_iter(pod.containers().map(|(one, counters)| {
            let mut shown = self.group(one.started, counters, nanocores(Some(&one.name)));
            shown["name"] = one.name.as_str().into();
            shown["rootfs"] = on_disk(&one.writable);
            shown["logs"] = on_disk(&one.logs);
            shown
        }));
        let volumes = Value::from_iter(location.volumes.iter().filter_map(|volume| {
            let mut shown = match &volume.claim {
                None => on_disk(&volume.path),
                Some(claim) => {
                    let mut shown = self.filesystem(volume.filesystem?);
                    shown["pvcRef"] = json!({"name": claim, "namespace": location.namespace});
                    shown
                }
            };
            shown["name"] = volume.name.as_str().into();
            Some(shown)
        }));
        let mut shown = self.group(location.started, &pod.counters, nanocores(None));
        shown["podRef"] =
            json!({"name": location.name, "namespace": location.namespace, "uid": location.uid});
        shown["containers"] = containers;
        shown["volume"] = volumes;
        shown["ephemeral-storage"] = self.part_of_disk(ephemeral);
        let processes: u64 = location
            .containers
            .iter()
            .map(|one| one.group.processes())
            .sum();
        shown["process_stats"] = json!({"process_count": processes});
        self.add_network(&mut shown, &pod.interfaces);
        shown
    }

    /// The statistics that nodes, pods and containers all have.
    fn group(&self, started: Timestamp, counters: &Counters, nanocores: Option<u64>) -> Value {
        let mut memory = json!({
            "time": self.time, "usageBytes": counters.usage_bytes,
            "workingSetBytes": counters.working_set_bytes, "rssBytes": counters.rss_bytes,
            "pageFaults": counters.faults[0], "majorPageFaults": counters.faults[1],
        });
        if let Some(limit) = counters.limit_bytes {
            memory["availableBytes"] = limit.saturating_sub(counters.working_set_bytes).into();
        }
        // Without two samples, kubelet reports 0, and some clients expect a number.
        let nanocores = nanocores.unwrap_or(0);
        json!({
            "startTime": text(started),
            "cpu": {"time": self.time, "usageNanoCores": nanocores, "usageCoreNanoSeconds": counters.cpu_ns},
            "memory": memory,
            "swap": {"time": self.time, "swapUsageBytes": counters.swap_bytes},
        })
    }

    fn add_network(&self, shown: &mut Value, interfaces: &[Interface]) {
        let interfaces = Vec::from_iter(interfaces.iter().map(|one| {
            json!({
                "name": one.name, "rxBytes": one.received[0], "rxErrors": one.received[3],
                "txBytes": one.sent[0], "txErrors": one.sent[3],
            })
        }));
        if let Some(first) = interfaces.first() {
            shown["network"] = first.clone();
            shown["network"]["time"] = self.time.as_str().into();
            shown["network"]["interfaces"] = interfaces.into();
        }
    }

    fn part_of_disk(&self, (bytes, inodes): (u64, u64)) -> Value {
        let mut shown = self.filesystem(self.disk);
        (shown["usedBytes"], shown["inodesUsed"]) = (bytes.into(), inodes.into());
        shown
    }

    fn filesystem(&self, system: Filesystem) -> Value {
        json!({
            "time": self.time, "availableBytes": system.available_bytes, "capacityBytes": system.capacity_bytes,
            "usedBytes": system.used_bytes, "inodes": system.inodes, "inodesFree": system.inodes_free,
            "inodesUsed": system.inodes.saturating_sub(system.inodes_free),
        })
    }
}

/// The start and the counters of this process.
fn own_process(booted: Timestamp) -> (Timestamp, Counters) {
    let [stat, status] = ["stat", "status"].map(|name| read(Path::new("/proc/self"), name));
    // The numbers are those of proc_pid_stat(5). The name before them may contain spaces.
    let after_name = stat.rsplit_once(')').unwrap_or_default().1;
    let column = |at: usize| after_name.split_whitespace().nth(at - 3).map_or(0, number);
    let resident_bytes = field(&status, "VmRSS:") * 1024;
    let counters = Counters {
        cpu_ns: (column(14) + column(15)) * TICK_NS,
        usage_bytes: resident_bytes,
        working_set_bytes: resident_bytes,
        rss_bytes: field(&status, "RssAnon:") * 1024,
        swap_bytes: field(&status, "VmSwap:") * 1024,
        faults: [column(10) + column(12), column(12)],
        ..Counters::default()
    };
    let age = SignedDuration::from_nanos((column(22) * TICK_NS).cast_signed());
    (booted + age, counters)
}

/// The sums of the counters that the summary shows.
fn total(pods: &[PodSample]) -> Counters {
    let sum = |counter: fn(&Counters) -> u64| pods.iter().map(|pod| counter(&pod.counters)).sum();
    Counters {
        cpu_ns: sum(|it| it.cpu_ns),
        usage_bytes: sum(|it| it.usage_bytes),
        working_set_bytes: sum(|it| it.working_set_bytes),
        rss_bytes: sum(|it| it.rss_bytes),
        swap_bytes: sum(|it| it.swap_bytes),
        faults: [sum(|it| it.faults[0]), sum(|it| it.faults[1])],
        ..Counters::default()
    }
}

fn text(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ContainerLocation;

    #[test]
    fn node_pods_and_containers_have_the_fields_that_clients_dereference() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "x").unwrap();
        let counters = Counters {
            working_set_bytes: 70,
            limit_bytes: Some(100),
            ..Counters::default()
        };
        let mut pod = PodSample {
            counters,
            containers: vec![counters],
            ..PodSample::default()
        };
        let location = std::sync::Arc::make_mut(&mut pod.location);
        location.containers.push(ContainerLocation {
            writable: dir.path().to_owned(),
            ..ContainerLocation::default()
        });
        let mut sample = Sample::take(Vec::new());
        sample.pods.push(pod);
        let summary = of(&sample, &Usage::default(), "n", dir.path());
        let (node, pod) = (&summary["node"], &summary["pods"][0]);
        let (system, container) = (&node["systemContainers"], &pod["containers"][0]);
        for group in [node, &system[0], &system[1], pod, container] {
            for field in [
                "/cpu/usageNanoCores",
                "/cpu/usageCoreNanoSeconds",
                "/memory/usageBytes",
                "/memory/rssBytes",
                "/memory/workingSetBytes",
                "/memory/pageFaults",
                "/memory/majorPageFaults",
                "/swap/swapUsageBytes",
            ] {
                assert!(
                    group.pointer(field).is_some_and(Value::is_u64),
                    "{field}: {group}"
                );
            }
        }
        for group in [node, &system[0]] {
            assert!(group["memory"]["rssBytes"].as_u64() > Some(0), "{group}");
        }
        assert_eq!(system[1]["memory"]["workingSetBytes"], 70);
        assert_eq!(container["memory"]["availableBytes"], 30);
        assert_eq!(pod["ephemeral-storage"]["inodesUsed"], 2);
    }
}
