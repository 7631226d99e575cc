//! Keeps this node's WireGuard devices and its pods' MTU as the desired state needs them, and reports the result.
//!
//! The maps do not wait for this task. If they must encrypt and lack a device or a key, they drop.

mod device;
mod replication;
mod status;

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fairlead_plan::desired::Desired;
use fairlead_plan::encryption::{Tunnels, pod_mtu};
use fairlead_types::{NodeName, error_chain};
use tokio::sync::{Notify, watch};

pub(crate) use self::device::{adopt, remove_all};
pub use self::replication::ReplicationPath;
pub use self::status::{EncryptionFault, EncryptionStatus};
use crate::Error;
use crate::kernel::netlink::Netlink;
use crate::pod_network::PodNetwork;
use crate::state::State;
use crate::state::shared::{settle_soon, with_state};

/// The interval between checks of the devices, which another process may have changed.
const PERIOD: Duration = Duration::from_secs(5);
/// The same while handshakes are awaited.
const PERIOD_GREETING: Duration = Duration::from_millis(250);
/// How long a handshake may be missing before that is a fault. WireGuard repeats a lost one after 5 s.
const HANDSHAKE_MAX: Duration = Duration::from_secs(8);

/// The handles and the memory of the task.
pub(crate) struct Keeper {
    pub(crate) netlink: Netlink,
    pub(crate) state: Arc<Mutex<State>>,
    pub(crate) pods: Arc<PodNetwork>,
    pub(crate) pod_changes: Arc<tokio::sync::Mutex<()>>,
    /// The node's address, and the least MTU of its uplinks.
    pub(crate) underlay: (IpAddr, u32),
    pub(crate) uplinks: Vec<String>,
    pub(crate) replication: Arc<ReplicationPath>,
    pub(crate) status: watch::Sender<EncryptionStatus>,
    /// Since when some handshake has been missing.
    pub(crate) unanswered_since: Option<Instant>,
}

impl Keeper {
    /// Takes a turn after each notification. While encryption is off, nothing else wakes it.
    pub(crate) async fn keep(mut self, changed: Arc<Notify>) {
        loop {
            let pause = self.turn().await.unwrap_or_else(|error| {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "encryption could not be kept up; trying again");
                Some(PERIOD)
            });
            match pause {
                Some(pause) => drop(tokio::time::timeout(pause, changed.notified()).await),
                None => changed.notified().await,
            }
        }
    }

    /// Returns the time until the next turn.
    async fn turn(&mut self) -> Result<Option<Duration>, Error> {
        let read = |state: &mut State| Ok((state.desired.clone(), state.local.tunnels.clone()));
        let (Some(desired), before) = with_state(Arc::clone(&self.state), read).await? else {
            return Ok(None);
        };
        let (address, mtu) = self.underlay;
        let pod_mtu = pod_mtu(mtu, address, desired.encryption.is_some());
        let has_devices = !before.is_empty() || self.status.borrow().is_wanted;
        if desired.encryption.is_none() && !has_devices && self.pods.mtu() == pod_mtu {
            if !self.replication.is_plain() || self.replication.was_asked() {
                self.route_replication(&desired, &before).await;
            }
            return Ok((!self.replication.is_plain()).then_some(PERIOD));
        }
        if self.pods.mtu() != pod_mtu {
            let _turn = self.pod_changes.lock().await;
            self.pods.set_mtu(pod_mtu).await?;
        }
        let (tunnels, unanswered, failure) = self.keep_devices(&desired, &before).await?;
        self.route_replication(&desired, &tunnels).await;
        let encryption = desired.encryption.as_ref();
        let is_greeting =
            !unanswered.is_empty() && encryption.is_some_and(|it| it.greeting.is_some());
        let is_done = failure.is_none() && !is_greeting;
        let sending = encryption.and_then(|encryption| encryption.sending);
        let brief = failure.as_ref().map(|fault| fault.brief);
        let overdue = self.overdue(&unanswered);
        let status = EncryptionStatus {
            is_wanted: encryption.is_some(),
            step: encryption.filter(|_| is_done).map_or(0, |it| it.step),
            keys: tunnels
                .iter()
                .map(|(of, tunnel)| (*of, tunnel.public_key))
                .collect(),
            is_cut_off: sending.is_some_and(|sending| !tunnels.contains_key(&sending)),
            fault: failure.or(overdue),
        };
        with_state(Arc::clone(&self.state), move |state| {
            state.encryption_fault = brief;
            state.set_tunnels(tunnels)
        })
        .await?;
        settle_soon(&self.state);
        if *self.status.borrow() != status {
            let generations = Vec::from_iter(status.keys.keys());
            tracing::info!(step = status.step, ?generations, ?sending, fault = ?status.fault, "encryption changed");
            self.status.send_replace(status);
        }
        Ok(encryption.map(|_| {
            if is_greeting && self.is_patient() {
                PERIOD_GREETING
            } else {
                PERIOD
            }
        }))
    }

    /// Makes, updates and removes devices. Returns those that work, the nodes that owe a handshake, and any failure.
    async fn keep_devices(
        &self,
        desired: &Desired,
        before: &Tunnels,
    ) -> Result<(Tunnels, Vec<NodeName>, Option<EncryptionFault>), Error> {
        let wanted = desired.encryption.as_ref();
        let wanted = wanted.map_or(&[][..], |it| &it.generations[..]);
        let mut links = device::list(&self.netlink).await?;
        // An old device may hold the port of a new one.
        for (generation, link) in &links {
            if wanted.contains(generation) {
                continue;
            }
            let ifindex = link.index;
            let detach = move |state: &mut State| Ok(state.loaded.detach_tunnel(ifindex)?);
            with_state(Arc::clone(&self.state), detach).await?;
            self.netlink.delete_link(ifindex).await?;
        }
        let (mut tunnels, mut unanswered, mut failure) = (Tunnels::new(), Vec::new(), None);
        for &generation in wanted {
            let link = links.remove(&generation);
            let ifindex = link.as_ref().map(|link| link.index);
            let known = before
                .get(&generation)
                .filter(|it| Some(it.ifindex) == ifindex);
            match self
                .keep_device(desired, generation, link, known.is_some())
                .await
            {
                Ok(Some((tunnel, late))) => {
                    tunnels.insert(generation, tunnel);
                    unanswered.extend(late);
                }
                Ok(None) => failure = Some(EncryptionFault::no_wireguard()),
                Err(error) => {
                    // The device may well go on carrying packets.
                    tunnels.extend(known.map(|known| (generation, known.clone())));
                    failure = Some(EncryptionFault::of_device(generation, &error_chain(&error)));
                }
            }
        }
        unanswered.sort();
        unanswered.dedup();
        Ok((tunnels, unanswered, failure))
    }

    /// The fault, once handshakes have been missing for too long.
    fn overdue(&mut self, unanswered: &[NodeName]) -> Option<EncryptionFault> {
        let Some((first, others)) = unanswered.split_first() else {
            self.unanswered_since = None;
            return None;
        };
        self.unanswered_since.get_or_insert_with(Instant::now);
        (!self.is_patient()).then(|| EncryptionFault::no_handshake(first, others.len()))
    }

    fn is_patient(&self) -> bool {
        self.unanswered_since
            .is_none_or(|since| since.elapsed() < HANDSHAKE_MAX)
    }
}
