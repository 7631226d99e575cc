//! `/stats/summary`, in the form of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`.

use std::path::Path;

use fairlead_views::usage::Usage;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{Counters, Filesystem, PodSample, Sample, tree_bytes};

/// Walks the files of all pods.
pub(crate) fn of(sample: &Sample, usage: &Usage, node: &str, data_dir: &Path) -> Value {
    let writer = Writer {
        time: text(sample.time),
        disk: Filesystem::at(data_dir).unwrap_or_default(),
        usage,
    };
    let (machine, time) = (&sample.machine, &writer.time);
    let disk = writer.filesystem(writer.disk);
    json!({
        "node": {
            "nodeName": node,
            "startTime": text(machine.booted),
            "cpu": writer.cpu(machine.cpu_ns, usage.node.map(|rates| rates.cpu_nanocores)),
            "memory": {
                "time": time, "availableBytes": machine.available_bytes,
                "workingSetBytes": machine.working_set_bytes(),
            },
            "fs": disk,
            "runtime": {"imageFs": disk},
            "rlimit": {"time": time, "maxpid": machine.tasks_max, "curproc": machine.tasks},
        },
        "pods": Value::from_iter(sample.pods.iter().map(|pod| writer.pod(pod))),
    })
}

struct Writer<'a> {
    time: String,
    disk: Filesystem,
    usage: &'a Usage,
}

impl Writer<'_> {
    fn pod(&self, pod: &PodSample) -> Value {
        let place = &pod.place;
        let mut all = self.usage.pods.iter();
        let own = all.find(|one| one.namespace == place.namespace && one.name == place.name);
        let nanocores = |container: Option<&str>| {
            let rates = own?.containers.iter();
            let chosen = rates.filter(|(name, _)| container.is_none_or(|only| only == name));
            Some(chosen.map(|(_, rates)| rates.cpu_nanocores).sum())
        };
        let mut ephemeral_bytes = 0;
        let mut on_disk = |path: &Path| {
            let used_bytes = tree_bytes(path);
            ephemeral_bytes += used_bytes;
            self.filesystem(Filesystem {
                used_bytes,
                ..self.disk
            })
        };
        let containers = Value::from_iter(pod.containers().map(|(one, counters)| {
            json!({
                "name": one.name, "startTime": text(one.started),
                "cpu": self.cpu(counters.cpu_ns, nanocores(Some(&one.name))), "memory": self.memory(counters),
                "rootfs": on_disk(&one.writable), "logs": on_disk(&one.logs),
            })
        }));
        let volumes = Value::from_iter(place.volumes.iter().filter_map(|volume| {
            let mut shown = match &volume.claim {
                None => on_disk(&volume.path),
                Some(claim) => {
                    let mut shown = self.filesystem(volume.filesystem?);
                    shown["pvcRef"] = json!({"name": claim, "namespace": place.namespace});
                    shown
                }
            };
            shown["name"] = volume.name.as_str().into();
            Some(shown)
        }));
        let mut shown = json!({
            "podRef": {"name": place.name, "namespace": place.namespace, "uid": place.uid},
            "startTime": text(place.started),
            "containers": containers,
            "cpu": self.cpu(pod.counters.cpu_ns, nanocores(None)),
            "memory": self.memory(&pod.counters),
            "volume": volumes,
            "ephemeral-storage": self.filesystem(Filesystem { used_bytes: ephemeral_bytes, ..self.disk }),
        });
        let interfaces = pod.interfaces.iter();
        let interfaces = Vec::from_iter(interfaces.map(
            |one| json!({"name": one.name, "rxBytes": one.received[0], "txBytes": one.sent[0]}),
        ));
        if let Some(first) = interfaces.first() {
            shown["network"] = first.clone();
            shown["network"]["time"] = self.time.as_str().into();
            shown["network"]["interfaces"] = interfaces.into();
        }
        shown
    }

    fn cpu(&self, total_ns: u64, nanocores: Option<u64>) -> Value {
        json!({"time": self.time, "usageNanoCores": nanocores, "usageCoreNanoSeconds": total_ns})
    }

    fn memory(&self, counters: &Counters) -> Value {
        json!({
            "time": self.time, "usageBytes": counters.usage_bytes,
            "workingSetBytes": counters.working_set_bytes, "rssBytes": counters.rss_bytes,
        })
    }

    fn filesystem(&self, system: Filesystem) -> Value {
        json!({
            "time": self.time, "availableBytes": system.available_bytes, "capacityBytes": system.capacity_bytes,
            "usedBytes": system.used_bytes, "inodes": system.inodes, "inodesFree": system.inodes_free,
        })
    }
}

fn text(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
