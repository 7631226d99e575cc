//! The node's part in Services that sleep: it asks to wake them, and tells how long they have been idle.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use fairlead_api::error_chain;
use fairlead_dataplane::Listeners;
use fairlead_proto_node::Wake;
use fairlead_proto_proxy::item;
use fairlead_views::sleep::{Arrival, Uses};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use crate::{
    sleepers::{Requests, Watched},
    work::Node,
};

/// The time between two samples is a tenth of the shortest `sleep-after`, within these bounds.
const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_secs(5);
/// How long a response about new pods may take. The control plane waits for 3 s, and then asks again.
const ARRIVAL_MAX: Duration = Duration::from_millis(2_500);
/// How long a pod that listens at one port is given for the others. A Service may list a port that nobody serves.
const OTHER_PORTS_MAX: Duration = Duration::from_millis(250);

impl Node {
    /// Passes on the requests to wake, and samples the traffic. Never returns.
    pub(crate) async fn keep_sleepers(&self) {
        let asking = async {
            let mut wakes = self.dataplane.wakes();
            while wakes.changed().await.is_ok() {
                let services = Vec::from_iter(wakes.borrow_and_update().iter().cloned());
                self.tell(|outbox| outbox.put_wake(Wake { services }));
            }
        };
        let sampling = async {
            let mut in_force = self.dataplane.in_force();
            loop {
                match self.sample_sleepers(None).await {
                    Ok((_, Some(after))) => sleep((after / 10).clamp(PERIOD_MIN, PERIOD_MAX)).await,
                    Ok((_, None)) => {
                        // The sender lives as long as `self`.
                        let _ = in_force.changed().await;
                        sleep(PERIOD_MIN / 10).await;
                    }
                    Err(error) => {
                        tracing::warn!(error, "the traffic of Services that sleep is unknown");
                        sleep(PERIOD_MAX).await;
                    }
                }
            }
        };
        tokio::join!(asking, sampling);
    }

    /// Samples these Services, or all. Also returns the shortest time after which one of them sleeps.
    pub(crate) async fn sample_sleepers(
        &self,
        among: Option<BTreeSet<String>>,
    ) -> Result<(Uses, Option<Duration>), String> {
        let mut watched = self.sleepers.0.lock().await;
        let (dataplane, is_whole) = (Arc::clone(&self.dataplane), among.is_none());
        let read = spawn_blocking(move || {
            dataplane.sleepers(|name| among.as_ref().is_none_or(|among| among.contains(name)))
        });
        let all = read.await.map_err(|error| error.to_string())?;
        let all = all.map_err(|error| error_chain(&error))?;
        if is_whole {
            watched.retain(|name, _| all.contains_key(name));
        }
        if all.is_empty() {
            return Ok((Uses::new(), None));
        }
        let (mut requests, now) = (self.proxied_requests().await, Instant::now());
        let uses = all.iter().map(|(name, traffic)| {
            let one = watched
                .entry(name.clone())
                .or_insert_with(|| Watched::new(now));
            let requests = requests.remove(name).unwrap_or_default();
            (name.clone(), one.sample(traffic, requests, now))
        });
        let shortest = all.values().map(|traffic| traffic.after_seconds).min();
        Ok((
            uses.collect(),
            shortest.map(|seconds| Duration::from_secs(seconds.into())),
        ))
    }

    /// The proxy's counts for each Service that may sleep.
    async fn proxied_requests(&self) -> BTreeMap<String, Requests> {
        let (items, mut all) = (self.proxy.items(), BTreeMap::<String, Requests>::new());
        if items.is_empty() {
            return all;
        }
        for endpoint in self.proxy.traffic().await.unwrap_or_default().endpoints {
            let item = items.get(endpoint.upstream.as_str());
            if let Some(item::Value::Upstream(upstream)) = item.and_then(|item| item.value.as_ref())
                && !upstream.sleeper.is_empty()
            {
                let key = format!("{} {}", endpoint.upstream, endpoint.name);
                let requests = all.entry(upstream.sleeper.clone()).or_default();
                requests.insert(key, endpoint.requests);
            }
        }
        all
    }

    /// Waits until new pods take connections. Returns false if that takes too long.
    pub(crate) async fn await_arrival(&self, arrival: Arrival) -> bool {
        let (began, arrival) = (Instant::now(), Arc::new(arrival));
        let waiting = async {
            let (mut in_force, mut first_port) = (self.dataplane.in_force(), None);
            loop {
                let (dataplane, asked) = (Arc::clone(&self.dataplane), Arc::clone(&arrival));
                let look = spawn_blocking(move || {
                    let each = asked.endpoints.iter().map(|(service, address)| {
                        dataplane
                            .listeners(service, *address)
                            .unwrap_or(Listeners::None)
                    });
                    each.min().unwrap_or(Listeners::All)
                });
                match look.await.unwrap_or(Listeners::None) {
                    Listeners::Unknown => {
                        // The sender lives as long as `self`.
                        let _ = in_force.changed().await;
                        continue;
                    }
                    Listeners::All => return,
                    _ if !arrival.needs_listeners => return,
                    Listeners::Some => {
                        if first_port.get_or_insert_with(Instant::now).elapsed() > OTHER_PORTS_MAX {
                            return;
                        }
                    }
                    Listeners::None => {}
                }
                sleep(began.elapsed() / 20).await;
            }
        };
        timeout(ARRIVAL_MAX, waiting).await.is_ok()
    }
}
