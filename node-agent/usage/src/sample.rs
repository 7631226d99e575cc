//! All counters of a node at one moment.

use std::path::Path;

use jiff::Timestamp;

use crate::group::{field, number, read};
use crate::{ContainerPlace, Counters, PodPlace};

/// `/proc/stat` counts in hundredths of a second on every architecture that nodes run on.
pub(crate) const TICK_NS: u64 = 10_000_000;

/// A node and its pods.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub(crate) time: Timestamp,
    pub(crate) machine: MachineSample,
    /// The pods whose groups could be read.
    pub pods: Vec<PodSample>,
}

/// The whole machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct MachineSample {
    pub(crate) booted: Timestamp,
    pub(crate) cpu_ns: u64,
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
    pub place: PodPlace,
    /// The whole pod, with its memory volumes and its ended containers.
    pub counters: Counters,
    /// In the order of the place's containers.
    pub(crate) containers: Vec<Counters>,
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
    /// Reads about eight small files for each container.
    pub fn take(pods: Vec<PodPlace>) -> Self {
        Self {
            time: Timestamp::now(),
            machine: MachineSample::take(),
            pods: pods.into_iter().filter_map(PodSample::take).collect(),
        }
    }
}

impl MachineSample {
    /// Reads `/proc`.
    pub fn take() -> Self {
        let [stat, memory, load, tasks_max] = ["stat", "meminfo", "loadavg", "sys/kernel/pid_max"]
            .map(|name| read(Path::new("/proc"), name));
        // user, nice, system, idle, iowait, irq, softirq (proc_stat(5)).
        let ticks: Vec<u64> = stat
            .split_whitespace()
            .skip(1)
            .take(7)
            .map(number)
            .collect();
        let busy = [0, 1, 2, 5, 6].iter().filter_map(|index| ticks.get(*index));
        // `0.20 0.18 0.12 1/80 11206`.
        let tasks = load.split(['/', ' ']).nth(4);
        let booted = Timestamp::from_second(field(&stat, "btime").cast_signed());
        Self {
            booted: booted.unwrap_or_default(),
            cpu_ns: busy.sum::<u64>() * TICK_NS,
            memory_bytes: field(&memory, "MemTotal:") * 1024,
            available_bytes: field(&memory, "MemAvailable:") * 1024,
            swap_bytes: field(&memory, "SwapTotal:") * 1024,
            free_bytes: field(&memory, "MemFree:") * 1024,
            anonymous_bytes: field(&memory, "AnonPages:") * 1024,
            free_swap_bytes: field(&memory, "SwapFree:") * 1024,
            tasks: tasks.map_or(0, number),
            tasks_max: number(&tasks_max),
        }
    }

    pub(crate) fn working_set_bytes(&self) -> u64 {
        self.memory_bytes.saturating_sub(self.available_bytes)
    }
}

impl PodSample {
    fn take(mut place: PodPlace) -> Option<Self> {
        let mut containers = Vec::new();
        // One may have ended this moment.
        place.containers.retain(|one| {
            let counters = one.group.counters();
            counters.map(|counters| containers.push(counters)).is_ok()
        });
        let pid = place.containers.first()?.pid;
        let interfaces = if place.has_network {
            interfaces(&read(Path::new("/proc"), &format!("{pid}/net/dev")))
        } else {
            Vec::new()
        };
        Some(Self {
            counters: place.group.counters().ok()?,
            containers,
            interfaces,
            place,
        })
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = (&ContainerPlace, &Counters)> {
        self.place.containers.iter().zip(&self.containers)
    }

    /// The bytes that all its interfaces have received and sent.
    pub(crate) fn traffic_bytes(&self) -> [u64; 2] {
        let all = self.interfaces.iter();
        all.fold([0; 2], |[received, sent], one| {
            [received + one.received[0], sent + one.sent[0]]
        })
    }
}

/// Reads the table of proc_net(5), without the loopback and the tunnel devices that were never used.
pub(crate) fn interfaces(table: &str) -> Vec<Interface> {
    let parsed = table.lines().filter_map(|line| {
        let (name, columns) = line.split_once(':')?;
        let columns: Vec<u64> = columns.split_whitespace().map(number).collect();
        let four = |at: usize| {
            Some([
                *columns.get(at)?,
                *columns.get(at + 1)?,
                *columns.get(at + 3)?,
                *columns.get(at + 2)?,
            ])
        };
        Some(Interface {
            name: name.trim().to_owned(),
            received: four(0)?,
            sent: four(8)?,
        })
    });
    let is_used = |one: &Interface| one.name == "eth0" || one.received[0] + one.sent[0] > 0;
    parsed
        .filter(|one| one.name != "lo" && is_used(one))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
