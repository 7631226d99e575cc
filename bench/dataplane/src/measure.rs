//! Running a case and reading the clock.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use aya::Ebpf;
use aya::maps::Array;
use aya::programs::{SchedClassifier, TestRun, TestRunOptions, Xdp};
use fairlead_dataplane::loader::{self, Programs};
use fairlead_dataplane::maps::Tables;
use fairlead_dataplane_common::traffic::Whole;
use fairlead_plan::capacity::Capacities;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use packet_tests::{World, frame, frame_v6};
use serde::Serialize;

use crate::cases::{Case, Program, V4};
use crate::pods;

/// The packets of each flow before a timed run.
const WARMING_PACKETS: u32 = 8;

/// What a case cost.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// The case.
    pub(crate) case: &'static str,
    /// The address family of its packet.
    pub(crate) family: &'static str,
    /// Services in the maps.
    pub(crate) services: u32,
    /// Flows its packets belong to.
    pub(crate) flows: u32,
    /// The fastest trial.
    pub(crate) ns_min: u128,
    /// The middle one.
    pub(crate) ns_median: u128,
    /// How the frame became again what it was.
    #[serde(skip)]
    pub(crate) method: &'static str,
    /// The case that it is compared with.
    #[serde(skip)]
    pub(crate) over: Option<&'static str>,
}

impl Row {
    /// Sums up the `times` of a case's trials.
    pub(crate) fn new(case: &Case, services: u32, mut times: Vec<u128>) -> Result<Self> {
        times.sort_unstable();
        Ok(Self {
            case: case.name,
            family: case.family,
            services,
            flows: case.flows,
            ns_min: times.first().copied().context("at least one trial")?,
            ns_median: times[times.len() / 2],
            method: case.program.method(),
            over: case.over,
        })
    }
}

/// How long a case is run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// Timed runs.
    pub(crate) trials: usize,
    /// Packets of each.
    pub(crate) packets: u32,
    /// Copies of the programs, each with its own trials and rows.
    pub(crate) loads: usize,
}

/// The compiled programs of one build.
#[derive(Debug)]
pub(crate) struct Objects {
    /// The XDP program in its wrapper.
    pub(crate) measured: Vec<u8>,
    /// The node's own programs.
    pub(crate) node: Vec<u8>,
}

/// The measured programs, over maps that others have pinned.
pub(crate) struct Measured {
    ebpf: Ebpf,
    loaded: BTreeSet<&'static str>,
    /// The node's own programs with flow history off, and on. The tables keep their maps open.
    nodes: [(Programs, Tables); 2],
}

impl Measured {
    /// Loads the programs of `objects` over the maps pinned in `pins`.
    pub(crate) fn load(objects: &Objects, pins: &Path) -> Result<Self> {
        let ebpf = loader::open_object(&objects.measured, Some(pins), Capacities::LARGE);
        let ebpf = ebpf.context("load the measured object")?;
        let node = |has_history| {
            let capacities = Capacities {
                has_history,
                ..Capacities::LARGE
            };
            let node = loader::open_object(&objects.node, Some(pins), capacities);
            node.and_then(Programs::of)
                .context("open the node's programs")
        };
        Ok(Self {
            ebpf,
            nodes: [node(false)?, node(true)?],
            loaded: BTreeSet::new(),
        })
    }

    /// Times one run of a case, in nanoseconds a packet. It leaves no flow entries.
    pub(crate) fn trial(&mut self, world: &mut World, case: &Case, packets: u32) -> Result<u128> {
        self.set_whole(case)?;
        if let Program::OfNode { are_subjects, .. } = case.program {
            pods::set_subjects(world, are_subjects)?;
        }
        let packets = if case.begins {
            // More would find the flows of the first.
            case.flows
        } else {
            // This run creates the flows' entries, and brings them into the caches.
            self.time(case, WARMING_PACKETS * case.flows)?;
            packets.max(case.flows)
        };
        let time = self.time(case, packets)?;
        let tracked = forget_flows(world)?;
        ensure!(
            tracked == case.tracked as usize,
            "{tracked} flows were tracked, not {}",
            case.tracked
        );
        Ok(time)
    }

    /// Nanoseconds a packet of one run.
    fn time(&mut self, case: &Case, packets: u32) -> Result<u128> {
        let mut out = vec![0; case.frame.len() + 256];
        let options = TestRunOptions {
            data_in: Some(&case.frame),
            data_out: Some(&mut out),
            repeat: packets,
            ..TestRunOptions::default()
        };
        let name = case.program.name();
        let result = match case.program {
            Program::OfNode { has_history, .. } => {
                let (programs, _) = &mut self.nodes[usize::from(has_history)];
                let program = programs.get_mut(name)?;
                let program: &mut SchedClassifier = program.try_into()?;
                program.test_run(options)
            }
            _ => self.program(name)?.test_run(options),
        };
        let result = result.context("run the program")?;
        ensure!(
            result.return_value == case.action as u32,
            "the program answered {}, not {:?}",
            result.return_value,
            case.action
        );
        out.truncate(result.data_size_out as usize);
        ensure!(is_restored(&out, case), "the frame was not restored");
        Ok(result.duration.as_nanos())
    }

    /// A program, which is loaded if it was not: to verify one takes seconds.
    fn program(&mut self, name: &'static str) -> Result<&mut Xdp> {
        let program = self.ebpf.program_mut(name);
        let program = program.with_context(|| format!("the object has no {name}"))?;
        let program: &mut Xdp = program.try_into()?;
        if self.loaded.insert(name) {
            program
                .load()
                .with_context(|| format!("load program {name}"))?;
        }
        Ok(program)
    }

    /// Says what headers are put back.
    fn set_whole(&mut self, case: &Case) -> Result<()> {
        let is_needed = matches!(case.program, Program::FloorPutBack | Program::PutBack);
        let Some(whole) = Whole::new(&case.frame) else {
            ensure!(!is_needed, "{}: the frame is too short", case.name);
            return Ok(());
        };
        let map = self.ebpf.map_mut("whole");
        let map = map.context("the object has no map of headers")?;
        let mut map: Array<_, Whole> = map.try_into()?;
        map.set(0, &whole, 0).context("write the headers")
    }
}

/// Removes all flow entries, and returns their number.
pub(crate) fn forget_flows(world: &mut World) -> Result<usize> {
    let flows = &world.tables.flows;
    let mut count = 0;
    for (key, _) in flows.all().context("read flows")? {
        flows.remove_if(key, |_| true).context("forget a flow")?;
        count += 1;
    }
    Ok(count)
}

/// Whether all is as it was but the MAC addresses, where the cheapest way leaves the inner Ethernet header
/// of an encapsulated packet, and the source port or address of many flows.
fn is_restored(out: &[u8], case: &Case) -> bool {
    const MACS: usize = 12;
    const NETWORK: usize = 14;
    let mut frame = case.frame.clone();
    if out.len() != frame.len() {
        return false;
    }
    if case.flows > 1 {
        let varying = match (case.program, case.family) {
            (Program::RestoredSources, V4) => NETWORK + 12,
            (Program::RestoredSources, _) => NETWORK + 10,
            (_, V4) => frame::TRANSPORT,
            _ => frame_v6::TRANSPORT,
        };
        frame[varying..varying + 2].copy_from_slice(&out[varying..varying + 2]);
    }
    out[MACS..] == frame[MACS..]
}

/// Keeps this process on one CPU.
pub(crate) fn pin_to(cpu: usize) -> Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu).with_context(|| format!("name CPU {cpu}"))?;
    sched_setaffinity(Pid::from_raw(0), &set).with_context(|| format!("run on CPU {cpu}"))
}
