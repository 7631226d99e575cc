//! Medians of both sides, their ratios, and what was aimed at.

use std::collections::BTreeMap;

use serde::Serialize;
use testbed::table::Table;

use crate::measure::Figure;

/// Whose figure it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Fairlead,
    Kernel,
}

/// All that was measured.
#[derive(Default)]
pub(crate) struct Report {
    /// By the order in which they came.
    paths: Vec<String>,
    values: BTreeMap<(usize, Figure), [Vec<f64>; 2]>,
}

/// Medians of one figure.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    #[serde(rename = "way")]
    path: String,
    figure: Figure,
    fairlead: f64,
    kernel: f64,
    /// Fairlead's by the kernel's, of what can be divided.
    ratio: Option<f64>,
    aim: Option<Aim>,
    is_met: Option<bool>,
}

/// What was aimed at.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
enum Aim {
    /// At least so much of the kernel's.
    RatioMin(f64),
    /// Fairlead's own figure at least.
    Min(f64),
    /// Fairlead's own figure at most.
    Max(f64),
}

impl Report {
    pub(crate) fn add(&mut self, path: &str, figure: Figure, side: Side, value: f64) {
        let known = self.paths.iter().position(|known| known == path);
        let path = known.unwrap_or_else(|| {
            self.paths.push(path.to_owned());
            self.paths.len() - 1
        });
        let values = self.values.entry((path, figure)).or_default();
        values[side as usize].push(value);
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let rows = self.values.iter().map(|((path, figure), [ours, theirs])| {
            let (fairlead, kernel) = (median(ours), median(theirs));
            let is_ratio = !matches!(figure, Figure::AfterConnect | Figure::Connect);
            let ratio = (is_ratio && kernel > 0.0).then(|| fairlead / kernel);
            let aim = aim(&self.paths[*path], *figure);
            Row {
                path: self.paths[*path].clone(),
                figure: *figure,
                fairlead,
                kernel,
                ratio,
                aim,
                is_met: aim.map(|aim| match aim {
                    Aim::RatioMin(least) => ratio.is_some_and(|ratio| ratio >= least),
                    Aim::Min(least) => fairlead >= least,
                    Aim::Max(most) => fairlead <= most,
                }),
            }
        });
        rows.collect()
    }

    pub(crate) fn table(&self) -> Table {
        let columns = ["", "Fairlead", "kernel", "ratio"];
        let mut table = Table::new("Pods to pods and to services", columns);
        for row in self.rows() {
            let precision = if row.fairlead.abs() < 100.0 { 2 } else { 0 };
            let number = |value: f64| format!("{value:.precision$}");
            table.add([
                format!("{}: {}", row.path, text(row.figure)),
                number(row.fairlead),
                number(row.kernel),
                row.ratio
                    .map_or_else(String::new, |ratio| format!("{ratio:.2}")),
            ]);
        }
        table
    }
}

pub(crate) fn text(figure: Figure) -> &'static str {
    match figure {
        Figure::Throughput => "TCP stream, Gbit/s",
        Figure::RoundTrips => "round trips/s",
        Figure::RoundTripMedian => "  median, us",
        Figure::Datagrams => "datagrams of 64 bytes/s",
        Figure::AfterConnect => "round trips/s, fraction of those to the pod itself",
        Figure::Connect => "connect(2), us more than to the pod itself",
        Figure::NewConnection => "new TCP connection, us",
    }
}

fn aim(path: &str, figure: Figure) -> Option<Aim> {
    match figure {
        Figure::Throughput | Figure::RoundTrips | Figure::Datagrams => {
            Some(Aim::RatioMin(match path {
                "same node" => 0.97,
                "across nodes, native" => 0.95,
                _ => 1.0,
            }))
        }
        Figure::AfterConnect => Some(Aim::Min(0.98)),
        Figure::Connect => Some(Aim::Max(2.0)),
        Figure::RoundTripMedian | Figure::NewConnection => None,
    }
}

pub(crate) fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aims_are_judged_by_medians() {
        let mut report = Report::default();
        for (ours, theirs) in [(1.0, 9.0), (9.6, 10.0), (9.7, 10.0)] {
            report.add("same node", Figure::Throughput, Side::Fairlead, ours);
            report.add("same node", Figure::Throughput, Side::Kernel, theirs);
            report.add("ClusterIP", Figure::Connect, Side::Fairlead, 1.5);
            report.add("ClusterIP", Figure::Connect, Side::Kernel, 0.0);
        }
        let met: Vec<Option<bool>> = report.rows().iter().map(|row| row.is_met).collect();
        assert_eq!(met, [Some(false), Some(true)], "0.96, and 1.5 us");
    }
}
