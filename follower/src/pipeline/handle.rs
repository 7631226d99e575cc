//! A pipeline's thread, as the process sees it.
//!
//! With a thread for each pipeline, a receiver that hangs, a volume that hangs, or a panic delays no other pipeline.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use fairlead_proto_follower::PipelineStatus;
use jiff::Timestamp;
use tokio::sync::watch;

use super::{
    Order, Report, note, run,
    seats::{Seat, namespace_of},
};
use crate::claims::Claims;

const RESTART_PAUSE: Duration = Duration::from_secs(5);
const SEAT_PAUSE: Duration = Duration::from_millis(500);

/// Dropping it ends the pipeline.
pub(crate) struct Handle {
    orders: watch::Sender<Arc<Order>>,
    reports: watch::Receiver<Report>,
}

impl Handle {
    /// `folder` is for the pipeline's positions.
    pub(crate) fn start(folder: PathBuf, claims: Claims, order: Order) -> io::Result<Self> {
        let (orders, ordered) = watch::channel(Arc::new(order));
        let (reporter, reports) = watch::channel(Report::default());
        let thread = thread::Builder::new().name("pipeline".into());
        thread.spawn(move || keep_running(&folder, &claims, ordered, &reporter))?;
        Ok(Self { orders, reports })
    }

    pub(crate) fn order(&self, order: Order) {
        self.orders.send_replace(Arc::new(order));
    }

    /// None until the pipeline has loaded its counts, or has failed to start. Zeros would pass for the truth.
    pub(crate) fn status(&self) -> Option<PipelineStatus> {
        let report = self.reports.borrow();
        let age_ms = |ns: i64| Timestamp::now().as_millisecond() - ns / 1_000_000;
        report.is_made.then(|| PipelineStatus {
            key: self.orders.borrow().spec.key.clone(),
            lag_ms: report.oldest_ns.map_or(0, age_ms).max(0) as u64,
            ..report.status.clone()
        })
    }

    /// Ends the pipeline at once. The result waits until it has saved its positions.
    pub(crate) fn stop(self) -> impl Future<Output = ()> {
        let Self {
            orders,
            mut reports,
        } = self;
        drop(orders);
        async move { while reports.changed().await.is_ok() {} }
    }
}

fn keep_running(
    folder: &Path,
    claims: &Claims,
    mut orders: watch::Receiver<Arc<Order>>,
    reports: &watch::Sender<Report>,
) {
    let namespace = namespace_of(&orders.borrow().spec).map(str::to_owned);
    if namespace.is_some() {
        fairlead_privileges::lower_thread_priority();
    }
    while orders.has_changed().is_ok() {
        let _seat = match namespace.as_deref().map(Seat::take).transpose() {
            Ok(seat) => seat,
            Err(error) => {
                report_failure(reports, error);
                thread::sleep(SEAT_PAUSE);
                continue;
            }
        };
        let ran = catch_unwind(AssertUnwindSafe(|| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_all().build()?;
            let ran = runtime.block_on(run(folder, claims, &mut orders, reports));
            // A look-up of a name may hang.
            runtime.shutdown_background();
            ran
        }));
        let error = match ran {
            Ok(Ok(())) => return,
            Ok(Err(error)) => format!("cannot start in {}: {error}", folder.display()),
            Err(_panic_is_logged) => {
                "the log shipper has a bug; report it with the node's log".into()
            }
        };
        report_failure(reports, error);
        thread::sleep(RESTART_PAUSE);
    }
}

fn report_failure(reports: &watch::Sender<Report>, error: String) {
    note(reports, error);
    reports.send_modify(|report| (report.is_made, report.status.failing) = (true, true));
}
