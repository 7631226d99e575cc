//! All counters of a node at one moment.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use fairlead_views::usage::Page;
use jiff::Timestamp;

use crate::group::Detail;
use crate::kept_files::Reader;
use crate::kernel_file::{field, number, read};
use crate::transfers::ByDevice;
use crate::{ContainerLocation, Counters, KeptFiles, Mount, PodLocation};

/// `/proc/stat` counts in hundredths of a second on every architecture that nodes run on.
pub(crate) const TICK_NS: u64 = 10_000_000;

/// A node and its pods.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub(crate) time: Timestamp,
    pub(crate) machine: MachineSample,
    /// The pods whose groups could be read.
    pub pods: Vec<PodSample>,
    /// The machine's file systems. The caller adds them for [`Page::Machine`].
    pub mounts: Vec<Mount>,
}

/// The whole machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct MachineSample {
    pub(crate) booted: Timestamp,
    pub(crate) cpu_ns: u64,
    pub(crate) cpus: usize,
    /// All memory.
    pub memory_bytes: u64,
    /// Memory that is available without swapping.
    pub available_bytes: u64,
    /// All swap space.
    pub swap_bytes: u64,
    pub(crate) free_bytes: u64,
    pub(crate) anonymous_bytes: u64,
    pub(crate) free_swap_bytes: u64,
    /// The threads that exist.
    pub tasks: u64,
    /// The most that can exist.
    pub tasks_max: u64,
}

/// One pod.
#[derive(Clone, Debug, Default)]
pub struct PodSample {
    /// What was read.
    pub location: Arc<PodLocation>,
    /// The whole pod, with its memory volumes and its ended containers.
    pub counters: Counters,
    /// In the order of the location's containers.
    pub(crate) containers: Vec<Counters>,
    /// In the same order. Only [`Detail::Containers`] reads them.
    pub(crate) transfers: Vec<ByDevice>,
    pub(crate) interfaces: Vec<Interface>,
}

/// A network interface's bytes, packets, dropped packets and errors, in both directions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) received: [u64; 4],
    pub(crate) sent: [u64; 4],
}

impl Sample {
    /// Reads what a [`Recorder`](crate::Recorder) needs: four small files for each container, and one for each pod.
    pub fn take(pods: Vec<Arc<PodLocation>>) -> Self {
        Self::read(pods, Detail::Rates, &KeptFiles::default())
    }

    /// Reads only the files that `page` needs, and keeps them open in `files`.
    pub fn take_for(page: Page, pods: Vec<Arc<PodLocation>>, files: &KeptFiles) -> Self {
        let detail = match page {
            Page::Agent | Page::Machine | Page::History | Page::RunningPods => Detail::Names,
            Page::Resource => Detail::Resource,
            Page::Containers => Detail::Containers,
            Page::Summary => Detail::All,
        };
        Self::read(pods, detail, files)
    }

    fn read(pods: Vec<Arc<PodLocation>>, detail: Detail, files: &KeptFiles) -> Self {
        let pods = pods.into_iter();
        Self {
            time: Timestamp::now(),
            machine: match detail {
                Detail::Resource | Detail::Rates | Detail::Containers | Detail::All => {
                    MachineSample::take()
                }
                Detail::Names => MachineSample::default(),
            },
            pods: Vec::from_iter(
                pods.filter_map(|location| PodSample::take(location, detail, files)),
            ),
            mounts: Vec::new(),
        }
    }

    /// The uids of its pods, and the ids of their containers.
    pub fn ids(&self) -> HashSet<&str> {
        let mut ids = HashSet::new();
        for pod in &self.pods {
            ids.insert(pod.location.uid.as_str());
            ids.extend(pod.location.containers.iter().map(|one| one.id.as_str()));
        }
        ids
    }
}

impl MachineSample {
    /// Reads `/proc`.
    pub fn take() -> Self {
        let [stat, memory, load] =
            ["stat", "meminfo", "loadavg"].map(|name| read(Path::new("/proc"), name));
        let [ids_max, threads_max] = ["pid_max", "threads-max"]
            .map(|name| number(&read(Path::new("/proc/sys/kernel"), name)));
        // user, nice, system, idle, iowait, irq, softirq (proc_stat(5)).
        let ticks: Vec<u64> = stat
            .split_whitespace()
            .skip(1)
            .take(7)
            .map(number)
            .collect();
        let busy = [0, 1, 2, 5, 6].iter().filter_map(|index| ticks.get(*index));
        let cpus = stat.lines().skip(1).filter(|line| line.starts_with("cpu"));
        // `0.20 0.18 0.12 1/80 11206`.
        let tasks = load.split(['/', ' ']).nth(4);
        let booted = Timestamp::from_second(field(&stat, "btime").cast_signed());
        Self {
            booted: booted.unwrap_or_default(),
            cpu_ns: busy.sum::<u64>() * TICK_NS,
            cpus: cpus.count(),
            memory_bytes: field(&memory, "MemTotal:") * 1024,
            available_bytes: field(&memory, "MemAvailable:") * 1024,
            swap_bytes: field(&memory, "SwapTotal:") * 1024,
            free_bytes: field(&memory, "MemFree:") * 1024,
            anonymous_bytes: field(&memory, "AnonPages:") * 1024,
            free_swap_bytes: field(&memory, "SwapFree:") * 1024,
            tasks: tasks.map_or(0, number),
            tasks_max: ids_max.min(threads_max),
        }
    }

    pub(crate) fn working_set_bytes(&self) -> u64 {
        self.memory_bytes.saturating_sub(self.available_bytes)
    }
}

impl PodSample {
    fn take(mut location: Arc<PodLocation>, detail: Detail, files: &KeptFiles) -> Option<Self> {
        if detail == Detail::Names {
            return Some(Self {
                location,
                ..Self::default()
            });
        }
        let mut sample = Self::default();
        while let Some(next) = location.containers.get(sample.containers.len()) {
            let has_network = location.has_network;
            if files
                .of(&next.id, |files| {
                    sample.add(next, has_network, detail, files)
                })
                .is_err()
            {
                // It has ended this moment.
                let own = Arc::make_mut(&mut location);
                own.containers.remove(sample.containers.len());
            }
        }
        location.containers.first()?;
        if matches!(detail, Detail::Resource | Detail::All) {
            let counters = files.of(&location.uid, |files| match detail {
                Detail::Resource => location.group.resources(&sample.containers, files),
                _ => location.group.counters_for(detail, files),
            });
            sample.counters = counters.ok()?;
        }
        Some(Self { location, ..sample })
    }

    /// Reads a container. The pod's interfaces are read through its first one.
    fn add(
        &mut self,
        container: &ContainerLocation,
        has_network: bool,
        detail: Detail,
        files: &mut Reader<'_>,
    ) -> io::Result<()> {
        let ContainerLocation { group, pid, .. } = container;
        self.containers.push(group.counters_for(detail, files)?);
        if detail == Detail::Containers {
            self.transfers.push(group.transfers(files));
        }
        if has_network && detail >= Detail::Rates && self.containers.len() == 1 {
            self.interfaces = interfaces(&files.read(format!("/proc/{pid}").as_ref(), "net/dev"));
        }
        Ok(())
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = (&ContainerLocation, &Counters)> {
        self.location.containers.iter().zip(&self.containers)
    }

    /// The bytes that all its interfaces have received and sent.
    pub(crate) fn traffic_bytes(&self) -> [u64; 2] {
        let all = self.interfaces.iter();
        all.fold([0; 2], |[received, sent], one| {
            [received + one.received[0], sent + one.sent[0]]
        })
    }
}

/// As [`interfaces_but`], without the loopback and the tunnel devices that were never used.
pub(crate) fn interfaces(table: &str) -> Vec<Interface> {
    let is_used = |one: &Interface| one.name == "eth0" || one.received[0] + one.sent[0] > 0;
    interfaces_but(table, |name| name == "lo")
        .filter(is_used)
        .collect()
}

/// Reads the table of proc_net(5).
pub(crate) fn interfaces_but(
    table: &str,
    is_left_out: fn(&str) -> bool,
) -> impl Iterator<Item = Interface> {
    table.lines().filter_map(move |line| {
        let (name, columns) = line.trim_start().split_once(':')?;
        if is_left_out(name) {
            return None;
        }
        let mut columns = columns.split_ascii_whitespace();
        let mut direction = || {
            let [bytes, packets, errors, drops, ..] = [(); 8].map(|()| columns.next());
            Some([bytes?, packets?, drops?, errors?].map(number))
        };
        Some(Interface {
            name: name.to_owned(),
            received: direction()?,
            sent: direction()?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_opens_only_the_files_that_it_shows() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["memory.current", "memory.swap.current", "memory.max"] {
            std::fs::write(dir.path().join(name), "7\n").unwrap();
        }
        std::fs::write(dir.path().join("io.stat"), "8:0 rios=1\n").unwrap();
        let group = crate::Group::Unified(dir.path().to_owned());
        let location = PodLocation {
            containers: Vec::from([group.child("ended"), group.clone()].map(|group| {
                ContainerLocation {
                    group,
                    ..ContainerLocation::default()
                }
            })),
            group,
            ..PodLocation::default()
        };
        // The pod's memory; its container's memory, swap, limit and disks.
        for (page, expected) in [
            (Page::Agent, (0, 0, 0, None, 0)),
            (Page::Resource, (7, 7, 0, None, 0)),
            (Page::Containers, (0, 7, 7, Some(7), 1)),
            (Page::Summary, (7, 7, 7, Some(7), 0)),
        ] {
            let pod = Sample::take_for(page, vec![location.clone().into()], &KeptFiles::default())
                .pods
                .remove(0);
            let own = pod.containers.first().copied().unwrap_or_default();
            let found = (
                pod.counters.usage_bytes,
                own.usage_bytes,
                own.swap_bytes,
                own.limit_bytes,
                pod.transfers.iter().flatten().count(),
            );
            assert_eq!(found, expected, "{page:?}");
        }
    }

    #[test]
    fn periodic_sample_has_what_rates_need() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("memory.current", "7\n"),
            ("memory.stat", "inactive_file 2\n"),
            ("cpu.stat", "usage_usec 3\nnr_periods 9\nnr_throttled 8\n"),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let container = ContainerLocation {
            group: crate::Group::Unified(dir.path().to_owned()),
            ..ContainerLocation::default()
        };
        let location = PodLocation {
            containers: vec![container],
            ..PodLocation::default()
        };
        let found = Sample::take(vec![location.into()]).pods[0].containers[0];
        assert_eq!((found.cpu_ns, found.working_set_bytes), (3_000, 5));
        assert_eq!((found.periods, found.throttled_periods), (9, 8));
    }

    #[test]
    fn only_real_interfaces_count() {
        let table = "Inter-| Receive | Transmit\n face |bytes packets errs drop\n\
             lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  sit0: 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0\n  eth0:10 2 0 1 0 0 0 0 30 4 0 5 0 0 0 0\n";
        let expected = Interface {
            name: "eth0".to_owned(),
            received: [10, 2, 1, 0],
            sent: [30, 4, 5, 0],
        };
        assert_eq!(interfaces(table), [expected]);
    }
}
