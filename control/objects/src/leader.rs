//! Runs a part of the control plane only while its member leads.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::Informer;

/// How long a part stays down after it has ended by itself.
const RESTART_WAIT: Duration = Duration::from_secs(1);
/// A part begins by looking at every object. The nodes get their sessions before that.
const HEAD_START_PER_NODE: Duration = Duration::from_micros(1_500);
const HEAD_START_MAX: Duration = Duration::from_secs(2);

/// Calls `term` whenever this member gains the lead, and runs its future until the lead is lost or `shutdown`
/// completes. The future is dropped wherever it is, so each of its writes must stand alone. `part` is for the log.
pub fn while_leading(
    informer: Informer,
    part: &'static str,
    term: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    mut shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut leadership = informer.store().leadership();
        loop {
            tokio::select! {
                () = &mut shutdown => return,
                led = leadership.wait_for(|now| now.is_leader) => if led.is_err() { return },
            }
            info!("leading: starting the {part}");
            let lost = async {
                // An error means the store is gone, which ends the lead as well.
                let _ = leadership.wait_for(|now| !now.is_leader).await;
            };
            let leading = async {
                catch_up(&informer).await;
                term().await;
            };
            tokio::select! {
                () = &mut shutdown => return,
                () = lost => info!("no longer leading: stopped the {part}"),
                () = leading => sleep(RESTART_WAIT).await,
            }
        }
    })
}

/// Waits until the cache holds every write that the last leader has acknowledged.
async fn catch_up(informer: &Informer) {
    let confirmed = loop {
        let cause = match informer.store().linearizable().await {
            Ok(snapshot) => break snapshot.revision(),
            Err(cause) => cause,
        };
        warn!(
            error = &cause as &dyn std::error::Error,
            "the lead is not confirmed yet"
        );
        sleep(Duration::from_millis(100)).await;
    };
    informer.registry().catch_up(informer.store());
    informer.reached(confirmed).await;
    let nodes = u32::try_from(informer.cache().nodes.count()).unwrap_or(u32::MAX);
    sleep((HEAD_START_PER_NODE * nodes).min(HEAD_START_MAX)).await;
}
