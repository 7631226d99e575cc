//! Nanoseconds a packet beside Katran. All sides forward by IP in IP, and take turns in the same wrapper.

mod cases;
mod ours;
mod peer;
mod wrapper;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use aya::programs::ProgramFd;
use fairlead_dataplane::maps::Tables;
use packet_tests::frame::{ACK, SYN};
use serde::Serialize;
use testbed::Progress;
use testbed::table::Table;

use self::cases::Case;
use self::peer::Katran;
use self::wrapper::{Order, Wrapper};
use crate::cases::Action;
use crate::measure::{Effort, pin_to};
use crate::node::Node;

const FLOOR: &str = "floor";
const KATRAN: &str = "katran";
const OURS: &str = "ours";

/// What is measured.
pub(crate) struct Selection<'a> {
    /// Katran's object.
    pub(crate) katran: &'a Path,
    /// Folders with other builds of our object.
    pub(crate) beside: &'a [PathBuf],
    /// Names of sides; all if there are none.
    pub(crate) sides: &'a [String],
    /// Names of cases; all if there are none.
    pub(crate) cases: &'a [String],
}

/// One side's time for a case.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    case: &'static str,
    side: String,
    ns_min: u32,
    ns_median: u32,
    /// Katran's minimum and median over this side's, all without the floor.
    times_as_fast: Option<[f64; 2]>,
}

enum Balancer {
    Floor,
    Katran(Box<Katran>),
    Ours(Box<Tables>),
}

struct Side {
    name: String,
    balancer: Balancer,
    wrapper: Wrapper,
}

/// Measures on `cpu`.
pub(crate) fn measure(
    selection: &Selection<'_>,
    cpu: usize,
    effort: Effort,
    progress: &Progress,
) -> Result<Vec<Row>> {
    let mut cases = cases::all();
    let names = Vec::from_iter(cases.iter().map(|case| case.name));
    cases.retain(|case| is_chosen(selection.cases, case.name));
    ensure!(!cases.is_empty(), "--case names none of {names:?}");
    progress.step("measure: loading the programs");
    let node = ours::node()?;
    pin_to(cpu)?;
    let mut sides = load(selection, &node, cpu)?;
    let mut rows = Vec::new();
    for case in &cases {
        progress.step(format!("measure: {}", case.name));
        let subject = |side: &Side| format!("{}, {}", case.name, side.name);
        if !case.begins {
            for side in &mut sides {
                side.begin_flows(case).with_context(|| subject(side))?;
            }
        }
        let mut times = vec![Vec::new(); sides.len()];
        for _ in 0..effort.trials {
            for (side, times) in sides.iter_mut().zip(&mut times) {
                let time = side.trial(case, effort.packets);
                times.push(time.with_context(|| subject(side))?);
            }
        }
        rows.extend(compare(case, &sides, times));
    }
    Ok(rows)
}

/// A line for each case, and a column for each side and each ratio.
pub(crate) fn table(rows: &[Row]) -> Table {
    let lines = Vec::from_iter(rows.chunk_by(|one, other| one.case == other.case));
    let mut columns = vec!["case".to_owned()];
    for row in lines.first().copied().unwrap_or_default() {
        columns.push(row.side.clone());
        columns.extend(row.times_as_fast.map(|_| "times as fast".to_owned()));
    }
    let title = "Beside Katran: ns per packet, and ratios without the floor; minimum / median";
    let mut table = Table::new(title, columns);
    for line in lines {
        let mut cells = vec![line[0].case.to_owned()];
        for row in line {
            cells.push(format!("{} / {}", row.ns_min, row.ns_median));
            if let Some([min, median]) = row.times_as_fast {
                cells.push(format!("{min:.2} / {median:.2}"));
            }
        }
        table.add(cells);
    }
    table
}

fn is_chosen(names: &[String], name: &str) -> bool {
    names.is_empty() || names.iter().any(|chosen| chosen == name)
}

fn load(selection: &Selection<'_>, node: &Node, cpu: usize) -> Result<Vec<Side>> {
    let object = Wrapper::compile()?;
    let of_ours = |(tables, program): (Tables, ProgramFd)| -> Result<_> {
        let wrapper = Wrapper::around(&object, &program, true)?;
        Ok((Balancer::Ours(Box::new(tables)), wrapper))
    };
    let mut names = Vec::from([FLOOR, KATRAN, OURS].map(str::to_owned));
    for folder in selection.beside {
        names.push(folder.display().to_string());
    }
    for side in selection.sides {
        ensure!(names.contains(side), "--side {side} is none of {names:?}");
    }
    names.retain(|name| is_chosen(selection.sides, name));
    let mut sides = Vec::new();
    for name in names {
        let (balancer, wrapper) = match name.as_str() {
            FLOOR => (Balancer::Floor, Wrapper::floor(&object)?),
            KATRAN => {
                let (katran, program) = Katran::load(selection.katran, cpu)?;
                let wrapper = Wrapper::around(&object, &program, false)?;
                (Balancer::Katran(Box::new(katran)), wrapper)
            }
            OURS => of_ours(ours::attached(node)?)?,
            folder => of_ours(ours::other(node, Path::new(folder))?)?,
        };
        sides.push(Side {
            name,
            balancer,
            wrapper,
        });
    }
    Ok(sides)
}

/// Sums up the `times` of each side's trials. The floor and Katran come before our sides.
fn compare(case: &Case, sides: &[Side], times: Vec<Vec<u32>>) -> Vec<Row> {
    let (mut floor, mut katran) = (None, None);
    let mut rows = Vec::new();
    for (side, mut times) in sides.iter().zip(times) {
        times.sort_unstable();
        let (ns_min, ns_median) = (times[0], times[times.len() / 2]);
        let own = [ns_min, ns_median].map(f64::from);
        let ratios = |(floor, katran): ([f64; 2], [f64; 2])| {
            [0_usize, 1].map(|at| (katran[at] - floor[at]) / (own[at] - floor[at]))
        };
        rows.push(Row {
            case: case.name,
            side: side.name.clone(),
            ns_min,
            ns_median,
            times_as_fast: floor.zip(katran).map(ratios),
        });
        match side.balancer {
            Balancer::Floor => floor = Some(own),
            Balancer::Katran(_) => katran = Some(own),
            Balancer::Ours(_) => {}
        }
    }
    rows
}

impl Side {
    /// Times one run, in nanoseconds a packet.
    fn trial(&mut self, case: &Case, packets: u32) -> Result<u32> {
        if case.begins {
            return self.begin_flows(case);
        }
        let frame = case.frame(ACK);
        if case.flows() > 1 {
            // The other sides have pushed this one's entries out of the caches.
            self.run(&frame, case.order, 2 * case.flows())?;
        }
        self.run(&frame, case.order, packets.max(case.flows()))
    }

    /// Times the first packet of each flow, and fails unless they created the entries that they should.
    fn begin_flows(&mut self, case: &Case) -> Result<u32> {
        match &mut self.balancer {
            Balancer::Floor => {}
            Balancer::Katran(katran) => katran.forget(case)?,
            Balancer::Ours(tables) => ours::forget(tables)?,
        }
        let order = match case.order {
            Order::OneFlow => Order::OneFlow,
            Order::AsBegun | Order::Shuffled => Order::AsBegun,
        };
        let time = self.run(&case.frame(SYN), order, case.flows())?;
        let (entries, tracks) = match &self.balancer {
            Balancer::Floor => (0, false),
            Balancer::Katran(katran) => (katran.entries(case), true),
            Balancer::Ours(tables) => (tables.flows.all()?.len(), case.service.is_tracked),
        };
        let expected = if tracks { case.flows() as usize } else { 0 };
        ensure!(
            entries == expected,
            "{entries} flows are tracked, not {expected}"
        );
        Ok(time)
    }

    fn run(&mut self, frame: &[u8], order: Order, packets: u32) -> Result<u32> {
        let outcome = self.wrapper.run(frame, order, packets)?;
        if matches!(self.balancer, Balancer::Floor) {
            ensure!(outcome.action == Action::Drop as u32, "the wrapper failed");
        } else {
            cases::check(frame, packets, &outcome)?;
        }
        Ok(outcome.ns_per_packet)
    }
}
