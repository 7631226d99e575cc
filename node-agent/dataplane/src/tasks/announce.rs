//! Announces this node's VIPs on the uplinks, by gratuitous ARP (RFC 5227 §3) and unsolicited
//! neighbour advertisements (RFC 4861 §7.2.6). Routers and hosts that cached the previous node's
//! MAC address then switch at once.
//!
//! XDP answers ARP requests and solicitations, and records other hosts that claim one of the VIPs.
//! This module decides how to react to those claims.

mod frame;
mod groups;
mod own;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_dataplane_common::UplinkEntry;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use self::groups::Groups;
use self::own::VipNeighbours;
use self::turns::Turns;
use crate::Error;
use crate::kernel::netlink::Netlink;
use crate::kernel::packet_socket::PacketSocket;
use crate::state::State;
use crate::state::shared::with_state;
pub use frame::announcement;
#[cfg(test)]
pub(crate) use frame::gratuitous_arp;

/// The interval for checking other hosts' claims.
const CLAIMS_PERIOD: Duration = Duration::from_millis(500);

/// The delay from a claim to its defence, and the minimum time between defences (`DEFEND_INTERVAL`,
/// RFC 5227 §1.1). A silently broken session is detected within this time, so a node does not
/// defend a VIP that the control plane has reassigned.
const DEFENCE_DELAY: Duration = Duration::from_secs(10);

/// The VIPs to announce, and the uplinks to announce them on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Wanted {
    /// The VIPs this node answers for.
    vips: BTreeSet<IpAddr>,
    /// See [`State::muted`].
    muted: BTreeMap<IpAddr, u32>,
    /// The uplinks by index.
    uplinks: BTreeMap<u32, UplinkEntry>,
    /// Counts defences. An increment announces all VIPs again.
    defences: u64,
    /// Counts possible losses of the node's neighbour entries for its VIPs. An increment rechecks
    /// the entries.
    losses: u64,
    /// Counts how often VIPs were given up.
    withdrawals: u64,
}

/// Announces VIPs until dropped.
pub(crate) struct Announcer {
    wanted: watch::Sender<Arc<Wanted>>,
    is_in_session: Arc<AtomicBool>,
    announcing: JoinHandle<()>,
    claims: JoinHandle<()>,
}

impl Drop for Announcer {
    fn drop(&mut self) {
        self.announcing.abort();
        self.claims.abort();
    }
}

impl Announcer {
    /// Starts the tasks, with no VIPs yet.
    pub(crate) fn start(socket: PacketSocket, netlink: Netlink, state: Arc<Mutex<State>>) -> Self {
        let (wanted, followed) = watch::channel(Arc::default());
        let is_in_session = Arc::new(AtomicBool::new(false));
        let groups = Groups::open()
            .inspect_err(|error| tracing::info!(%error, "VIPs of IPv6 are not announced"))
            .ok();
        let claims = heed_claims(state, wanted.clone(), Arc::clone(&is_in_session));
        Self {
            wanted,
            is_in_session,
            announcing: tokio::spawn(announce(
                socket,
                groups,
                VipNeighbours::new(netlink),
                followed,
            )),
            claims: tokio::spawn(claims),
        }
    }

    /// Announces the VIPs of `state` from now on, and no others.
    pub(crate) fn set_vips(&self, state: &State) {
        let (vips, muted) = (state.announced(), state.muted());
        change(&self.wanted, |wanted| {
            wanted.vips = vips;
            wanted.muted = muted;
        });
    }

    /// Announces from these interfaces.
    pub(crate) fn set_uplinks(&self, uplinks: BTreeMap<u32, UplinkEntry>) {
        change(&self.wanted, |wanted| wanted.uplinks = uplinks);
    }

    /// Announces all VIPs again.
    pub(crate) fn repeat(&self) {
        change(&self.wanted, |wanted| wanted.defences += 1);
    }

    /// Rechecks the neighbour entries through which the node's own processes reach its VIPs.
    pub(crate) fn restore_vip_neighbours(&self) {
        if !self.wanted.borrow().vips.is_empty() {
            change(&self.wanted, |wanted| wanted.losses += 1);
        }
    }

    /// How often the node has given up VIPs.
    pub(crate) fn withdrawals(&self) -> u64 {
        self.wanted.borrow().withdrawals
    }

    /// Sets whether the VIP assignments are known to be current. If so, the node defends a VIP that
    /// another host claims. Otherwise it gives the VIP up.
    pub(crate) fn set_in_session(&self, is_in_session: bool) {
        self.is_in_session.store(is_in_session, Ordering::Relaxed);
    }
}

fn change(wanted: &watch::Sender<Arc<Wanted>>, change: impl FnOnce(&mut Wanted)) {
    wanted.send_if_modified(|wanted| {
        let mut changed = Wanted::clone(wanted);
        change(&mut changed);
        let is_other = changed != **wanted;
        *wanted = Arc::new(changed);
        is_other
    });
}

/// Announces the VIPs in `wanted` as they change. Returns when the sender is dropped.
async fn announce(
    socket: PacketSocket,
    mut groups: Option<Groups>,
    mut own: VipNeighbours,
    mut wanted: watch::Receiver<Arc<Wanted>>,
) {
    let mut turns = Turns::default();
    let mut before = Arc::<Wanted>::default();
    loop {
        let next = turns.next();
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
        let now = Instant::now();
        let current = Arc::clone(&wanted.borrow_and_update());
        if current.uplinks != before.uplinks || current.defences != before.defences {
            // Other hosts may now have a wrong entry for any VIP, so announce them all.
            turns = Turns::default();
        }
        if let Some(groups) = &mut groups {
            groups.set(&current.vips, &current.uplinks);
        }
        if current.losses != before.losses {
            own.forget();
        }
        own.set(&current.vips, &current.uplinks).await;
        if current.muted != before.muted {
            // A VIP that has moved to another uplink has another MAC address.
            turns.retain(|vip| current.muted.get(vip) == before.muted.get(vip));
        }
        turns.set(&current.vips, now);
        for vip in turns.take_due(now) {
            send(&socket, vip, &current);
        }
        before = current;
    }
}

fn send(socket: &PacketSocket, vip: IpAddr, wanted: &Wanted) {
    let muted = wanted.muted.get(&vip).copied().unwrap_or(0);
    let uplinks = wanted.uplinks.iter();
    for (&interface, uplink) in uplinks.filter(|(_, it)| muted & it.muting_flag() == 0) {
        if let Err(error) = socket.send(interface, &announcement(vip, uplink.mac)) {
            // The next scheduled announcement is the retry.
            tracing::warn!(%vip, interface, %error, "announcing a VIP failed");
        }
    }
}

/// Defends VIPs that other hosts claim. Without a session it gives them up instead, because the
/// control plane may have reassigned them.
async fn heed_claims(
    state: Arc<Mutex<State>>,
    wanted: watch::Sender<Arc<Wanted>>,
    is_in_session: Arc<AtomicBool>,
) {
    let mut turn = interval(CLAIMS_PERIOD);
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut defence: Option<Instant> = None;
    let mut had_vips = false;
    loop {
        turn.tick().await;
        // One turn after the last VIP has left discards its successor's claim.
        let has_vips = !wanted.borrow().vips.is_empty();
        if !std::mem::replace(&mut had_vips, has_vips) && !has_vips {
            continue;
        }
        let is_in_session = is_in_session.load(Ordering::Relaxed);
        if defence.is_some_and(|at| at <= Instant::now()) {
            defence = None;
            change(&wanted, |wanted| {
                wanted.defences += u64::from(is_in_session);
            });
        }
        let heeded = with_state(Arc::clone(&state), move |state| {
            let claimed = claimed(state)?;
            if !is_in_session && !claimed.is_empty() {
                state.give_up(&claimed)?;
            }
            Ok((claimed, state.announced()))
        });
        let (claimed, announced) = match heeded.await {
            Ok(heeded) => heeded,
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "other hosts' claims to VIPs could not be processed");
                continue;
            }
        };
        if claimed.is_empty() {
            continue;
        }
        if !is_in_session {
            change(&wanted, |wanted| {
                wanted.vips = announced;
                wanted.withdrawals += 1;
            });
        } else if defence.is_none() {
            defence = Some(Instant::now() + DEFENCE_DELAY);
        }
    }
}

/// Logs and returns this node's VIPs that other hosts have claimed since the last call.
fn claimed(state: &mut State) -> Result<BTreeSet<IpAddr>, Error> {
    let claims = state.take_claims()?;
    for (vip, mac) in &claims {
        let [a, b, c, d, e, f] = mac;
        let mac = format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{f:02x}");
        tracing::warn!(%vip, mac, "somebody else claims a VIP that is announced here");
    }
    Ok(claims.into_keys().collect())
}
