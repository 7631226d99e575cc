//! Runs a synthetic packet through a second instance of the programs.
//!
//! The instance shares the live maps that programs only read, and has private copies of the maps
//! that they write. A run therefore changes no live entry or counter. Before the run, the entries
//! of the packet's flow are copied from the live maps, so that the programs decide as the live ones
//! would.

use std::path::Path;

use aya::maps::{Array, HashMap, MapData, MapError, PerCpuArray};
use aya::programs::{Program, TestRun, TestRunOptions};
use aya::{Ebpf, Pod};
use fairlead_dataplane_common::bandwidth::QUEUED_MARK;
use fairlead_dataplane_common::protocol::DECRYPTED_MARK;
use fairlead_dataplane_common::recent::{self, Mark, RecentCount};
use fairlead_dataplane_common::{
    AffinityEntry, AffinityKey, BackendStats, Counter, DropReason, DropStats, FlowCount, FlowEntry,
    FlowKey, LoadEntry, NODE_LOCAL, NatEntry, TrackEntry, maps,
};
use fairlead_views::trace as view;

use super::error::{Error, absent};
use super::facts::{self, Facts};
use crate::kernel::sys;
use crate::loader::{self, Constants};
use crate::maps::Tables;

/// The maps that programs only read. The dry run uses the live ones.
const SHARED: &[&str] = &[
    maps::CONFIG,
    maps::FRONTENDS,
    maps::SERVICES,
    maps::LUT,
    maps::BACKENDS,
    maps::BACKEND_IDS,
    maps::NODES,
    maps::NODE_ADDRESSES,
    maps::NODE_IDS,
    maps::ENDPOINTS,
    maps::PODS,
    maps::ROUTES,
    maps::VIP_PREFIXES,
    maps::NEXT_HOPS,
    maps::ROUTERS,
    maps::VPCS,
    maps::NETNS,
    maps::NETNS_PODS,
    maps::FLOATING,
    maps::IDENTITIES,
    maps::SUBJECTS,
    maps::POLICIES,
    maps::POLICY_BLOCKS,
    maps::POLICY_TIERS,
    maps::POLICY_NAMES,
    maps::EPOCHS,
    maps::SOURCE_RANGES,
    maps::QUIC_SERVERS,
    maps::GUARDS,
    maps::PORT_PLAN,
    maps::SOURCE_PORTS,
    maps::UPLINKS,
    maps::PORTS,
    maps::SLEEPERS,
];
/// Private maps that hold only one flow. At their live size they would take megabytes.
const SMALL: &[&str] = &[
    maps::REPLIES,
    maps::NEWCOMERS,
    maps::SNAT_OUT,
    maps::SNAT_IN,
    maps::SOCKET_ORIGINS,
    maps::FLOWS,
    maps::NAT,
    maps::AFFINITY,
    maps::FRAGMENTS,
    maps::POLICY_FLOWS,
    maps::POLICY_COUNTS,
    maps::SERVICE_DROPS,
    maps::CONFLICTS,
    maps::HELD,
    maps::HELD_COUNTS,
    maps::PROBES,
];
/// The flow table's arrays. The dry run has no free cell, so `flows` holds its entry.
const FULL: &[&str] = &[
    maps::FLOW_TAGS,
    maps::FLOW_CELLS,
    maps::FLOW_HEADS,
    maps::FLOW_SPILLS,
];
/// Private maps indexed by backend slot, sized for the slots in use.
const BY_BACKEND: &[&str] = &[maps::LOADS, maps::BACKEND_STATS, maps::REQUESTS];
/// Private maps indexed by service slot, sized for the slots in use.
const BY_SERVICE: &[&str] = &[maps::TURNS, maps::SERVICE_STATS];

/// The capacity of a small map. An LRU map reserves entries for each CPU in batches of over 100.
const SMALL_ENTRIES: u32 = 4_096;
/// Spare bytes for the headers that programs add.
const HEADERS_MAX: usize = 256;

/// The location where a packet enters the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// The ingress of an uplink.
    Uplink,
    /// The ingress of an uplink that runs no XDP.
    UplinkWithoutXdp,
    /// The host's end of a pod's veth pair.
    Pod,
}

impl Hook {
    /// The programs that run at this hook, in order.
    pub const fn programs(self) -> &'static [&'static str] {
        match self {
            Self::Uplink => &["xdp_ingress", "tc_uplink_in"],
            Self::UplinkWithoutXdp => &["tc_uplink_in"],
            Self::Pod => &["tc_from_pod"],
        }
    }
}

/// A program's decision about a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// XDP passes the packet to TC, or TC passes it to the stack.
    Pass,
    /// The program dropped the packet. The reason is the one whose counter grew.
    Drop(Option<DropReason>),
    /// The packet leaves through the interface that received it.
    Transmit,
    /// The packet goes to another interface.
    Redirect,
    /// The packet waits for its sleeping service.
    Hold,
    /// A return code that none of the programs should use.
    Unknown(u32),
}

impl Verdict {
    /// The verdict without its details, as views show it.
    pub fn kind(self) -> view::Verdict {
        match self {
            Self::Pass => view::Verdict::Pass,
            Self::Drop(_) => view::Verdict::Drop,
            Self::Transmit => view::Verdict::Transmit,
            Self::Redirect => view::Verdict::Redirect,
            Self::Hold => view::Verdict::Hold,
            Self::Unknown(_) => view::Verdict::Unknown,
        }
    }
}

/// One program's run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The program's name.
    pub program: &'static str,
    /// The program's decision.
    pub verdict: Verdict,
    /// The frame after the program.
    pub frame: Vec<u8>,
}

/// The verdicts of a run, and the entries that it wrote.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The programs that ran.
    pub steps: Vec<Step>,
    /// The slot of the backend whose counter grew.
    pub counted: Option<u32>,
    /// The flow's entry after the run.
    pub flow: Option<TrackEntry>,
    /// The entry that the run added to `nat`.
    pub nat: Option<(FlowKey, NatEntry)>,
    /// The entry that the run added or updated in `replies` or `newcomers`.
    pub reply: Option<(FlowKey, FlowEntry)>,
    /// The counters that grew.
    pub counters: Vec<Counter>,
}

impl Outcome {
    /// The last program's decision: the packet's fate on this node.
    pub fn verdict(&self) -> Verdict {
        self.steps.last().map_or(Verdict::Pass, |step| step.verdict)
    }
}

/// The second instance of the programs, with its private maps.
pub struct DryRun {
    ebpf: Ebpf,
    hook: Hook,
    replies: HashMap<MapData, FlowKey, FlowEntry>,
    newcomers: HashMap<MapData, FlowKey, FlowEntry>,
    snat_out: HashMap<MapData, FlowKey, FlowEntry>,
    snat_in: HashMap<MapData, FlowKey, FlowEntry>,
    flows: HashMap<MapData, u64, TrackEntry>,
    nat: HashMap<MapData, FlowKey, NatEntry>,
    affinity: HashMap<MapData, AffinityKey, AffinityEntry>,
    turns: Array<MapData, u32>,
    loads: Array<MapData, LoadEntry>,
    flow_counts: Array<MapData, FlowCount>,
    recent: Array<MapData, u64>,
    recent_counts: Array<MapData, RecentCount>,
    backend_stats: PerCpuArray<MapData, BackendStats>,
    drops: PerCpuArray<MapData, DropStats>,
    counters: PerCpuArray<MapData, u64>,
}

/// The entries that were copied before a run. Any other entry was written by the run.
#[derive(Default)]
struct Copied {
    replies: Vec<(FlowKey, FlowEntry)>,
    nat: Vec<FlowKey>,
}

impl DryRun {
    /// Loads the programs of `object` that run at `hook`. They share the read-only maps pinned in
    /// `pins`.
    ///
    /// # Errors
    /// The kernel rejects a map or a program.
    pub fn load(object: &[u8], pins: &Path, live: &Tables, hook: Hook) -> Result<Self, Error> {
        let (backends, services) = used_slots(live)?;
        let constants = Constants::new(live.flows.capacity(), false).map_err(Error::Load)?;
        let mut loader = constants.loader();
        for name in SHARED {
            loader.map_pin_path(name, pins.join(name));
            // aya refuses a pinned map whose capacity is not the one that it was given.
            if let Some(entries) = loader::pinned_capacity(pins, name).map_err(Error::Load)? {
                loader.map_max_entries(name, entries);
            }
        }
        for (names, entries) in [
            (SMALL, SMALL_ENTRIES),
            (FULL, 1),
            (BY_BACKEND, backends),
            (BY_SERVICE, services),
            (
                &[maps::FLOW_COUNTS, maps::RECENT_COUNTS],
                FlowCount::of_service(services),
            ),
            (&[maps::RECENT], recent::words(live.flows.capacity())),
        ] {
            for name in names {
                loader.map_max_entries(name, entries);
            }
        }
        let mut ebpf = loader
            .load(object)
            .map_err(|error| Error::Load(loader::Error::Load(Box::new(error))))?;
        for &name in hook.programs() {
            loader::load_program(&mut ebpf, name).map_err(Error::Load)?;
        }
        for name in [maps::FLOW_TAGS, maps::FLOW_SPILLS] {
            let mut words: Array<_, u64> = take(&mut ebpf, name)?;
            let filled = words.set(0, &u64::MAX, 0);
            filled.map_err(Error::map("write", name))?;
        }
        Ok(Self {
            replies: take(&mut ebpf, maps::REPLIES)?,
            newcomers: take(&mut ebpf, maps::NEWCOMERS)?,
            snat_out: take(&mut ebpf, maps::SNAT_OUT)?,
            snat_in: take(&mut ebpf, maps::SNAT_IN)?,
            flows: take(&mut ebpf, maps::FLOWS)?,
            nat: take(&mut ebpf, maps::NAT)?,
            affinity: take(&mut ebpf, maps::AFFINITY)?,
            turns: take(&mut ebpf, maps::TURNS)?,
            loads: take(&mut ebpf, maps::LOADS)?,
            flow_counts: take(&mut ebpf, maps::FLOW_COUNTS)?,
            recent: take(&mut ebpf, maps::RECENT)?,
            recent_counts: take(&mut ebpf, maps::RECENT_COUNTS)?,
            backend_stats: take(&mut ebpf, maps::BACKEND_STATS)?,
            drops: take(&mut ebpf, maps::DROPS)?,
            counters: take(&mut ebpf, maps::COUNTERS)?,
            ebpf,
            hook,
        })
    }

    /// Returns a program's tag, the kernel's hash of its instructions.
    ///
    /// # Errors
    /// The kernel does not report the tag.
    pub fn tag(&self, program: &'static str) -> Result<[u8; 8], Error> {
        let found = self.ebpf.program(program);
        let found = found.ok_or(Error::Load(loader::Error::Absent { name: program }))?;
        let fd = found.fd().map_err(Error::run(program))?;
        sys::program_tag(std::os::fd::AsFd::as_fd(fd))
            .map_err(Error::map("read the tag in", program))
    }

    /// Runs `frame` through the programs, as if interface `ifindex` received it. The private maps
    /// are not cleared afterwards, so each packet needs a new dry run.
    ///
    /// `known_nat` holds additional entries for `nat`: ports that are known to be taken.
    ///
    /// # Errors
    /// A map cannot be read or written, or the kernel does not run a program.
    pub fn run(
        &mut self,
        live: &Tables,
        facts: &Facts,
        frame: &[u8],
        ifindex: u32,
        known_nat: &[(FlowKey, NatEntry)],
    ) -> Result<Outcome, Error> {
        let slots = facts.backend_slots(live)?;
        let mut copied = self.prepare(live, facts, &slots)?;
        for (key, entry) in known_nat {
            self.nat
                .insert(key, entry, 0)
                .map_err(Error::map("write", maps::NAT))?;
            copied.nat.push(*key);
        }
        let mut outcome = Outcome::default();
        let mut frame = frame.to_vec();
        for &program in self.hook.programs() {
            let step = self.step(program, &frame, ifindex)?;
            frame.clone_from(&step.frame);
            let is_passed = step.verdict == Verdict::Pass;
            outcome.steps.push(step);
            if !is_passed {
                break;
            }
        }
        for slot in slots {
            let counts = self
                .backend_stats
                .get(&slot, 0)
                .map_err(Error::map("read", maps::BACKEND_STATS))?;
            if counts.iter().any(|count| count.packets > 0) {
                outcome.counted = Some(slot);
            }
        }
        outcome.flow = absent(self.flows.get(&facts.flow_key(), 0), maps::FLOWS)?;
        let nat = entries(&self.nat, maps::NAT)?;
        outcome.nat = nat.into_iter().find(|(key, _)| !copied.nat.contains(key));
        let mut replies = entries(&self.replies, maps::REPLIES)?;
        replies.extend(entries(&self.newcomers, maps::NEWCOMERS)?);
        outcome.reply = replies
            .into_iter()
            .find(|reply| !copied.replies.contains(reply));
        for counter in Counter::ALL {
            if self.has_counted(*counter)? {
                outcome.counters.push(*counter);
            }
        }
        Ok(outcome)
    }

    /// Copies the live entries that the programs may look up.
    fn prepare(
        &mut self,
        live: &Tables,
        facts: &Facts,
        slots: &std::collections::BTreeSet<u32>,
    ) -> Result<Copied, Error> {
        let mut copied = Copied::default();
        let key = facts.key;
        if let Some(flow) = facts.flow {
            let written = self.flows.insert(&facts.flow_key(), &flow, 0);
            written.map_err(Error::map("write", maps::FLOWS))?;
        }
        for even_or_odd in [0, 1] {
            let mark = Mark::of(facts.flow_key(), even_or_odd, live.flows.capacity());
            copy_element(&live.recent, &mut self.recent, maps::RECENT, mark.index)?;
        }
        if copy(&live.nat, &mut self.nat, maps::NAT, key)?.is_some() {
            copied.nat.push(key);
        }
        copy(&live.snat_out, &mut self.snat_out, maps::SNAT_OUT, key)?;
        copy(&live.snat_in, &mut self.snat_in, maps::SNAT_IN, key)?;
        if let (Some(service), Some(affinity)) = (facts.service, facts.affinity) {
            let key = AffinityKey {
                client: service.affinity_client(&key.source),
                service: service.id,
            };
            let written = self.affinity.insert(&key, &affinity, 0);
            written.map_err(Error::map("write", maps::AFFINITY))?;
        }
        if let Some(frontend) = facts.frontend {
            copy_element(&live.turns, &mut self.turns, maps::TURNS, frontend.service)?;
            for index in [FlowCount::OF_ALL, FlowCount::of_service(frontend.service)] {
                let count = live.flow_counts.get(index);
                let count = count.map_err(Error::map("read", maps::FLOW_COUNTS))?;
                let written = self.flow_counts.set(index, &count, 0);
                written.map_err(Error::map("write", maps::FLOW_COUNTS))?;
                let counts = &mut self.recent_counts;
                copy_element(&live.recent_counts, counts, maps::RECENT_COUNTS, index)?;
            }
        }
        for slot in slots {
            let load = facts::load(live, *slot)?;
            let written = self.loads.set(*slot, &load, 0);
            written.map_err(Error::map("write", maps::LOADS))?;
            let Some(backend) = facts::backend(live, *slot)? else {
                continue;
            };
            if backend.node == NODE_LOCAL {
                let reply = FlowKey {
                    source: backend.address,
                    destination: key.source,
                    source_port_be: backend.port_be,
                    destination_port_be: key.source_port_be,
                    ..key
                };
                let found = copy(&live.replies, &mut self.replies, maps::REPLIES, reply)?;
                copied.replies.extend(found.map(|entry| (reply, entry)));
                let found = copy(&live.newcomers, &mut self.newcomers, maps::NEWCOMERS, reply)?;
                copied.replies.extend(found.map(|entry| (reply, entry)));
            }
        }
        Ok(copied)
    }

    fn step(&mut self, name: &'static str, frame: &[u8], ifindex: u32) -> Result<Step, Error> {
        let before = self.dropped()?;
        let mut out = vec![0; frame.len() + HEADERS_MAX];
        let program = self.ebpf.program(name);
        let program = program.ok_or(Error::Load(loader::Error::Absent { name }))?;
        let (context, is_xdp) = match program {
            Program::Xdp(_) => (xdp_context(frame.len(), ifindex), true),
            _ => (skb_context(self.hook, ifindex), false),
        };
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            ctx_in: Some(&context),
            ..TestRunOptions::default()
        };
        let result = match program {
            Program::Xdp(program) => program.test_run(options),
            Program::SchedClassifier(program) => program.test_run(options),
            _ => return Err(Error::Load(loader::Error::Absent { name })),
        };
        let result = result.map_err(Error::run(name))?;
        out.truncate(result.data_size_out as usize);
        let verdict = match (result.return_value, is_xdp) {
            // The programs drop a packet whose copy they hold.
            (2, false) if self.has_counted(Counter::Held)? => Verdict::Hold,
            (1, true) | (2, false) => Verdict::Drop(
                self.dropped()?
                    .into_iter()
                    .find(|reason| !before.contains(reason)),
            ),
            (2, true) | (0, false) => Verdict::Pass,
            (3, true) => Verdict::Transmit,
            (4, true) | (7, false) => Verdict::Redirect,
            (code, _) => Verdict::Unknown(code),
        };
        Ok(Step {
            program: name,
            verdict,
            frame: out,
        })
    }

    fn has_counted(&self, counter: Counter) -> Result<bool, Error> {
        let counts = self.counters.get(&(counter as u32), 0);
        let counts = counts.map_err(Error::map("read", maps::COUNTERS))?;
        Ok(counts.iter().any(|count| *count > 0))
    }

    /// Returns the drop reasons whose counters are not zero.
    fn dropped(&self) -> Result<Vec<DropReason>, Error> {
        let mut reasons = Vec::new();
        for reason in DropReason::ALL {
            let counts = self
                .drops
                .get(&(*reason as u32), 0)
                .map_err(Error::map("read", maps::DROPS))?;
            if counts.iter().any(|count| count.packets > 0) {
                reasons.push(*reason);
            }
        }
        Ok(reasons)
    }
}

/// Returns the highest backend and service slots in use, plus a margin for concurrent additions.
fn used_slots(live: &Tables) -> Result<(u32, u32), Error> {
    const MORE: u32 = 1_024;
    let backends = live
        .backends
        .read(0, maps::BACKENDS_MAX as usize)
        .map_err(Error::map("read", maps::BACKENDS))?;
    let services = live
        .services
        .read(0, 2 * maps::SERVICES_MAX as usize)
        .map_err(Error::map("read", maps::SERVICES))?;
    let backends = backends.iter().rposition(|backend| backend.id != 0);
    let services = (services.iter().enumerate())
        .filter(|(_, service)| service.id != 0)
        .map(|(index, _)| index as u32 % maps::SERVICES_MAX)
        .max();
    let backends = backends.map_or(0, |last| last as u32) + MORE;
    let services = services.unwrap_or(0) + MORE;
    Ok((
        backends.min(maps::BACKENDS_MAX),
        services.min(maps::SERVICES_MAX),
    ))
}

/// Builds a `struct xdp_md` (linux/bpf.h) that names the receiving interface.
fn xdp_context(length: usize, ifindex: u32) -> Vec<u8> {
    let data_end = length as u32;
    let fields = [0, data_end, 0, ifindex, 0, 0];
    fields.into_iter().flat_map(u32::to_ne_bytes).collect()
}

/// Builds a `struct __sk_buff` up to its field `ifindex`. The mark lets a limited pod's packet skip its queue, and
/// another node's packet count as decrypted.
fn skb_context(hook: Hook, ifindex: u32) -> Vec<u8> {
    let mark = match hook {
        Hook::Pod => QUEUED_MARK,
        Hook::Uplink | Hook::UplinkWithoutXdp => DECRYPTED_MARK,
    };
    let fields = [0, 0, mark, 0, 0, 0, 0, 0, 0, ifindex, ifindex];
    fields.into_iter().flat_map(u32::to_ne_bytes).collect()
}

fn take<M>(ebpf: &mut Ebpf, name: &'static str) -> Result<M, Error>
where
    M: TryFrom<aya::maps::Map, Error = MapError>,
{
    let map = ebpf.take_map(name);
    let map = map.ok_or(Error::Load(loader::Error::Absent { name }))?;
    M::try_from(map).map_err(Error::map("open", name))
}

fn copy<K: Pod, V: Pod>(
    from: &HashMap<MapData, K, V>,
    to: &mut HashMap<MapData, K, V>,
    name: &'static str,
    key: K,
) -> Result<Option<V>, Error> {
    let found = absent(from.get(&key, 0), name)?;
    if let Some(value) = found {
        to.insert(&key, &value, 0)
            .map_err(Error::map("write", name))?;
    }
    Ok(found)
}

fn copy_element<V: Pod>(
    from: &Array<MapData, V>,
    to: &mut Array<MapData, V>,
    name: &'static str,
    index: u32,
) -> Result<(), Error> {
    let value = from.get(&index, 0).map_err(Error::map("read", name))?;
    to.set(index, &value, 0).map_err(Error::map("write", name))
}

fn entries<K: Pod, V: Pod>(
    map: &HashMap<MapData, K, V>,
    name: &'static str,
) -> Result<Vec<(K, V)>, Error> {
    let all: Result<Vec<_>, _> = map.iter().collect();
    all.map_err(Error::map("read", name))
}

#[cfg(test)]
mod tests;
