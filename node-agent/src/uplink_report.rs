//! Reports the carriers and subnets of the node's uplinks. The control plane chooses by them who announces a VIP.

use std::{collections::BTreeSet, convert::Infallible, net::IpAddr, time::Duration};

use anyhow::Context;
use fairlead_api::announcement::{Uplink, uplinks_text};
use fairlead_dataplane::kernel::netlink::{
    Link, LinkAddress, Netlink, address_changes, link_changes,
};
use fairlead_proto_node::UplinkReport;
use futures::{StreamExt, stream::select};
use ipnetwork::IpNetwork;
use tokio::time::sleep;

use crate::work::Node;

/// The least time between two readings, because the links of pods cause bursts of changes.
const PAUSE: Duration = Duration::from_millis(100);
const CHANGES_AT_ONCE_MAX: usize = 4096;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Reports the uplinks now, and after each change.
    pub(crate) async fn watch_uplinks(&self) {
        loop {
            let Err(error) = self.follow_uplinks().await;
            let error = format!("{error:#}");
            tracing::warn!(error, "the uplinks' carriers are unknown; trying again");
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_uplinks(&self) -> anyhow::Result<Infallible> {
        let netlink = Netlink::open()?;
        let changes = select(link_changes()?, address_changes()?);
        let mut changes = changes.ready_chunks(CHANGES_AT_ONCE_MAX);
        let mut told = Vec::new();
        loop {
            // Addresses come first. If they were removed because the carrier was lost, the report then says so too.
            let addresses = netlink.link_addresses().await?;
            let uplinks = describe(&self.config.uplinks, &netlink.links().await?, &addresses);
            if uplinks != told {
                let uplinks_json = uplinks_text(&uplinks).into();
                self.tell(|outbox| outbox.put_uplinks(UplinkReport { uplinks_json }));
                told = uplinks;
            }
            sleep(PAUSE).await;
            changes.next().await.context("the sockets were closed")?;
        }
    }
}

/// The uplinks with these `names`. The subnets of a VLAN count as its parent's, whose programs also answer tagged
/// frames, unless the VLAN is an uplink itself.
fn describe(names: &[String], links: &[Link], addresses: &BTreeSet<LinkAddress>) -> Vec<Uplink> {
    let mut uplinks = Vec::new();
    for name in names {
        let own = links.iter().find(|link| link.name == *name);
        // A device without Ethernet has no ARP, so a VIP in its subnet is routed.
        let ethernet = own.filter(|own| own.mac != [0; 6]);
        let is_served = |link: &&Link| {
            ethernet.is_some_and(|own| {
                let is_vlan = link.vlan_of == Some(own.index) && !names.contains(&link.name);
                is_vlan || link.index == own.index
            })
        };
        let served = Vec::from_iter(links.iter().filter(is_served).map(|link| link.index));
        let found = addresses.iter().filter(|it| served.contains(&it.link));
        uplinks.push(Uplink {
            name: name.clone(),
            carrier: own.is_some_and(|own| own.can_receive),
            subnets: found.filter_map(|it| subnet(it.address)).collect(),
        });
    }
    uplinks
}

/// The subnet of an address, if a VIP could lie in it.
fn subnet(address: IpNetwork) -> Option<IpNetwork> {
    let has_capacity = match address.ip() {
        IpAddr::V4(_) => address.prefix() < 32,
        IpAddr::V6(own) => address.prefix() < 128 && !own.is_unicast_link_local(),
    };
    let subnet = IpNetwork::new(address.network(), address.prefix());
    subnet.ok().filter(|_| has_capacity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uplink_has_the_subnets_in_which_it_has_neighbours() {
        let addresses = [
            (2, "192.0.2.11/24"),
            (2, "2001:db8::11/64"),
            (2, "fe80::1/64"),
            (2, "203.0.113.7/32"),
            (3, "198.18.0.11/24"),
        ];
        let addresses = addresses.map(|(link, address)| LinkAddress {
            link,
            address: address.parse().unwrap(),
            label: None,
            is_vip: false,
        });
        let addresses = BTreeSet::from(addresses);
        let link = |index: u32, name: &str, mac: u8, can_receive: bool| Link {
            index,
            name: name.to_owned(),
            mac: [mac; 6],
            can_receive,
            vlan_of: name.contains('.').then_some(2),
            ..Link::default()
        };
        let (card, own) = (link(2, "eth1", 2, true), "192.0.2.0/24 2001:db8::/64");
        let with_vlan = "192.0.2.0/24 198.18.0.0/24 2001:db8::/64";
        let names = ["eth1", "eth1.7"].map(str::to_owned);
        for (links, carrier, subnets) in [
            (vec![card.clone(), link(3, "eth2", 2, true)], true, own),
            (vec![card.clone(), link(3, "eth1.7", 2, true)], true, own),
            (vec![card, link(3, "eth1.8", 2, true)], true, with_vlan),
            (vec![link(2, "eth1", 2, false)], false, own),
            (vec![link(2, "eth1", 0, true)], true, ""),
            (Vec::new(), false, ""),
        ] {
            let found = &describe(&names, &links, &addresses)[0];
            let texts = Vec::from_iter(found.subnets.iter().map(ToString::to_string));
            assert_eq!((found.carrier, &*texts.join(" ")), (carrier, subnets));
        }
    }
}
