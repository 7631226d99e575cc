//! Routes a query to the dataplane, BGP, the DNS server, flow history, the proxy's view, the paths or the store of images.

use std::sync::Arc;

use fairlead_dataplane::Dataplane;
use fairlead_dns::DnsHandle;
use fairlead_images::Images;
use fairlead_views::{Query, View, query, status::AgentStatus};
use fairlead_vrrp::Metrics;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::bgp::Bgp;
use crate::flow_history::FlowHistory;
use crate::paths::PathsView;
use crate::proxy_view::ProxyView;

/// A view of the dataplane may read a whole map, and goes on if its client leaves. Tenants can ask for some of them.
static TURNS: Semaphore = Semaphore::const_new(4);

/// The parts of the agent that answer queries.
#[derive(Clone)]
pub(crate) struct Views {
    pub(crate) dataplane: Arc<Dataplane>,
    pub(crate) bgp: Arc<Bgp>,
    /// `None` on a standalone balancer.
    pub(crate) dns: Option<Arc<DnsHandle>>,
    /// `None` on a standalone balancer.
    pub(crate) flow_history: Option<Arc<FlowHistory>>,
    /// `None` on a standalone balancer.
    pub(crate) images: Option<Arc<Images>>,
    /// `None` on a standalone balancer.
    pub(crate) proxy: Option<Arc<ProxyView>>,
    /// `None` on a standalone balancer.
    pub(crate) paths: Option<Arc<PathsView>>,
    /// `None` in a cluster.
    pub(crate) failover: Option<Metrics>,
}

impl Views {
    /// Answers the view called `name`. Dataplane views run on a blocking thread: a large one takes
    /// milliseconds, and a trace takes a fraction of a second.
    pub(crate) async fn of(&self, name: String, mut parameters: Value) -> Result<Value, String> {
        if name == View::Bgp.name() {
            return Ok(json!(self.bgp.view().await));
        }
        if let Some(dns) = &self.dns
            && name == View::Dns.name()
        {
            // The DNS server knows VPCs only by VNI.
            if let Some(vpc) = query::DnsLookup::from_params(&parameters).vpc {
                let vpc = self.dataplane.vpc(&vpc);
                let vpc = vpc.map_err(|error| fairlead_api::error_chain(&error))?;
                parameters["vpc"] = vpc.0.into();
            }
            return dns.view(&parameters).await;
        }
        if let Some(dns) = &self.dns
            && name == View::PolicyNames.name()
        {
            return dns.policy_names().await;
        }
        if let Some(history) = &self.flow_history
            && name == View::FlowHistory.name()
        {
            return history
                .view(query::FlowHistory::from_params(&parameters))
                .await;
        }
        if let Some(images) = &self.images
            && name == View::Images.name()
        {
            let view = crate::images::view(images).await;
            return Ok(json!(view.map_err(|error| error.to_string())?));
        }
        if let Some(proxy) = &self.proxy {
            if name == View::Http.name() {
                return proxy.routes(query::Http::from_params(&parameters)).await;
            }
            if name == View::HttpTrace.name() {
                return proxy
                    .trace(query::HttpTrace::from_params(&parameters))
                    .await;
            }
        }
        if let Some(paths) = &self.paths
            && name == View::Paths.name()
        {
            let view = paths.view(query::Paths::from_params(&parameters)).await?;
            return Ok(json!(view));
        }
        let is_status = name == View::Status.name();
        let dataplane = Arc::clone(&self.dataplane);
        let turn = if is_status {
            None
        } else {
            Some(TURNS.acquire().await)
        };
        let made = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            dataplane
                .view(&name, &parameters)
                .map_err(|error| fairlead_api::error_chain(&error))
        });
        match made.await {
            Ok(Ok(status)) if is_status => self.with_routers(status),
            Ok(view) => view,
            Err(_panicked) => {
                Err("the view could not be made: the agent's log says why".to_owned())
            }
        }
    }

    /// Adds the virtual routers to the dataplane's status, because the dataplane knows nothing of VRRP.
    fn with_routers(&self, status: Value) -> Result<Value, String> {
        let Some(failover) = &self.failover else {
            return Ok(status);
        };
        let mut status: AgentStatus =
            serde_json::from_value(status).map_err(|error| error.to_string())?;
        status.vrrp = failover.routers();
        Ok(json!(status))
    }
}
