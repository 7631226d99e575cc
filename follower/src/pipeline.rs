//! One pipeline: it looks at its sources, fills a batch, sends it, and saves its positions after the response.

mod handle;
mod seats;
mod sender;
mod sources;

use std::{
    collections::HashMap,
    future::pending,
    io, mem,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use fairlead_proto_follower::{self as follower, PipelineStatus};
use jiff::Timestamp;
use tokio::{
    sync::watch,
    time::{sleep_until, timeout},
};

pub(crate) use self::handle::Handle;
use self::{sender::Sender, sources::Sources};
use crate::{
    batch::Batch,
    claims::Claims,
    dropping::Dropping,
    framing::Joining,
    output::{Receipt, Waiting},
    positions::{Counts, Positions, SavedLog},
    source::Source,
};

/// The least time between two looks at the files. Lines of that time share a batch.
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// How long a pipeline that ends waits for its last response. Without it, a successor sends that batch again.
const LAST_RESPONSE_WAIT: Duration = Duration::from_secs(3);

/// A pipeline's part of a configuration.
pub(crate) struct Order {
    pub(crate) generation: u64,
    pub(crate) node: String,
    pub(crate) spec: follower::Pipeline,
}

#[derive(Default)]
struct Report {
    is_made: bool,
    status: PipelineStatus,
    /// The time of the oldest record that waits for a response.
    oldest_ns: Option<i64>,
}

struct Pipeline<'a> {
    order: Arc<Order>,
    sources: Sources,
    sender: Sender,
    positions: Positions,
    claims: &'a Claims,
    counts: Counts,
    /// The number of records that wait for a response, and the time of the oldest.
    batch: Option<(u64, i64)>,
    /// The records of earlier batches that the output still tries to send.
    waiting: Option<Waiting>,
    dropping: Dropping,
    /// The records that were dropped while the batch was filled. They are read again if it is given up.
    batch_drops: u64,
    /// Whether the settings allow sending.
    is_usable: bool,
    next_look: Instant,
    reports: &'a watch::Sender<Report>,
}

/// Works until the orders end.
async fn run(
    folder: &Path,
    claims: &Claims,
    orders: &mut watch::Receiver<Arc<Order>>,
    reports: &watch::Sender<Report>,
) -> io::Result<()> {
    let positions = Positions::lock(folder)?;
    if orders.has_changed().is_err() {
        return Ok(());
    }
    let (order, now) = (Arc::clone(&orders.borrow_and_update()), Instant::now());
    let (counts, saved) = positions.load().unwrap_or_else(|error| {
        tracing::warn!(pipeline = order.spec.name, %error, "cannot read the saved places; sending all logs again");
        Default::default()
    });
    let mut pipeline = Pipeline {
        order,
        sources: Sources::default(),
        sender: Sender::new(now),
        positions,
        claims,
        counts,
        batch: None,
        waiting: None,
        dropping: Dropping::default(),
        batch_drops: 0,
        is_usable: false,
        next_look: now,
        reports,
    };
    pipeline.set_rules();
    pipeline.set_sources(saved);
    loop {
        let wake_at = pipeline.work(Instant::now());
        let (next_look, watches) = (pipeline.next_look, &pipeline.sources.watches);
        let change = async {
            sleep_until(next_look.into()).await;
            watches.changed().await;
        };
        let alarm = async {
            match wake_at {
                Some(at) => sleep_until(at.into()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            attempt = pipeline.sender.attempted() => pipeline.conclude(attempt),
            ordered = orders.changed() => match ordered {
                Ok(()) => {
                    let order = Arc::clone(&orders.borrow_and_update());
                    pipeline.obey(order);
                }
                Err(_ended) => break,
            },
            () = change => {}
            () = alarm => {}
        }
    }
    if pipeline.batch.is_some()
        && !pipeline.sender.is_failing()
        && let Ok(attempt) = timeout(LAST_RESPONSE_WAIT, pipeline.sender.attempted()).await
    {
        pipeline.conclude(attempt);
        pipeline.save();
    }
    pipeline.sources.save_claims(claims, |_, _| true);
    Ok(())
}

impl Pipeline<'_> {
    /// Does all that is due, and returns the time at which more is.
    fn work(&mut self, now: Instant) -> Option<Instant> {
        if now >= self.next_look {
            self.sources.look(now);
            self.next_look = Instant::now() + LOOK_PAUSE;
        }
        if let Err(reason) = self.sender.open(&self.order.spec, now) {
            self.note(reason);
        }
        if self.is_usable {
            self.fill(now);
        }
        for source in &mut self.sources.all {
            source.tidy(now);
        }
        if let Some(error) = self.sources.error.take().or_else(|| self.take_hint()) {
            self.note(error);
        }
        // The new batch leaves only afterwards, so its cuts and its files' ids are on disk by then.
        self.save();
        self.report();

        let sources = &self.sources.all;
        let look_at = sources.iter().filter_map(|one| one.look_at(now)).min();
        let can_read = self.is_usable && self.sender.idle().is_some();
        let read_at = sources.iter().filter_map(Source::read_at).min();
        // Records that become due at about the same time share a batch.
        let read_at = read_at.map(|at| if at > now { at.max(self.next_look) } else { at });
        let times = [
            look_at.map(|at| at.max(self.next_look)),
            read_at.filter(|_| can_read),
            (self.waiting.as_ref().map(|it| it.retry_at)).filter(|_| can_read),
            self.sender.open_at(),
        ];
        times.into_iter().flatten().min()
    }

    fn fill(&mut self, now: Instant) {
        let Some(output) = self.sender.idle() else {
            return;
        };
        let is_retry_due = self.waiting.as_ref().is_some_and(|it| it.retry_at <= now);
        if is_retry_due {
            let sources = &self.sources.all;
            output.give_up(&|origin| !sources.iter().any(|it| it.has_names_of(origin)));
        }
        let finds_fields = !self.order.spec.keeps_json_as_text;
        let now_ns = Timestamp::now().as_nanosecond() as i64;
        let mut batch = Batch::new(&mut **output, &self.dropping, finds_fields, now_ns);
        self.sources.fill(&self.order.node, &mut batch, now);
        self.batch_drops = batch.dropped;
        if batch.records == 0 && !is_retry_due {
            self.commit();
        } else {
            self.batch = Some((batch.records, batch.oldest_ns));
            self.sender.send();
        }
    }

    fn commit(&mut self) {
        self.counts.dropped_records += mem::take(&mut self.batch_drops);
        self.sources.commit();
    }

    fn conclude(&mut self, attempt: Result<Receipt, String>) {
        match attempt {
            Ok(Receipt {
                refused,
                reason,
                waiting,
            }) => {
                let count = |waiting: Option<&Waiting>| waiting.map_or(0, |it| it.records);
                let records = self.batch.take().map_or(0, |(records, _)| records)
                    + count(self.waiting.as_ref());
                self.counts.sent_records +=
                    records.saturating_sub(refused + count(waiting.as_ref()));
                self.counts.refused_records += refused;
                self.counts.failed_sends += waiting.as_ref().map_or(0, |it| it.failures);
                self.sources.set_aside(waiting.as_ref());
                self.waiting = waiting;
                self.commit();
                if refused > 0 {
                    self.note(format!("the receiver has refused records: {reason}"));
                } else if let Some(waiting) = &self.waiting {
                    self.note(self.describe(waiting));
                } else if !reason.is_empty() {
                    self.note(format!("records were sent without their labels: {reason}"));
                }
            }
            Err(reason) => {
                self.counts.failed_sends += 1;
                self.note(reason);
            }
        }
    }

    fn describe(&self, waiting: &Waiting) -> String {
        let mut aside = self.sources.all.iter().filter(|source| source.is_aside);
        let (first, reason) = (aside.next().map(Source::name), &waiting.reason);
        match (first, aside.count()) {
            (None, _) => reason.clone(),
            (Some(first), 0) => format!("the lines of {first} wait: {reason}"),
            (Some(first), more) => format!("the lines of {first} and {more} more wait: {reason}"),
        }
    }

    fn obey(&mut self, order: Arc<Order>) {
        let earlier = mem::replace(&mut self.order, Arc::clone(&order));
        let (old, new, now) = (&earlier.spec, &order.spec, Instant::now());
        // A batch that waits may hold records that must now be dropped.
        if old.output != new.output || old.network != new.network || old.drop != new.drop {
            (self.sender, self.batch, self.waiting) = (Sender::new(now), None, None);
            self.sources.rewind(now);
        }
        if old.joining != new.joining
            || old.continuation != new.continuation
            || old.first_line != new.first_line
            || old.drop != new.drop
        {
            self.set_rules();
        }
        if earlier.node != order.node {
            (self.sources.all.iter_mut()).for_each(Source::forget_origins);
        }
        self.set_sources(HashMap::new());
    }

    fn set_rules(&mut self) {
        let spec = &self.order.spec;
        let dropping = Dropping::of(spec.drop.as_ref());
        let rules = Joining::of(spec).and_then(|joining| Ok((joining, dropping?)));
        self.is_usable = rules.is_ok();
        match rules {
            Ok(rules) => (self.sources.reader.framer.joining, self.dropping) = rules,
            Err(reason) => self.note(reason),
        }
    }

    fn set_sources(&mut self, saved: HashMap<String, Vec<SavedLog>>) {
        self.sources.configure(&self.order.spec, saved, self.claims);
        self.sources.set_aside(self.waiting.as_ref());
        self.next_look = Instant::now();
    }

    /// A disk that is full does not stop the sending. A restart then sends lines again.
    fn save(&mut self) {
        self.counts.missed_lines += mem::take(&mut self.sources.losses.missed_lines);
        let changed = Vec::from_iter(self.sources.all.iter_mut().filter_map(Source::unsaved));
        let all = || self.sources.all.iter().map(Source::saved).collect();
        if let Err(error) = self.positions.save(self.counts, changed, all) {
            self.note(format!(
                "cannot save the places: {error}; check the node's disk"
            ));
        }
    }

    fn is_failing(&self) -> bool {
        self.sender.is_failing() || self.waiting.is_some() || !self.is_usable
    }

    /// The status has one message, so hints wait while it says why the pipeline fails.
    fn take_hint(&mut self) -> Option<String> {
        if self.is_failing() {
            return None;
        }
        let sources = self.sources.all.iter_mut();
        sources.filter_map(|source| source.hint.take()).min()
    }

    fn note(&self, error: String) {
        note(self.reports, error);
    }

    fn report(&self) {
        let sources = &self.sources.all;
        let drained = sources.iter().filter(|source| source.is_drained);
        let is_failing = self.is_failing();
        self.reports.send_modify(|report| {
            let status = &mut report.status;
            if is_failing != status.failing {
                let (pipeline, error) = (&self.order.spec.name, &status.last_error);
                if is_failing {
                    tracing::info!(pipeline, error, "a log pipeline cannot send");
                } else {
                    tracing::info!(pipeline, "a log pipeline sends again");
                }
            }
            report.is_made = true;
            let in_batch = self.batch.map(|(_, oldest_ns)| oldest_ns);
            let aside = self.waiting.as_ref().map(|it| it.oldest_ns);
            report.oldest_ns = in_batch.into_iter().chain(aside).min();
            status.generation = self.order.generation;
            status.failing = is_failing;
            status.sent_records = self.counts.sent_records;
            status.refused_records = self.counts.refused_records;
            status.dropped_records = self.counts.dropped_records;
            status.missed_lines = self.counts.missed_lines;
            status.failed_sends = self.counts.failed_sends;
            status.lag_bytes = sources.iter().map(Source::unanswered_bytes).sum();
            if !drained.clone().map(Source::key).eq(&status.drained) {
                status.drained = drained.map(|source| source.key().to_owned()).collect();
            }
        });
    }
}

fn note(reports: &watch::Sender<Report>, error: String) {
    reports.send_modify(|report| {
        report.status.last_error = error;
        report.status.last_error_unix_ms = Timestamp::now().as_millisecond();
    });
}
