//! The figures of one part, and their tables.

use std::collections::BTreeMap;

use bench_figures::table::Table;
use serde::Serialize;

use crate::Part;

/// These are no programs of Kubernetes, but do what our DNS and our log shipper do.
const ADD_ONS: [&str; 2] = ["coredns", "rsyslogd"];

/// By the program's name.
pub(crate) type Costs = BTreeMap<String, Cost>;

/// The memory and CPU time of all processes of a program.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Cost {
    pub(crate) processes: usize,
    pub(crate) anonymous_mb: f64,
    pub(crate) file_mb: f64,
    pub(crate) kernel_mb: f64,
    /// As a share of one core.
    pub(crate) cpu_percent: f64,
}

#[derive(Serialize)]
pub(crate) struct Comparison {
    #[serde(skip)]
    part: Part,
    pods: usize,
    seconds: u32,
    fairlead: Costs,
    kubernetes: Costs,
    ratios: Vec<Ratios>,
}

/// Fairlead's figures, divided by a peer's.
#[derive(Serialize)]
struct Ratios {
    peer: &'static str,
    memory: f64,
    /// Without the pages of files, which the kernel can reclaim.
    unreclaimable_memory: f64,
    cpu: f64,
}

impl Cost {
    fn sum<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            processes: sum.processes + one.processes,
            anonymous_mb: sum.anonymous_mb + one.anonymous_mb,
            file_mb: sum.file_mb + one.file_mb,
            kernel_mb: sum.kernel_mb + one.kernel_mb,
            cpu_percent: sum.cpu_percent + one.cpu_percent,
        })
    }

    fn unreclaimable_mb(&self) -> f64 {
        self.anonymous_mb + self.kernel_mb
    }

    fn total_mb(&self) -> f64 {
        self.unreclaimable_mb() + self.file_mb
    }

    fn row(&self, name: &str) -> Vec<String> {
        let memory = [
            self.anonymous_mb,
            self.file_mb,
            self.kernel_mb,
            self.total_mb(),
        ];
        let mut row = vec![name.to_owned(), self.processes.to_string()];
        row.extend(memory.map(|megabytes| format!("{megabytes:.1}")));
        row.push(format!("{:.3}", self.cpu_percent));
        row
    }
}

impl Comparison {
    pub(crate) fn new(part: Part, seconds: u32, fairlead: Costs, kubernetes: Costs) -> Self {
        let ours = Cost::sum(fairlead.values());
        let beside = |peer, left_out: &[&str]| {
            let counted =
                (kubernetes.iter()).filter(|(name, _)| !left_out.contains(&name.as_str()));
            let theirs = Cost::sum(counted.map(|(_, cost)| cost));
            Ratios {
                peer,
                memory: ours.total_mb() / theirs.total_mb(),
                unreclaimable_memory: ours.unreclaimable_mb() / theirs.unreclaimable_mb(),
                cpu: ours.cpu_percent / theirs.cpu_percent,
            }
        };
        let ratios = match part {
            Part::Node => vec![beside("kubelet with containerd", &[])],
            Part::Machine => vec![
                beside("Kubernetes with etcd, containerd and Traefik", &ADD_ONS),
                beside("the same with CoreDNS and rsyslog", &[]),
            ],
        };
        Self {
            part,
            pods: part.pods(),
            seconds,
            fairlead,
            kubernetes,
            ratios,
        }
    }

    pub(crate) fn tables(&self) -> [Table; 2] {
        let [of_programs, of_ratios] = match self.part {
            Part::Node => ["An idle node with 100 pods", "The node's ratios"],
            Part::Machine => [
                "An idle machine with 20 pods, an Ingress and logs",
                "The machine's ratios",
            ],
        };
        let columns = [
            "program",
            "processes",
            "anonymous, MB",
            "files, MB",
            "kernel, MB",
            "memory, MB",
            "% of a core",
        ];
        let mut programs = Table::new(of_programs, columns);
        for (system, costs) in [
            ("all of Fairlead", &self.fairlead),
            ("all of the peer", &self.kubernetes),
        ] {
            for (name, cost) in costs {
                programs.add(cost.row(name));
            }
            programs.add(Cost::sum(costs.values()).row(system));
        }
        let columns = ["Fairlead ÷", "memory", "memory without files", "CPU time"];
        let mut ratios = Table::new(of_ratios, columns);
        for one in &self.ratios {
            let figures = [one.memory, one.unreclaimable_memory, one.cpu];
            let figures = figures.map(|ratio| format!("{ratio:.3}"));
            ratios.add([one.peer.to_owned()].into_iter().chain(figures));
        }
        [programs, ratios]
    }
}

#[cfg(test)]
mod tests {
    use bench_figures::table::Style;

    use super::*;

    fn costs(all: &[(&str, [f64; 4])]) -> Costs {
        let mut costs = Costs::new();
        for &(name, [anonymous_mb, file_mb, kernel_mb, cpu_percent]) in all {
            let cost = Cost {
                processes: 1,
                anonymous_mb,
                file_mb,
                kernel_mb,
                cpu_percent,
            };
            costs.insert(name.to_owned(), cost);
        }
        costs
    }

    #[test]
    fn maps_count_and_the_peers_add_ons_get_a_row_of_their_own() {
        let ours = costs(&[
            ("agent", [10.0, 20.0, 0.0, 1.0]),
            ("maps", [0.0, 0.0, 20.0, 0.0]),
        ]);
        let theirs = costs(&[
            ("kubelet", [60.0, 140.0, 0.0, 8.0]),
            ("coredns", [40.0, 10.0, 0.0, 2.0]),
        ]);
        let [_, ratios] = Comparison::new(Part::Machine, 600, ours, theirs).tables();
        let text = ratios.text(Style::Markdown);
        assert!(text.contains("Traefik | 0.250 | 0.500 | 0.125 |"), "{text}");
        assert!(text.contains("rsyslog | 0.200 | 0.300 | 0.100 |"), "{text}");
    }
}
