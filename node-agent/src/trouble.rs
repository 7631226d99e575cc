//! Whether something on this host stands between the node's pods and the rest: what somebody else has removed and the
//! agent cannot set again, a firewall, or an address of a family that pods lack. Such a node is not ready.

use std::net::SocketAddr;
use std::time::Duration;

use fairlead_api::{cluster_dns, error_chain};
use fairlead_ports::Firewall;
use fairlead_proto_node::Event;
use ipnetwork::IpNetwork;

use crate::{node, work::Node};

/// How often a pod is asked whether it reaches the node.
const PERIOD: Duration = Duration::from_secs(10);

/// The same while it does not.
const PERIOD_REFUSED: Duration = Duration::from_secs(1);

/// How often in a row it has to fail: a pod may be going away.
const REFUSALS: u32 = 3;

/// Why pods with addresses of `ranges` do not reach their node at `dns`, and what to do.
fn advice(dns: SocketAddr, ranges: &[IpNetwork]) -> String {
    if let [only] = ranges
        && only.is_ipv4() != dns.is_ipv4()
    {
        let family = if only.is_ipv4() { "IPv4" } else { "IPv6" };
        return format!(
            "pods do not reach this node at its first address {}, because they have only {family} addresses ({only}). \
             Reset the node, and join it again with an {family} address first in --address",
            dns.ip()
        );
    }
    format!(
        "pods do not reach this node at {dns}, so they find no names: its firewall refuses what comes from their \
         interfaces (fl*). {}",
        Firewall::remedy(Firewall::find(), true, &[])
    )
}

impl Node {
    /// Says when pods are cut off, and when they no longer are.
    pub(crate) async fn watch_network(&self) {
        let mut trouble = self.dataplane.trouble();
        let mut look = tokio::time::interval(PERIOD);
        // Where pods ask for names.
        let dns = SocketAddr::new(self.config.address, cluster_dns::NODE_PORT);
        let mut refusals = 0;
        loop {
            tokio::select! {
                changed = trouble.changed() => if changed.is_err() {
                    return;
                },
                _ = look.tick() => match self.dataplane.do_pods_reach(dns).await {
                    Ok(Some(false)) => {
                        refusals += 1;
                        look.reset_after(PERIOD_REFUSED);
                    }
                    Ok(_) => refusals = 0,
                    // The pod has gone meanwhile.
                    Err(error) => tracing::debug!(error = error_chain(&error), "no pod can be asked"),
                },
            }
            let why = trouble.borrow_and_update().clone();
            let unreached = || advice(dns, &self.dataplane.pod_cidrs());
            let why = why.or_else(|| (refusals >= REFUSALS).then(unreached));
            self.set_trouble(why);
        }
    }

    fn set_trouble(&self, why: Option<String>) {
        let mut held = self
            .trouble
            .lock()
            .expect("nothing panics while it is held");
        if *held == why {
            return;
        }
        held.clone_from(&why);
        drop(held);
        match why {
            Some(why) => {
                tracing::error!(why, "pods of this node are cut off");
                self.tell(|outbox| {
                    outbox.put_event(Event {
                        r#type: "Warning".to_owned(),
                        reason: "PodsCutOff".to_owned(),
                        message: why,
                        ..node::event(&self.config)
                    });
                });
            }
            None => tracing::info!("pods of this node are not cut off any more"),
        }
        self.report();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firewall_is_blamed_only_if_pods_have_the_nodes_family() {
        let (v4, v6) = ("10.244.1.0/24", "2001:db8:a:1::/64");
        for (dns, ranges, expected) in [
            ("192.0.2.1:6453", &[v4][..], "its firewall refuses"),
            ("[2001:db8::1]:6453", &[v4, v6], "its firewall refuses"),
            ("[2001:db8::1]:6453", &[v4], "an IPv4 address first"),
            ("192.0.2.1:6453", &[v6], "an IPv6 address first"),
        ] {
            let ranges = Vec::from_iter(ranges.iter().map(|it| it.parse::<IpNetwork>().unwrap()));
            let told = advice(dns.parse().unwrap(), &ranges);
            assert!(told.contains(expected), "{told}");
        }
    }
}
