//! Answers queries about a running dataplane, and holds its lock as briefly as possible.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use fairlead_dataplane_common::{CONFIG_ENCRYPTED_ONLY, EndpointKey, maps};
use fairlead_metrics::Page;
use fairlead_types::VpcId;
use fairlead_views::flows::Event;
use fairlead_views::status::Attachments;
use fairlead_views::trace::Trace;
use fairlead_views::usage::Traffic;
use fairlead_views::{Query, View, query};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Dataplane;
use crate::hooks::links;
use crate::maps::Tables;
use crate::state::State;
use crate::state::shared::lock;
use crate::telemetry::rates::Rates;
use crate::telemetry::sampler;
use crate::trace::{self, Hook, Packet, Uplink};
use crate::view::metrics::{self, Activity, Selection};
use crate::view::{
    self, drops, events, flows, gauges, names, network, policies, route, services, status, vpcs,
};
use crate::{Error, loader, object};

/// The resources that only views need.
pub(super) struct Viewer {
    /// The directory of all pins.
    pins: PathBuf,
    rates: Arc<Mutex<Rates>>,
    sampling: JoinHandle<()>,
    selection: Mutex<Selection>,
}

impl fmt::Debug for Viewer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Viewer")
            .field("pins", &self.pins)
            .finish_non_exhaustive()
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        self.sampling.abort();
    }
}

impl Viewer {
    /// Opens the maps a second time, and starts sampling the backends' counters.
    pub(super) fn open(pins: PathBuf, state: &Arc<Mutex<State>>) -> Result<Self, Error> {
        lock(state).loaded.readers()?;
        let rates = Arc::new(Mutex::new(Rates::default()));
        let sampling = sampler::keep_rates(Arc::clone(state), Arc::clone(&rates));
        Ok(Self {
            pins,
            rates,
            sampling: tokio::spawn(sampling),
            selection: Mutex::default(),
        })
    }
}

impl Dataplane {
    /// Answers the [`View`] called `name` as JSON. The call blocks, so keep it off async threads.
    pub fn view(&self, name: &str, params: &Value) -> Result<Value, Error> {
        let unknown = || Error::NoView {
            name: name.to_owned(),
        };
        let node_name = self.config.node_name.as_str();
        let (tables, clock) = (&*self.readers()?, &self.jiffies);
        // Reading the flow maps is slow, so the arms do that before they take the lock.
        let state = || lock(&self.state);
        let count = |is_wanted: bool| is_wanted.then(|| flows::connections(tables)).transpose();
        match View::from_name(name).ok_or_else(unknown)? {
            View::Services => reply(params, |query: &query::Services| {
                let (connections, rates) = (count(query.connections.is_some())?, self.rates());
                services::services(&state(), &rates, connections.as_ref(), query)
            }),
            View::Backends => reply(params, |query: &query::Backends| {
                let (connections, rates) = (count(query.connections.is_some())?, self.rates());
                services::backends(&state(), &rates, connections.as_ref(), query)
            }),
            View::Flows => reply(params, |query| {
                let gathered = flows::Gathered::read(tables, query)?;
                Ok(flows::flows(&state(), clock, gathered, query))
            }),
            View::Drops => reply(params, |_: &query::Drops| drops::drops(&state(), clock)),
            View::Samples => reply(params, |query| drops::samples(&state(), clock, query)),
            View::Counters => reply(params, |_: &query::Counters| drops::counters(&state())),
            View::Routes => reply(params, |query| network::routes(&state(), query)),
            View::Route => reply(params, |query| route::route(&state(), query)),
            View::Vpcs => reply(params, |_: &query::Vpcs| Ok(vpcs::vpcs(&state()))),
            View::Subnets => reply(params, |_: &query::Subnets| Ok(vpcs::subnets(&state()))),
            View::Nat => reply(params, |_: &query::Nat| Ok(vpcs::nat(&state()))),
            View::Nodes => reply(params, |_: &query::Nodes| Ok(network::nodes(&state()))),
            View::Endpoints => reply(params, |_: &query::Endpoints| network::endpoints(&state())),
            View::Policies => reply(params, |query| {
                Ok(policies::policies(&state(), node_name, query))
            }),
            View::Status => reply(params, |_: &query::Status| {
                status::status(&state(), node_name, self.attachments())
            }),
            View::Trace => reply(params, |query| self.trace(query)),
            View::Events => reply(params, |query| self.events(query)),
            // Other parts of the agent answer these views. A standalone balancer lacks them.
            View::Dns
            | View::PolicyNames
            | View::FlowHistory
            | View::Images
            | View::Http
            | View::HttpTrace
            | View::Paths
            | View::Bgp => Err(unknown()),
        }
    }

    /// The current traffic of all services, for autoscalers. The call blocks.
    pub fn traffic(&self) -> Vec<Traffic> {
        let rates = self.rates();
        services::traffic(&lock(&self.state), &rates)
    }

    /// The packet path's metrics, in Prometheus' format. The call blocks.
    pub fn metrics(&self) -> Result<String, Error> {
        let selection = self.viewer.selection.lock();
        let mut selection = selection.unwrap_or_else(PoisonError::into_inner);
        let activity = self.activity()?;
        let mut page = Page::default();
        let traffic = {
            let state = lock(&self.state);
            metrics::write_node(&mut page, &state)?;
            selection.read(&state, &activity)?
        };
        traffic.write(&mut page);
        let queues = metrics::bandwidth::queues(&lock(&self.state));
        metrics::bandwidth::write(&mut page, &queues)?;
        Ok(page.finish())
    }

    /// Finds the services and backends that have counted something, without holding the state's lock.
    fn activity(&self) -> Result<Activity, Error> {
        let (tables, last_slot) = {
            let mut state = lock(&self.state);
            let services = state.observed.services(state.observed.active());
            let last_slot = services.iter().map(|(slot, _)| slot).max();
            (state.loaded.readers()?, last_slot)
        };
        let services = tables.used_services(last_slot.map_or(0, |slot| slot + 1))?;
        let rates = self.viewer.rates.lock();
        let backends = rates.unwrap_or_else(PoisonError::into_inner).used();
        Ok(Activity { services, backends })
    }

    /// The figures for the doctor. The call blocks.
    pub fn gauges(&self) -> Result<gauges::Gauges, Error> {
        let state = lock(&self.state);
        let status = status::status(&state, self.config.node_name.as_str(), self.attachments())?;
        gauges::gauges(&state, &status)
    }

    /// Finds a VPC by name or VNI.
    pub fn vpc(&self, name: &str) -> Result<VpcId, Error> {
        names::find_vpc(&lock(&self.state), Some(name))
    }

    /// Runs the packet that `query` describes through a second instance of the programs.
    fn trace(&self, query: &query::Trace) -> Result<Trace, Error> {
        let packet = Packet::parse(query).map_err(trace::Error::Request)?;
        let object = object::embedded().map_err(loader::Error::Object)?;
        let (tables, pins) = (&*self.readers()?, &self.viewer.pins);
        let is_from_pod = query.pod.is_some();
        let mut uplink = if is_from_pod {
            self.veth(&packet)?
        } else {
            self.uplink(query.interface.as_deref())?
        };
        let is_encrypted =
            lock(&self.state).observed.config.more_flags & CONFIG_ENCRYPTED_ONLY != 0;
        if is_encrypted && !is_from_pod && packet.frame.is_some() {
            // XDP sees another node's packet only while it is encrypted.
            uplink.hook = Hook::UplinkWithoutXdp;
        }
        let trace = trace::trace(object, &pins.join("maps"), tables, &packet, uplink)?;
        let state = lock(&self.state);
        let attached = if is_from_pod {
            vec![state.loaded.attached_to_pod(uplink.ifindex)?]
        } else {
            let [xdp, tc] = state.loaded.attached_tags(uplink.ifindex)?;
            match uplink.hook {
                Hook::UplinkWithoutXdp => vec![tc],
                _ => vec![xdp, tc],
            }
        };
        let node_name = self.config.node_name.as_str();
        view::trace::trace(&state, node_name, tables, &trace, &attached)
    }

    /// Returns the new flows and drops since the same reader's previous query.
    fn events(&self, query: &query::Events) -> Result<Vec<Event>, Error> {
        let share: u32 = match &query.sample {
            Some(text) => text.parse().map_err(|_| Error::BadParameter {
                name: "sample",
                problem: format!("{text:?} is no number"),
            })?,
            None => 1,
        };
        let reader = query.reader.as_deref().unwrap_or_default();
        let unread = self.observer.ask(reader, share.max(1));
        let unread = unread.map_err(|source| loader::Error::Map {
            name: maps::FLOW_EVENTS,
            source: Box::new(source),
        })?;
        events::events(&lock(&self.state), &unread, query)
    }

    /// Finds the host's end of the veth pair of the pod that sends `packet`.
    fn veth(&self, packet: &Packet) -> Result<Uplink, Error> {
        let address = packet.from.ip();
        let key = EndpointKey {
            address: address.into(),
            vpc: packet.vpc,
        };
        let endpoint = self.readers()?.endpoints.get(&key, 0);
        let endpoint = endpoint.map_err(|_| Error::BadParameter {
            name: "from",
            problem: format!("no pod of this node has the address {address}"),
        })?;
        Ok(Uplink {
            ifindex: endpoint.ifindex,
            mac: endpoint.mac,
            hook: Hook::Pod,
        })
    }

    /// Finds the uplink called `name`, or the first uplink.
    fn uplink(&self, name: Option<&str>) -> Result<Uplink, Error> {
        /// A locally administered placeholder for an uplink whose MAC address is unknown.
        const UNKNOWN: [u8; 6] = [0x02, 0, 0, 0, 0, 0x02];
        let uplinks = &self.config.uplinks;
        let name = match name.or(uplinks.first().map(String::as_str)) {
            Some(name) if uplinks.iter().any(|uplink| uplink == name) => name,
            Some(name) => {
                return Err(Error::NoUplink {
                    name: name.to_owned(),
                });
            }
            None => return Err(Error::NoUplinks),
        };
        let ifindex = links::interface_index(name).map_err(loader::Error::Link)?;
        let entry = self.readers()?.uplinks.get(&ifindex, 0);
        let mac = entry.map_or(UNKNOWN, |uplink| uplink.mac);
        Ok(Uplink {
            ifindex,
            mac,
            hook: match lock(&self.state).loaded.xdp().get(&ifindex) {
                Some((_, xdp)) if !xdp.is_attached() => Hook::UplinkWithoutXdp,
                _ => Hook::Uplink,
            },
        })
    }

    fn readers(&self) -> Result<Arc<Tables>, Error> {
        Ok(lock(&self.state).loaded.readers()?)
    }

    fn rates(&self) -> Rates {
        let rates = self.viewer.rates.lock();
        rates.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn attachments(&self) -> Attachments {
        Attachments {
            uplinks: self.config.uplinks.clone(),
            cgroup: self.config.cgroup.display().to_string(),
            pins: self.viewer.pins.display().to_string(),
        }
    }
}

/// Parses a query, builds its reply, and serializes it after `build` has released the lock.
fn reply<Q: Query>(
    params: &Value,
    build: impl FnOnce(&Q) -> Result<Q::Reply, Error>,
) -> Result<Value, Error> {
    build(&Q::from_params(params)).map(|reply| json!(reply))
}
