//! From the file's `failover` section, which was checked, to the settings of its routers and its sync.

use std::{net::IpAddr, time::Duration};

use fairlead_vrrp::{RouterSettings, SyncSettings, Version};
use serde_saphyr::Spanned;

use crate::{
    field::{Milliseconds, Seed},
    file::{File, Node, failover::VirtualRouter},
};

const PRIORITY: u8 = 100;
/// Three missed advertisements and the skew take less than 800 ms.
const INTERVAL: Duration = Duration::from_millis(200);
const INTERVAL_OF_VERSION_2: Duration = Duration::from_secs(1);
const SYNC_PORT: u16 = 9647;

pub(crate) fn routers(file: &File) -> Vec<RouterSettings> {
    let routers = file.failover.iter().flat_map(|one| &one.value.routers);
    routers.map(|one| router(&file.node.value, one)).collect()
}

pub(crate) fn sync(file: &File, seed: Seed) -> Option<SyncSettings> {
    let sync = &file.failover.as_ref()?.value.sync.as_ref()?.value;
    Some(SyncSettings {
        peers: values(&sync.peers),
        port: sync.port.as_ref().map_or(SYNC_PORT, |port| port.value),
        key: sync.key.0,
        hash_seed: seed.0,
    })
}

fn router(node: &Node, router: &VirtualRouter) -> RouterSettings {
    let duration = |time: &Spanned<Milliseconds>| Duration::from_millis(time.value.0.into());
    let pad = |password: &Spanned<String>| {
        let bytes = password.value.as_bytes();
        std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0))
    };
    let (version, interval) = if router.is_version_2() {
        let password = router.password.as_ref().map(pad);
        (Version::Two { password }, INTERVAL_OF_VERSION_2)
    } else {
        (Version::Three, INTERVAL)
    };
    RouterSettings {
        id: router.id.value,
        version,
        priority: router.priority.as_ref().map_or(PRIORITY, |one| one.value),
        interval: router.interval.as_ref().map_or(interval, duration),
        preempt: router.preempt.unwrap_or(true),
        preempt_delay: router
            .preempt_delay
            .as_ref()
            .map_or(Duration::ZERO, duration),
        interface: router.interface_on(node).to_owned(),
        track: router.track.clone(),
        own_addresses: node
            .other_address
            .into_iter()
            .chain([node.address])
            .collect(),
        peers: values(&router.peers),
        vips: values(&router.vips),
        unlisted: values(&router.unlisted),
    }
}

fn values(addresses: &[Spanned<IpAddr>]) -> Vec<IpAddr> {
    addresses.iter().map(|address| address.value).collect()
}
