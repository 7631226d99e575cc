//! Resolves the uplink and next-hop MAC address for every other node and real server.
//!
//! XDP bypasses the stack, so it needs the MAC address in advance, and its traffic never confirms a
//! neighbour entry. This module therefore looks up each destination's next hop and watches the
//! neighbour table. If an entry is missing or stale, a datagram to the discard port makes the
//! kernel resolve it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use fairlead_plan::Mac;
use fairlead_plan::local::NodePath;
use futures::StreamExt;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, sleep_until};

use super::monitor::{Change, Monitor};
use crate::kernel::netlink::{self, Neighbour, Netlink, NextHop};

/// The interval for repeating route lookups and confirming stale neighbours. It is well below the
/// kernel's `gc_stale_time` of 60 s, after which stale entries may be removed.
const REFRESH: Duration = Duration::from_secs(10);

/// The minimum interval between lookups triggered by link, address or route changes. A routing
/// daemon may change routes constantly.
const PAUSE: Duration = Duration::from_secs(1);

/// RFC 863.
const DISCARD_PORT: u16 = 9;

/// The addresses of all other nodes and real servers, as they change.
pub(crate) type Wanted = watch::Receiver<Arc<BTreeSet<IpAddr>>>;

/// Calls `found` with the path to each wanted address, now and whenever it may have changed.
/// Returns when the sender of `wanted` is dropped.
pub(crate) async fn follow(
    netlink: Netlink,
    mut wanted: Wanted,
    found: impl Fn(IpAddr, NodePath) + Send,
) -> std::io::Result<()> {
    let mut changes = netlink::neighbour_changes()?;
    let mut monitor = Monitor::open()?;
    let mut looked = Instant::now();
    let mut is_changed = false;
    let mut refresh = tokio::time::interval(REFRESH);
    refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The sockets stay in the current namespace, whichever thread polls this task later.
    let probe = Probe::open()?;
    let mut routes = Routes::default();
    loop {
        let is_anew = tokio::select! {
            changed = wanted.changed() => match changed {
                Ok(()) => false,
                Err(_) => return Ok(()),
            },
            _ = refresh.tick() => true,
            () = sleep_until(looked + PAUSE), if is_changed => true,
            changes = monitor.next() => {
                is_changed |= changes?.iter().any(Change::concerns_routes);
                continue;
            }
            change = changes.next() => {
                let Some(neighbour) = change else {
                    return Err(std::io::Error::other("the neighbour socket was closed"));
                };
                if let Some(behind) = routes.behind.get(&neighbour.hop) {
                    tell(behind, &neighbour.hop, neighbour.mac, &found);
                }
                continue;
            }
        };
        if is_anew {
            looked = Instant::now();
            is_changed = false;
        }
        let addresses = Arc::clone(&wanted.borrow_and_update());
        let before = if is_anew { Routes::default() } else { routes };
        let looked_up = before.look_up(&netlink, &addresses).await;
        let hops = looked_up.iter().flat_map(|fresh| fresh.behind.keys());
        let interfaces = hops.map(|hop| hop.interface).collect();
        let table = netlink.neighbours_on(interfaces).await;
        let (fresh, table) = match (looked_up, table) {
            (Ok(fresh), Ok(table)) => (fresh, table),
            (Err(error), _) | (_, Err(error)) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "looking up paths failed");
                routes = Routes::default();
                continue;
            }
        };
        routes = fresh;
        let table: HashMap<NextHop, Neighbour> =
            table.into_iter().map(|entry| (entry.hop, entry)).collect();
        for (hop, behind) in &routes.behind {
            let known = table.get(hop);
            tell(behind, hop, known.and_then(|entry| entry.mac), &found);
            if !known.is_some_and(|entry| entry.fresh)
                && let Some((address, _)) = behind.first_key_value()
            {
                probe.send(*address);
            }
        }
    }
}

/// The next hops of the wanted addresses.
#[derive(Default)]
struct Routes {
    /// The addresses behind each next hop, with their path MTUs.
    behind: HashMap<NextHop, BTreeMap<IpAddr, u32>>,
}

impl Routes {
    /// Returns the routes for `wanted`. Reuses known routes and asks the kernel for the rest.
    async fn look_up(
        mut self,
        netlink: &Netlink,
        wanted: &BTreeSet<IpAddr>,
    ) -> Result<Self, netlink::Error> {
        self.behind.retain(|_, behind| {
            behind.retain(|address, _| wanted.contains(address));
            !behind.is_empty()
        });
        let known: BTreeSet<IpAddr> = self
            .behind
            .values()
            .flat_map(|b| b.keys().copied())
            .collect();
        let mut mtus = HashMap::new();
        for address in wanted.difference(&known) {
            match netlink.next_hop(*address).await {
                Ok((hop, mtu)) => {
                    let of_link = match mtus.get(&hop.interface).copied() {
                        Some(mtu) => mtu,
                        None => (netlink.link_at(hop.interface).await?).map_or(0, |link| link.mtu),
                    };
                    mtus.insert(hop.interface, of_link);
                    let mtu = mtu.map_or(of_link, |mtu| mtu.min(of_link));
                    self.behind.entry(hop).or_default().insert(*address, mtu);
                }
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(%address, error, "no route to a node or real server");
                }
            }
        }
        Ok(self)
    }
}

fn tell(
    behind: &BTreeMap<IpAddr, u32>,
    hop: &NextHop,
    mac: Option<Mac>,
    found: &impl Fn(IpAddr, NodePath),
) {
    for (address, mtu) in behind {
        let path = NodePath {
            interface: hop.interface,
            mtu: *mtu,
            mac,
            direct: hop.address == *address,
        };
        found(*address, path);
    }
}

/// Sends datagrams that make the stack resolve and confirm a neighbour.
pub(crate) struct Probe {
    v4: UdpSocket,
    v6: Option<UdpSocket>,
}

impl Probe {
    /// Opens the sockets in this thread's network namespace.
    pub(crate) fn open() -> std::io::Result<Self> {
        let v4 = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        v4.set_nonblocking(true)?;
        // A kernel may have no IPv6.
        let v6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).ok();
        Ok(Self { v4, v6 })
    }

    /// Makes the kernel resolve the next hop towards `node`.
    pub(crate) fn send(&self, node: IpAddr) {
        let socket = match node {
            IpAddr::V4(_) => Some(&self.v4),
            IpAddr::V6(_) => self.v6.as_ref(),
        };
        if let Some(socket) = socket
            && let Err(error) = socket.send_to(&[], (node, DISCARD_PORT))
        {
            // The path stays unresolved until the next refresh retries.
            tracing::debug!(%node, %error, "probing a neighbour failed");
        }
    }
}
