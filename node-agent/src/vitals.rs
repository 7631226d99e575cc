//! Sends the node's facts for the doctor.

mod deaf;
mod failures;
mod lost;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::{Duration, SystemTime},
};

use fairlead_config::read;
use fairlead_dataplane::kernel::netlink::Netlink;
use fairlead_pki::Validity;
use fairlead_proto_node::{self as node, AgentMessage, agent_message::Message};
use fairlead_usage::Filesystem;
use fairlead_views::vitals::{Certificate, Disk, Rate, Reading, Vitals};
use ipnetwork::IpNetwork;
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout_at},
};

use self::deaf::Looks;
use crate::{config::Layout, work::Node};

const PERIOD: Duration = Duration::from_secs(30);
/// The time between two looks for traffic that fails.
const FAILURES_PERIOD: Duration = Duration::from_secs(10);

/// Counters by name.
type Counts = BTreeMap<&'static str, u64>;

/// Reports at once, and then after each [`PERIOD`] and each change of a BGP session or of the failures. The first report has no rates.
pub(crate) async fn report(
    node: &Node,
    layout: &Layout,
    sender: mpsc::Sender<AgentMessage>,
) -> Infallible {
    let mut last: Option<(Instant, Counts, Counts)> = None;
    let (dataplane, bgp, mut looks) = (&node.dataplane, &node.bgp, Looks::default());
    let has_image_peers = !node.config.images.peers.is_empty();
    loop {
        let next = Instant::now() + PERIOD;
        let (dataplane, layout) = (Arc::clone(dataplane), layout.clone());
        let read = move || (of_files(&layout), dataplane.gauges(), dataplane.applied());
        if let Ok((mut vitals, gauges, applied)) = spawn_blocking(read).await {
            let ranges = applied.map(|it| &it.cluster_ranges | &it.service_ranges);
            vitals.overlaps = overlaps(&ranges.unwrap_or_default())
                .await
                .unwrap_or_default();
            match gauges {
                Ok(gauges) => {
                    (vitals.tables, vitals.mtu) = (gauges.tables, gauges.mtu);
                    // The leader decodes and keeps the report of every node.
                    vitals.tables.retain(|it| it.used >= it.capacity / 2);
                    if let Some((then, drops, untracked)) = &last {
                        vitals.drops = rates(drops, &gauges.drops, then.elapsed());
                        vitals.untracked = rates(untracked, &gauges.untracked, then.elapsed());
                    }
                    last = Some((Instant::now(), gauges.drops, gauges.untracked));
                }
                Err(error) => tracing::debug!(%error, "the maps cannot be read for the doctor"),
            }
            vitals.lost = lost::collect(node, &vitals.drops, PERIOD).await;
            vitals.has_image_peers = has_image_peers;
            vitals.strains = node.pods.strains().await;
            vitals.bgp = bgp.sessions().await;
            vitals.failures = failures::collect(node, &mut looks).await;
            let mut has_news = true;
            loop {
                if has_news {
                    let json = encode(vitals.clone(), SystemTime::now()).into();
                    let message = Some(Message::Vitals(node::Vitals { json }));
                    // A report that waited would show a wrong clock, and another follows.
                    let _full = sender.try_send(AgentMessage { message });
                }
                let look = next.min(Instant::now() + FAILURES_PERIOD);
                match timeout_at(look, bgp.changed_sessions(&vitals.bgp)).await {
                    Ok(sessions) => (vitals.bgp, has_news) = (sessions, true),
                    Err(_) if look == next => break,
                    Err(_) => {
                        let failures = failures::collect(node, &mut looks).await;
                        has_news = failures != vitals.failures;
                        vitals.failures = failures;
                    }
                }
            }
        }
        sleep_until(next).await;
    }
}

/// A leader drops a report that is too long, so the least urgent lists are cut.
fn encode(mut vitals: Vitals, now: SystemTime) -> Vec<u8> {
    let whole = vitals.clone().encode(now);
    if Reading::decode(&whole, now).is_some() {
        return whole;
    }
    vitals.lost.clear();
    vitals.strains.unsaved.clear();
    vitals.encode(now)
}

fn of_files(layout: &Layout) -> Vitals {
    let pem = read(&layout.certificate()).unwrap_or_default();
    let own = Validity::of_pem(&pem).map(|valid| Certificate::new("node", valid.begin, valid.end));
    Vitals {
        disk: Filesystem::at(layout.root()).map(|disk| Disk {
            path: layout.root().display().to_string(),
            capacity_bytes: disk.capacity_bytes,
            available_bytes: disk.available_bytes,
            inodes: disk.inodes,
            inodes_free: disk.inodes_free,
        }),
        certificates: own.into_iter().collect(),
        ..Vitals::default()
    }
}

/// The first of the host's networks that lie in the cluster's `ranges`.
async fn overlaps(ranges: &BTreeSet<IpNetwork>) -> anyhow::Result<Vec<String>> {
    let netlink = Netlink::open()?;
    let addresses = netlink.link_addresses().await?.into_iter();
    let mut inside = addresses.filter(|it| lies_in(it.address, ranges));
    let Some(found) = inside.next() else {
        return Ok(Vec::new());
    };
    let links = netlink.links().await?;
    let link = links.iter().filter(|link| link.index == found.link);
    let describe = |name: &String| format!("{} on {name}", found.address);
    Ok(link.map(|link| describe(&link.name)).collect())
}

/// A single address has no network that could hide others.
fn lies_in(network: IpNetwork, ranges: &BTreeSet<IpNetwork>) -> bool {
    network != IpNetwork::from(network.ip()) && ranges.iter().any(|it| it.contains(network.ip()))
}

/// The counters that have grown. New maps begin at 0, which is no growth.
fn rates(before: &Counts, now: &Counts, elapsed: Duration) -> Vec<Rate> {
    let grown = now.iter().filter_map(|(name, count)| {
        let more = count.checked_sub(*before.get(name)?)?;
        (more > 0).then(|| Rate {
            name: (*name).to_owned(),
            per_minute: more.saturating_mul(60).div_ceil(elapsed.as_secs().max(1)),
        })
    });
    grown.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_packets_never_cost_the_whole_report() {
        for (count, kept) in [(3, 3), (1000, 0)] {
            let vitals = Vitals {
                lost: vec![Default::default(); count],
                ..Vitals::default()
            };
            let now = SystemTime::now();
            let reading = Reading::decode(&encode(vitals, now), now).unwrap();
            assert_eq!(reading.vitals.lost.len(), kept);
        }
    }

    #[test]
    fn only_a_network_inside_a_range_overlaps() {
        let ranges = BTreeSet::from(["10.244.0.0/16".parse().unwrap()]);
        for (network, expected) in [
            ("10.244.1.254/24", true),
            ("10.244.1.254/32", false),
            ("10.0.0.7/8", false),
        ] {
            assert_eq!(lies_in(network.parse().unwrap(), &ranges), expected);
        }
    }

    #[test]
    fn only_counters_that_grew_have_a_rate() {
        let before = Counts::from([("grown", 5), ("reset", 9), ("still", 3)]);
        let now = Counts::from([("grown", 6), ("reset", 1), ("still", 3)]);
        let expected = Rate {
            name: "grown".to_owned(),
            per_minute: 1,
        };
        assert_eq!(rates(&before, &now, Duration::from_secs(90)), [expected]);
    }
}
