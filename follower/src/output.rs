//! The receivers of records.
//!
//! Each pipeline has a thread and a runtime of its own, on which it opens and uses its output. An output therefore
//! need not be `Send`. The pipeline waits, retries and counts; an output makes one attempt at a time.

mod batch;
mod elasticsearch;
mod endpoint;
#[cfg(test)]
mod fixtures;
pub(crate) mod kafka;
mod lines;
mod loki;
mod otlp;
mod poster;
mod secrets;
mod sifter;
mod syslog;

use std::time::{Duration, Instant};

use fairlead_proto_follower::Network;
use fairlead_proto_follower::log_output::{self, output::Receiver};
use futures::future::LocalBoxFuture;

use self::{
    elasticsearch::Bulk, kafka::Kafka, lines::Lines, loki::Loki, otlp::Otlp, poster::Poster,
    sifter::Sifter, syslog::Syslog,
};
use crate::record::{Origin, Record};

/// The longest pause that a receiver can ask for.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// A receiver, and the batch that it gets next.
pub(crate) trait Output {
    /// Encodes a record at the end of the batch. This is the hot path: it should not allocate.
    fn push(&mut self, record: &Record<'_>);

    /// Whether the batch should be sent before the next record is pushed. About 1 MiB is a good size.
    fn is_full(&self) -> bool;

    /// Sends the batch and the [`Waiting`] records that are due, and ends within a time limit of its own. After `Ok` the
    /// batch is empty. After `Err` it holds the records that still need a response, and `send` is called again before any
    /// `push`. If the future is dropped, so is the output.
    fn send(&mut self) -> LocalBoxFuture<'_, Result<Receipt, Failure>>;

    /// Drops the [`Waiting`] records of the chosen sources. The next receipt counts them as refused.
    fn give_up(&mut self, is_chosen: &dyn Fn(&Origin) -> bool);
}

/// The receiver has dealt with every record so far, except for those that wait.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Receipt {
    /// The records that it has refused for good, in all attempts at this batch.
    pub(crate) refused: u64,
    /// The reason for one of them. If there is none: the reason why a record was shortened, if any was.
    pub(crate) reason: String,
    pub(crate) waiting: Option<Waiting>,
}

/// The records that an output has set aside. It must get no further record of their sources.
#[derive(Debug, PartialEq)]
pub(crate) struct Waiting {
    pub(crate) sources: Vec<Origin>,
    /// With those of these sources that a later receipt will count as refused.
    pub(crate) records: u64,
    pub(crate) oldest_ns: i64,
    /// As that of a [`Failure`].
    pub(crate) reason: String,
    /// The attempts at them that have failed since the last receipt.
    pub(crate) failures: u64,
    /// When `send` is due, even without a new record.
    pub(crate) retry_at: Instant,
}

/// An attempt has failed, and a later one may succeed.
#[derive(Debug, PartialEq)]
pub(crate) struct Failure {
    /// For the pipeline's status. It must hold no credentials.
    pub(crate) reason: String,
    /// The pause that the receiver has asked for.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) sign: Sign,
}

/// Whether a record may have caused a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// The receiver has not seen the records.
    Away,
    /// It has asked for a pause, or cannot reach the destination of some records.
    Busy,
    /// It has answered with 429. A rate limit may admit a short notice, and no record.
    Limit,
    /// It has answered with an error, or has broken the connection.
    Refusal,
    /// It has not answered. A firewall may drop a record's packets, but a bad path drops all large ones.
    Silence,
}

impl Receipt {
    fn add(&mut self, other: Self) {
        if other.refused > 0 || self.reason.is_empty() {
            self.reason = other.reason;
        }
        self.refused += other.refused;
    }
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self {
            reason,
            retry_after: None,
            sign: Sign::Away,
        }
    }
}

impl Failure {
    fn new(sign: Sign, reason: String) -> Self {
        Self {
            sign,
            ..reason.into()
        }
    }
}

/// Makes the output that `settings` describe. It connects at its first `send`, and enters `network` by itself.
///
/// # Errors
/// A setting is unusable. The text holds no credentials.
pub(crate) fn open(
    settings: &log_output::Output,
    network: &Network,
) -> Result<Box<dyn Output>, String> {
    let unknown = "this node does not know the output's type; upgrade the node";
    Ok(match settings.receiver.as_ref().ok_or(unknown)? {
        Receiver::Loki(loki) => Poster::open(Loki::new(loki)?, &loki.url, settings, network)?,
        Receiver::Elasticsearch(search) => {
            Poster::open(Bulk::new(&search.index)?, &search.url, settings, network)?
        }
        Receiver::Otlp(otlp) => Poster::open(Otlp, &otlp.url, settings, network)?,
        Receiver::Http(http) => Poster::open(Lines, &http.url, settings, network)?,
        Receiver::Kafka(kafka) => Sifter::open(Kafka::new(kafka, settings, network)?),
        Receiver::Syslog(syslog) => Sifter::open(Syslog::new(syslog, settings, network)?),
    })
}
