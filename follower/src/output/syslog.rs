//! Syslog over TCP or TLS: RFC 5424's messages, framed by their lengths (RFC 6587 §3.4.1, RFC 5425 §4.3).
//!
//! A server acknowledges nothing. A batch counts as sent when the server's kernel has acknowledged all its bytes. If the
//! connection then fails instead of being closed, the server may not have read them, so the last batches are sent again.

mod message;

use std::{collections::VecDeque, io, mem, time::Duration};

use fairlead_proto_follower::Network;
use fairlead_proto_follower::log_output;
use futures::future::LocalBoxFuture;
use tokio::{io::AsyncWriteExt, time::Instant};

use self::message::Encoder;
use super::{Answer, Failure, Output};
use crate::{
    dial::{Address, Dialer, End, Stream, Tls, acknowledged, has_ended, within},
    record::Record,
};

const BATCH_BYTES: usize = 512 << 10;
const WRITE_MAX: Duration = Duration::from_secs(60);
/// A new connection must last this long before its first records, and after them. A server refuses a certificate after
/// TLS 1.3's handshake, a proxy without a server closes after it has accepted, and a server of TLS or of another protocol
/// answers or closes after it has read.
const PROBATION: Duration = Duration::from_millis(250);
/// The batches that are sent again: the newest, and those up to this long before it, within a size.
const RECENT_AGE_MAX: Duration = Duration::from_secs(10);
const RECENT_BYTES_MAX: usize = 2 << 20;

pub(super) struct Syslog {
    dialer: Dialer,
    address: Address,
    encoder: Encoder,
    batch: Vec<u8>,
    /// Batches that the server's kernel has acknowledged, and when. The oldest is first.
    recent: VecDeque<(Instant, Vec<u8>)>,
    stream: Option<Box<dyn Stream>>,
}

impl Syslog {
    pub(super) fn new(
        own: &log_output::Syslog,
        settings: &log_output::Output,
        network: &Network,
    ) -> Result<Self, String> {
        if settings.credentials.is_some() || !settings.headers.is_empty() {
            return Err("syslog takes no credentials but a certificate, and no headers".into());
        }
        let tls = settings.tls.as_ref().map(Tls::new).transpose()?;
        Ok(Self {
            dialer: Dialer::new(network, tls)?,
            address: Address::parse(&own.address).ok_or("write syslog's address as host:port")?,
            encoder: Encoder::new(own)?,
            batch: Vec::new(),
            recent: VecDeque::new(),
            stream: None,
        })
    }

    async fn attempt(&mut self) -> Result<Answer, Failure> {
        let kept = self.kept_stream().await;
        let is_new = kept.is_none();
        let mut stream = match kept {
            Some(stream) => stream,
            None => self.dialer.connect(&self.address).await?,
        };
        let written = within(WRITE_MAX, self.write(&mut *stream, is_new)).await;
        written.map_err(|error| format!("sending to {} failed: {error}", self.address))?;
        self.stream = Some(stream);
        self.remember_batch();
        Ok(Answer::default())
    }

    async fn kept_stream(&mut self) -> Option<Box<dyn Stream>> {
        let mut stream = self.stream.take()?;
        match has_ended(&mut *stream, Duration::ZERO).await {
            None => return Some(stream),
            Some(End::Closed) => self.recent.clear(),
            Some(End::Failed(_)) => {}
        }
        None
    }

    async fn write(&self, stream: &mut dyn Stream, is_new: bool) -> io::Result<()> {
        if is_new {
            outlast_probation(stream).await?;
            for (_, batch) in &self.recent {
                stream.write_all(batch).await?;
            }
        }
        stream.write_all(&self.batch).await?;
        stream.flush().await?;
        acknowledged(stream.tcp()).await?;
        if is_new {
            outlast_probation(stream).await?;
        }
        Ok(())
    }

    fn remember_batch(&mut self) {
        let now = Instant::now();
        self.recent.push_back((now, mem::take(&mut self.batch)));
        let mut size: usize = self.recent.iter().map(|(_, batch)| batch.len()).sum();
        while self.recent.len() > 1
            && (size > RECENT_BYTES_MAX || now - self.recent[0].0 > RECENT_AGE_MAX)
            && let Some((_, oldest)) = self.recent.pop_front()
        {
            size -= oldest.len();
            // Under load, its memory serves the next batch.
            if oldest.len() >= BATCH_BYTES && size >= RECENT_BYTES_MAX / 2 {
                self.batch = oldest;
                self.batch.clear();
            }
        }
    }
}

impl Output for Syslog {
    fn push(&mut self, record: &Record<'_>) {
        self.encoder.write(&mut self.batch, record);
    }

    fn is_full(&self) -> bool {
        self.batch.len() >= BATCH_BYTES
    }

    fn send(&mut self) -> LocalBoxFuture<'_, Result<Answer, Failure>> {
        Box::pin(self.attempt())
    }
}

async fn outlast_probation(stream: &mut dyn Stream) -> io::Result<()> {
    match has_ended(stream, PROBATION).await {
        None => Ok(()),
        Some(End::Closed) => Err(io::Error::other(
            "the server closed at once; check the port, and whether it expects TLS",
        )),
        Some(End::Failed(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests;
