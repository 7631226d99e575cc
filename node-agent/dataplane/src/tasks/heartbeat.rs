//! Checks that an uplink still reaches its neighbours while XDP is attached.
//!
//! A driver may accept a program and then lose frames, which leaves the node unreachable for
//! repair. If no neighbour was confirmed recently, this task has the kernel probe some by ARP or
//! neighbour discovery. If none replies, it detaches XDP. When replies resume, it tries XDP again,
//! because the network may have been at fault. [`Pulse`] makes these decisions without I/O.

mod pulse;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_dataplane_common::Counter;
use tokio::time::MissedTickBehavior;

use self::pulse::{Observation, Pulse, Step};
use crate::hooks::xdp::{Reason, Xdp};
use crate::host::neighbours::Probe;
use crate::kernel::netlink::{Neighbour, Netlink};
use crate::loader::{self, Loaded};
use crate::state::State;
use crate::state::shared::{lock, with_state};

/// The interval between checks.
const PERIOD: Duration = Duration::from_secs(2);
/// The time for which a neighbour's confirmation counts. It exceeds [`PERIOD`], so one reply lasts
/// until the next check.
const RECENTLY: Duration = Duration::from_secs(4);
/// The maximum number of known neighbours probed per check.
const ASKED_MAX: usize = 3;

/// The tolerated number of frames per period whose headers XDP cannot read.
const OUT_OF_REACH_MAX: u64 = 16;

/// Documentation addresses (RFC 5737, RFC 3849). No host has them, so they match the default route.
const ANYWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// Checks the uplinks forever, and detaches XDP where necessary.
pub(crate) async fn keep(netlink: Netlink, state: Arc<Mutex<State>>) {
    let probe = match Probe::open() {
        Ok(probe) => probe,
        Err(error) => {
            tracing::error!(%error, "nobody watches whether uplinks hear their neighbours");
            return;
        }
    };
    let mut turn = tokio::time::interval(PERIOD);
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // One entry for each uplink that runs XDP, or ran it until its neighbours fell silent.
    let mut pulses: BTreeMap<u32, Pulse> = BTreeMap::new();
    let mut out_of_reach = None;
    loop {
        turn.tick().await;
        pulses.retain(|ifindex, _| lock(&state).loaded.xdp().contains_key(ifindex));
        for (ifindex, (_, xdp)) in lock(&state).loaded.xdp() {
            if xdp.is_attached() {
                pulses.entry(*ifindex).or_insert_with(Pulse::new);
            }
        }
        if let Some(before) = out_of_reach.replace(count_out_of_reach(&state))
            && out_of_reach > Some(before + OUT_OF_REACH_MAX)
        {
            // An uplink whose XDP is already detached keeps waiting for its neighbours.
            let attached: Vec<u32> = (lock(&state).loaded.xdp().iter())
                .filter(|(_, (_, xdp))| xdp.is_attached())
                .map(|(ifindex, _)| *ifindex)
                .collect();
            for ifindex in attached {
                pulses.remove(&ifindex);
                change(&state, ifindex, |loaded, ifindex| {
                    loaded.leave_xdp_out(ifindex, Reason::OutOfReach, false)
                })
                .await;
            }
        }
        let uplinks = lock(&state).loaded.xdp().keys().copied().collect();
        let table = match netlink.neighbours_on(uplinks).await {
            Ok(table) => table,
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "the uplinks' neighbours could not be looked at");
                continue;
            }
        };
        let new: Vec<u32> = (lock(&state).loaded.xdp().iter())
            .filter(|(_, (_, xdp))| *xdp == Xdp::Absent(Reason::New))
            .map(|(ifindex, _)| *ifindex)
            .collect();
        for ifindex in new {
            if matches!(
                listen(&netlink, &probe, &table, ifindex).await,
                Observation::Heard
            ) {
                follow(&state, ifindex, Step::PutBack).await;
            }
        }
        let mut left = Vec::new();
        for (&ifindex, pulse) in &mut pulses {
            let observation = listen(&netlink, &probe, &table, ifindex).await;
            let step = pulse.observe(Instant::now(), observation);
            if step != Step::Rest {
                follow(&state, ifindex, step).await;
            }
            if step == Step::GiveUp {
                left.push(ifindex);
            }
        }
        pulses.retain(|ifindex, _| !left.contains(ifindex));
    }
}

/// Checks whether any neighbour on an uplink was confirmed recently. If not, probes some so that
/// the next check sees their replies.
async fn listen(
    netlink: &Netlink,
    probe: &Probe,
    table: &[Neighbour],
    ifindex: u32,
) -> Observation {
    let is_there = |one: &&Neighbour| one.hop.interface == ifindex && !one.is_fixed;
    let mut there: Vec<&Neighbour> = table.iter().filter(is_there).collect();
    there.sort_by_key(|one| one.heard_ago);
    if there
        .first()
        .is_some_and(|one| one.mac.is_some() && one.heard_ago <= RECENTLY)
    {
        return Observation::Heard;
    }
    let known = there.iter().filter(|one| one.mac.is_some());
    for neighbour in known.take(ASKED_MAX) {
        if let Err(error) = netlink.ask_neighbour(neighbour.hop).await {
            // This counts as a missing reply.
            let error = &error as &dyn std::error::Error;
            tracing::debug!(error, "a neighbour was not asked");
        }
    }
    if ask_gateways(netlink, probe, table, ifindex).await || !there.is_empty() {
        Observation::Silent
    } else {
        Observation::Alone
    }
}

/// Makes the kernel resolve the uplink's default gateways, except those with a static neighbour
/// entry. Returns whether there were any to resolve.
async fn ask_gateways(netlink: &Netlink, probe: &Probe, table: &[Neighbour], ifindex: u32) -> bool {
    let mut is_anybody = false;
    for anywhere in ANYWHERE {
        // The node may have no default route.
        let Ok((hop, _)) = netlink.next_hop(anywhere).await else {
            continue;
        };
        let is_fixed = table.iter().any(|one| one.hop == hop && one.is_fixed);
        if hop.interface == ifindex && hop.address != anywhere && !is_fixed {
            probe.send(hop.address);
            is_anybody = true;
        }
    }
    is_anybody
}

/// The number of frames that XDP passed to TC because it could not read their headers.
fn count_out_of_reach(state: &Mutex<State>) -> u64 {
    let counted = lock(state)
        .loaded
        .tables
        .counters
        .get(&(Counter::OutOfReach as u32), 0);
    counted.map_or(0, |counts| counts.iter().sum())
}

async fn follow(state: &Arc<Mutex<State>>, ifindex: u32, step: Step) {
    change(state, ifindex, move |loaded, ifindex| match step {
        Step::Rest => Ok(()),
        Step::TakeOff => loaded.leave_xdp_out(ifindex, Reason::Silent, false),
        Step::GiveUp => loaded.leave_xdp_out(ifindex, Reason::Silent, true),
        Step::PutBack => loaded.try_xdp(ifindex),
    })
    .await;
}

async fn change(
    state: &Arc<Mutex<State>>,
    ifindex: u32,
    change: impl FnOnce(&mut Loaded, u32) -> Result<(), loader::Error> + Send + 'static,
) {
    let done = with_state(Arc::clone(state), move |state| {
        Ok(change(&mut state.loaded, ifindex)?)
    });
    if let Err(error) = done.await {
        let error = &error as &dyn std::error::Error;
        tracing::error!(error, ifindex, "what an uplink runs could not be changed");
    }
}
