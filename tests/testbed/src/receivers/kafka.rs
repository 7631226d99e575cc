//! librdkafka's mock cluster, which Debian's kcat runs and reads.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::Server;
use crate::Deadline;

/// Brokers on the loopback. They make a topic of 4 partitions at its first use, and keep 5 MB of each partition.
pub struct MockKafka {
    _server: Server,
    brokers: String,
}

/// A message, as librdkafka reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaMessage {
    /// The partition's number.
    pub partition: u32,
    /// Milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The key, without spaces.
    pub key: String,
    /// The value, without line feeds.
    pub value: String,
}

impl MockKafka {
    /// Starts `count` brokers, with their log in `folder`.
    ///
    /// # Errors
    /// They do not start to listen.
    pub fn start(count: usize, folder: &Path) -> Result<Self> {
        let mut kcat = Command::new("kcat");
        // The cluster lives in a producer, which runs until its input ends.
        kcat.args(["-P", "-b", "unused", "-t", "unused", "-X"]);
        kcat.arg(format!("test.mock.num.brokers={count}"));
        kcat.stdin(Stdio::piped());
        let server = Server::start(&mut kcat, folder.join("kcat.log"))?;
        let brokers = Deadline::seconds(60).wait_for("kcat's brokers", || {
            let log = server.log();
            let rest = log.split_once("replaced with ");
            let line = rest.and_then(|(_, rest)| rest.split_once('\n'));
            Ok(line.map(|(brokers, _)| brokers.to_owned()))
        });
        Ok(Self {
            brokers: brokers.with_context(|| server.log())?,
            _server: server,
        })
    }

    /// Each broker's "host:port".
    pub fn brokers(&self) -> Vec<String> {
        self.brokers.split(',').map(str::to_owned).collect()
    }

    /// All messages of a topic, each partition's in order. It checks their checksums.
    ///
    /// # Errors
    /// kcat fails.
    pub fn messages(&self, topic: &str) -> Result<Vec<KafkaMessage>> {
        let done = Command::new("kcat")
            .args(["-C", "-e", "-q", "-b", &self.brokers, "-t", topic])
            .args(["-o", "beginning", "-X", "check.crcs=true"])
            .args(["-f", "%p %T %k %s\n"])
            .output()
            .context("run kcat")?;
        let errors = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "kcat failed: {errors}");
        let message = |line: &str| {
            let mut fields = line.splitn(4, ' ');
            Some(KafkaMessage {
                partition: fields.next()?.parse().ok()?,
                time_ms: fields.next()?.parse().ok()?,
                key: fields.next()?.to_owned(),
                value: fields.next()?.to_owned(),
            })
        };
        String::from_utf8(done.stdout)?
            .lines()
            .map(|line| message(line).with_context(|| format!("kcat printed {line:?}")))
            .collect()
    }
}
