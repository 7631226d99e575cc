//! A router that learns the VIPs from the nodes.

use std::net::IpAddr;

use anyhow::Result;

use super::layout::ROUTER;
use super::{Cluster, Host, VIP_POOL, VIP_POOL_V6, address, address_v6};
use crate::{Deadline, Progress, Router, RouterKind, RouterSpec};

impl Cluster {
    /// Replaces the router's static routes to the VIPs by BGP, and applies `deploy/examples/bgp.yaml`. The router also
    /// expects the node that [`add_node`](Self::add_node) would add.
    ///
    /// # Errors
    /// The router does not start, or the API refuses the example.
    pub fn start_bgp(&self, kind: RouterKind, progress: &Progress) -> Result<Router> {
        let netns = self.netns(Host::Router)?;
        netns.ip_batch(&[VIP_POOL, VIP_POOL_V6].map(|pool| format!("route del {pool}")))?;
        let nodes = (1..=self.spec().nodes + 1).filter_map(|number| address(Host::Node(number)));
        progress.step("router: remove the static routes, start BGP");
        let router = Router::start(
            &self.workspace,
            &netns,
            &self.layout.host_folder(Host::Router),
            Some(&self.layout.process_cgroup(Host::Router)),
            &RouterSpec::new(kind, ROUTER, nodes.map(IpAddr::from).collect()),
        )?;
        progress.step("kubectl apply -f deploy/examples/bgp.yaml");
        let manifest = self.workspace.root().join("deploy/examples/bgp.yaml");
        self.kubectl()?
            .ok(&format!("apply -f {}", manifest.display()))?;
        Ok(router)
    }
}

impl Router {
    /// Waits until each of `vips` leads to exactly these nodes, which must be sorted.
    ///
    /// # Errors
    /// It does not within a minute.
    pub fn await_nodes(&self, vips: &[IpAddr], nodes: &[Host]) -> Result<()> {
        for vip in vips {
            let hops = nodes.iter().filter_map(|node| match vip {
                IpAddr::V4(_) => address(*node).map(IpAddr::from),
                IpAddr::V6(_) => address_v6(*node).map(IpAddr::from),
            });
            self.await_next_hops(
                &vip.to_string(),
                &Vec::from_iter(hops),
                Deadline::seconds(60),
            )?;
        }
        Ok(())
    }
}
