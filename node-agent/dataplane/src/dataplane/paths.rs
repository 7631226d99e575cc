//! Tries the paths to other nodes, to their pods and to the host's gateways.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::time::Duration;

use fairlead_plan::Mac;
use fairlead_views::paths::{Path, PathKind};

use super::Dataplane;
use crate::host::echo::{self, Target};
use crate::kernel::netlink::{Link, Netlink, NextHop};
use crate::kernel::netns;
use crate::{Error, pod_network};

const GATEWAYS_MAX: usize = 16;
/// How long a gateway has for its reply to ARP or neighbour discovery.
const RESOLUTION_WAIT: Duration = Duration::from_millis(500);
/// A confirmation of this age came during the measurement.
const RECENTLY: Duration = Duration::from_secs(10);
/// The largest IP packet. The loopback's MTU is larger.
const PACKET_BYTES_MAX: u32 = 65_535;

impl Dataplane {
    /// Sends echoes from the connected pod `uid` to the addresses of other pods.
    pub async fn try_pods(&self, uid: &str, to: &[IpAddr]) -> Result<Vec<Path>, Error> {
        let Some(pod) = self.pods.find(uid).await? else {
            return Ok(Vec::new());
        };
        let own = pod.addresses.first();
        let Some(namespace) = own.and_then(|own| self.pods.namespace_at(pod.vpc, *own)) else {
            return Ok(Vec::new());
        };
        let paths = to.iter().map(|address| {
            let path = Path {
                interface: None,
                ..untried(PathKind::Pods, *address, Some(&pod.host), None)
            };
            (path, 0)
        });
        measure(Some(namespace), paths.collect()).await
    }

    /// Sends echoes from the host to `nodes`, and to its gateways if `with_gateways` is set.
    pub async fn try_hosts(
        &self,
        nodes: &[IpAddr],
        with_gateways: bool,
    ) -> Result<Vec<Path>, Error> {
        let netlink = Netlink::open().map_err(Error::Socket)?;
        let links = netlink.links().await?;
        let link_of = |hop: NextHop| links.iter().find(|link| link.index == hop.interface);
        let mut paths = Vec::new();
        for address in nodes {
            let route = netlink.next_hop(*address).await.ok();
            let link = route.and_then(|(hop, _)| link_of(hop));
            let mtu = route.and_then(|(_, mtu)| mtu);
            paths.push((untried(PathKind::Node, *address, link, mtu), 0));
        }
        let gateways = match with_gateways {
            true => netlink.gateways(GATEWAYS_MAX).await?,
            false => Vec::new(),
        };
        for hop in &gateways {
            let path = untried(PathKind::Gateway, hop.address, link_of(*hop), None);
            paths.push((path, hop.interface));
        }
        let mut paths = measure(None, paths).await?;
        let silent = paths[nodes.len()..].iter_mut().zip(gateways);
        let silent = silent.filter(|(path, hop)| {
            let has_ethernet = link_of(*hop).is_some_and(|link| link.mac != Mac::default());
            path.largest_bytes.is_none() && has_ethernet
        });
        resolve(&netlink, Vec::from_iter(silent)).await?;
        Ok(paths)
    }
}

fn untried(kind: PathKind, address: IpAddr, link: Option<&Link>, mtu: Option<u32>) -> Path {
    let mtu = mtu.or(link.map(|link| link.mtu)).unwrap_or_default();
    Path {
        kind,
        address,
        interface: link.map(|link| link.name.clone()),
        mtu: mtu.min(PACKET_BYTES_MAX),
        largest_bytes: None,
        is_resolved: None,
    }
}

/// Fills in the sizes. Each path comes with the interface that a link-local address needs.
async fn measure(namespace: Option<PathBuf>, paths: Vec<(Path, u32)>) -> Result<Vec<Path>, Error> {
    let targets = Vec::from_iter(paths.iter().map(|(path, interface)| Target {
        address: match path.address {
            IpAddr::V6(v6) => SocketAddrV6::new(v6, 0, 0, *interface).into(),
            v4 => SocketAddr::new(v4, 0),
        },
        mtu: path.mtu,
    }));
    let sizes = tokio::task::spawn_blocking(move || match namespace {
        Some(namespace) => netns::run(&namespace, || echo::measure(&targets)),
        None => Ok(echo::measure(&targets)),
    });
    let sizes = sizes.await.map_err(|_| Error::Panicked)?;
    let sizes = sizes.map_err(pod_network::Error::from)?;
    let measured = paths.into_iter().zip(sizes.map_err(Error::Probe)?);
    let measured = measured.map(|((path, _), largest_bytes)| Path {
        largest_bytes,
        ..path
    });
    Ok(measured.collect())
}

/// Finds out whether gateways that answer no echo are there at all. Many routers ignore echoes.
async fn resolve(netlink: &Netlink, silent: Vec<(&mut Path, NextHop)>) -> Result<(), Error> {
    if silent.is_empty() {
        return Ok(());
    }
    for known in netlink.neighbours().await? {
        if known.mac.is_some() && !known.is_fixed && silent.iter().any(|it| it.1 == known.hop) {
            // It fails if the kernel has given the entry up meanwhile, and the list below shows that.
            let _given_up = netlink.ask_neighbour(known.hop).await;
        }
    }
    tokio::time::sleep(RESOLUTION_WAIT).await;
    let neighbours = netlink.neighbours().await?;
    for (path, hop) in silent {
        path.is_resolved = match neighbours.iter().find(|known| known.hop == hop) {
            Some(known) if known.is_fixed => None,
            Some(known) => Some(known.mac.is_some() && known.heard_ago < RECENTLY),
            None => Some(false),
        };
    }
    Ok(())
}
