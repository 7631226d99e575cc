//! Passes changes of the host's network on to the state.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::announce::Announcer;
use super::upkeep::Upkeep;
use crate::Error;
use crate::host::monitor::{Change, Monitor};
use crate::host::sides::Names;
use crate::host::{addresses, neighbours, sources, uplinks};
use crate::kernel::netlink::Netlink;
use crate::state::State;
use crate::state::shared::{lock, settle_soon, with_state};

/// The least time between two readings of the host's sources. A burst of changes then costs one.
const SOURCES_PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn keep_up(upkeep: Upkeep, monitor: Monitor) {
    if let Err(error) = upkeep.keep(monitor).await {
        tracing::error!(%error, "what is removed from this host's network is not set again any more");
    }
}

pub(crate) async fn follow_uplinks(
    netlink: Netlink,
    names: Names,
    state: Arc<Mutex<State>>,
    announcer: Arc<Announcer>,
) {
    let followed = uplinks::follow(netlink, names, |uplinks| {
        if let Err(error) = lock(&state).set_uplinks(&uplinks) {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "what the uplinks are like could not be written");
        }
        announcer.set_uplinks(uplinks.entries);
    });
    if let Err(error) = followed.await {
        tracing::error!(%error, "changes of the uplinks are not followed any more");
    }
}

pub(crate) async fn follow_addresses(netlink: Netlink, state: Arc<Mutex<State>>) {
    let followed = addresses::follow(netlink, |addresses| {
        let state = Arc::clone(&state);
        async move {
            let written = with_state(Arc::clone(&state), |state| state.set_addresses(addresses));
            if let Err(error) = written.await {
                let error = &error as &dyn std::error::Error;
                tracing::error!(
                    error,
                    "node ports do not answer at the host's new addresses"
                );
            }
            settle_soon(&state);
        }
    });
    if let Err(error) = followed.await {
        tracing::error!(%error, "changes of the host's addresses are not followed any more");
    }
}

pub(crate) async fn follow_sources(
    netlink: Netlink,
    mut monitor: Monitor,
    own: Option<Ipv4Addr>,
    names: Names,
    state: Arc<Mutex<State>>,
) {
    let error = loop {
        match monitor.next().await {
            Ok(changes) if changes.iter().any(Change::concerns_routes) => {}
            Ok(_) => continue,
            Err(error) => break error,
        }
        let begun = Instant::now();
        let written = match sources::read(&netlink, own, &names).await {
            Ok(found) => with_state(Arc::clone(&state), |state| state.set_sources(found)).await,
            Err(error) => Err(Error::from(error)),
        };
        match written {
            Ok(true) => settle_soon(&state),
            Ok(false) => {}
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(
                    error,
                    "pods' connections do not follow the host's new routes"
                );
            }
        }
        // A routing daemon may change a large table all the time.
        tokio::time::sleep(SOURCES_PAUSE.max(begun.elapsed() * 4)).await;
    };
    tracing::error!(%error, "changes of the host's routes are not followed any more");
}

pub(crate) async fn follow_neighbours(
    netlink: Netlink,
    wanted: neighbours::Wanted,
    state: Arc<Mutex<State>>,
    to_probe: Arc<Notify>,
) {
    let followed = neighbours::follow(netlink, wanted, |node, path| {
        let written = lock(&state).set_path(node, path);
        match written {
            Ok(true) => to_probe.notify_one(),
            Ok(false) => {}
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(%node, error, "the path to a node could not be written");
            }
        }
    });
    if let Err(error) = followed.await {
        // Packets still flow: XDP keeps using known paths, and passes other packets up to TC.
        tracing::error!(%error, "paths to other nodes are not followed any more");
    }
}
