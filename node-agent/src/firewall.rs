//! Notices when the host's firewall closes a port that the node uses, and reports it as the condition `PortsClosed`.

mod plan;

use std::{net::IpAddr, sync::Arc, time::Duration};

use fairlead_api::{error_chain, network::PORTS_CLOSED};
use fairlead_dataplane::HostFirewall;
use fairlead_ports::Firewall;
use fairlead_proto_node::Event;
use serde_json::Value;
use tokio::time::{sleep, timeout};

pub(crate) use self::plan::Closed;
use self::plan::Uses;
use crate::{members::Members, node, work::Node};

const PERIOD: Duration = Duration::from_secs(10);
/// The least time between two looks. A port counts as closed after two, because a firewall may be reloading its rules.
const PAUSE: Duration = Duration::from_secs(1);

impl Node {
    pub(crate) async fn watch_firewall(&self, members: Arc<Members>) {
        let firewall = loop {
            match HostFirewall::open() {
                Ok(firewall) => break firewall,
                Err(error) => {
                    let error = error_chain(&error);
                    tracing::warn!(error, "the host's firewall cannot be checked");
                    sleep(60 * PERIOD).await;
                }
            }
        };
        let (mut proxy, mut before) = (self.proxy.status(), None);
        loop {
            proxy.mark_unchanged();
            let mut is_settled = true;
            match self.closed_ports(&firewall, &members).await {
                Ok(closed) => {
                    is_settled = closed.is_none() || closed == before;
                    if is_settled {
                        self.set_closed(closed.clone());
                    }
                    before = closed;
                }
                Err(error) => tracing::warn!("the host's firewall cannot be checked: {error:#}"),
            }
            sleep(PAUSE).await;
            if is_settled {
                // A new listener of the proxy gets connections at once, so it does not wait for the next look.
                let _is_due = timeout(PERIOD - PAUSE, proxy.changed()).await;
            }
        }
    }

    /// `None` while all ports are open.
    pub(crate) fn ports_condition(&self) -> Option<Value> {
        let Closed { reason, message } = self.closed.borrow().clone()?;
        let now = jiff::Timestamp::now();
        Some(node::condition(PORTS_CLOSED, "True", reason, &message, now))
    }

    async fn closed_ports(
        &self,
        firewall: &HostFirewall,
        members: &Members,
    ) -> anyhow::Result<Option<Closed>> {
        let dataplane = Arc::clone(&self.dataplane);
        let state = tokio::task::spawn_blocking(move || {
            let desired = dataplane.applied().unwrap_or_default();
            let nodes: Vec<IpAddr> = desired.other_nodes().map(|node| node.address).collect();
            let health_checks = dataplane.local_backends().into_keys().collect();
            (nodes, health_checks, desired.guard.drops())
        });
        let (nodes, health_checks, is_guarded) = state.await?;
        let peers = self.bgp.view().await.into_iter();
        let without_bfd = peers.filter(|peer| peer.bfd.as_ref().is_some_and(|it| it != "Up"));
        let routers = without_bfd.filter_map(|peer| peer.router?.parse().ok());
        let proxy = self.proxy.status().borrow().clone().unwrap_or_default();
        let proxy = proxy.ports.iter().filter_map(|it| u16::try_from(*it).ok());
        let is_encrypting = self.dataplane.encryption().borrow().is_wanted;
        let uses = Uses {
            addresses: self.config.addresses().collect(),
            listening: firewall.listening()?,
            nodes,
            members: members.lines().iter().map(|it| it.member.ip()).collect(),
            pod: self.dataplane.any_pods_addresses(),
            routers: routers.collect(),
            is_encrypting,
            is_replicating: self.dataplane.replication_path().is_used(),
            is_guarded,
            proxy: proxy.collect(),
            kubelet: self.config.kubelet_port,
            health_checks,
        };
        let wanted = uses.knocks();
        let knocks = Vec::from_iter(wanted.keys().copied());
        let refused = firewall.refused(&knocks).await?;
        let uplinks = &self.config.uplinks;
        Ok(Closed::of(&wanted, &refused, uplinks, Firewall::find))
    }

    fn set_closed(&self, closed: Option<Closed>) {
        if self.closed.send_replace(closed.clone()) == closed {
            return;
        }
        match closed {
            Some(Closed { message, .. }) => {
                tracing::warn!(why = message, "ports of this node are closed");
                let event = Event {
                    r#type: "Warning".to_owned(),
                    reason: PORTS_CLOSED.to_owned(),
                    message,
                    ..node::event(&self.config)
                };
                self.tell(|outbox| outbox.put_event(event));
            }
            None => tracing::info!("all ports of this node are open again"),
        }
        self.report();
    }
}
