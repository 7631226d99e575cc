//! A producer for Kafka, with `acks=all` and one request at a time, so a pod's records keep their order.
//!
//! It is our own, because rskafka opens its connections and resolves its names by itself, outside the pipeline's network.

mod broker;
pub(crate) mod messages;
pub(crate) mod sasl;
mod wire;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem,
    time::Duration,
};

use fairlead_proto_follower::Network;
use fairlead_proto_follower::log_output;
use jiff::Timestamp;
use tokio::time::Instant;

use self::{
    broker::Broker,
    messages::{Code, Metadata, Share},
    sasl::Login,
};
use super::{
    Failure, Sign,
    batch::{ATTEMPT_MAX, Batch, Item},
    sifter::Carrier,
};
use crate::{
    dial::{Address, Dialer, Tls},
    record::{LabelKeys, Origin, Record},
};

/// New partitions are noticed after this long, as by Kafka's own client.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);
const TOPIC_SIZE_MAX: usize = 249;

pub(super) struct Kafka {
    dialer: Dialer,
    login: Option<Login>,
    /// The first is asked first.
    bootstrap: Vec<Address>,
    topic: String,
    /// With the time of its arrival. A failure discards it.
    metadata: Option<(Instant, Metadata)>,
    /// Open connections, by the brokers' ids.
    brokers: BTreeMap<i32, Broker>,
}

impl Kafka {
    pub(super) fn new(
        own: &log_output::Kafka,
        settings: &log_output::Output,
        network: &Network,
    ) -> Result<Self, String> {
        if !settings.headers.is_empty() {
            return Err("Kafka takes no headers".into());
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=TOPIC_SIZE_MAX).contains(&own.topic.len()) || !own.topic.bytes().all(is_allowed) {
            return Err("name the topic with 1 to 249 letters, digits, '.', '_' and '-'".into());
        }
        let bootstrap = own.brokers.iter().map(|text| Address::parse(text));
        let bootstrap = bootstrap.collect::<Option<Vec<_>>>();
        let bootstrap = bootstrap.filter(|all| !all.is_empty());
        let tls = settings.tls.as_ref().map(Tls::new).transpose()?;
        Ok(Self {
            dialer: Dialer::new(network, tls)?,
            login: Login::new(own, settings)?,
            bootstrap: bootstrap.ok_or("give at least one broker, each as host:port")?,
            topic: own.topic.clone(),
            metadata: None,
            brokers: BTreeMap::new(),
        })
    }

    async fn fetch_metadata(&mut self) -> Result<Metadata, String> {
        // An id may now stand for another address.
        self.brokers.clear();
        let mut failure = String::new();
        for _ in 0..self.bootstrap.len() {
            let asked = async {
                let (address, login) = (&self.bootstrap[0], self.login.as_ref());
                let mut broker = Broker::connect(&self.dialer, address, login).await?;
                broker.metadata(&self.topic).await
            };
            match asked.await {
                Ok(metadata) if metadata.code != Code::NONE => failure = self.quote(metadata.code),
                Ok(metadata) if metadata.leaders.is_empty() => {
                    failure = self.quote(Code::LEADER_NOT_AVAILABLE);
                }
                Ok(metadata) => return Ok(metadata),
                Err(error) => failure = error,
            }
            self.bootstrap.rotate_left(1);
        }
        Err(failure)
    }

    /// Sends one request to each leader that has records to get, even if another fails. Returns the code of a refusal.
    async fn round(
        &mut self,
        batch: &mut Batch,
        metadata: &Metadata,
        now_ns: i64,
    ) -> Result<Option<Code>, Failure> {
        let mut done = vec![false; batch.items.len()];
        let (mut refusal, mut failure) = (None, None);
        for (leader, shares) in plan(batch, &metadata.leaders) {
            let codes = match self.produce(batch, metadata, leader, &shares).await {
                Ok(codes) => codes,
                Err(error) => {
                    self.brokers.remove(&leader);
                    failure = Some(error);
                    continue;
                }
            };
            for (share, code) in shares.iter().zip(codes) {
                let count = share.items.len();
                if code == Code::NONE {
                    share.items.iter().for_each(|&index| done[index] = true);
                    continue;
                } else if code == Code::INVALID_TIMESTAMP {
                    if !set_times(batch, share, now_ns) {
                        failure =
                            Some(format!("{}; check the node's clock", self.quote(code)).into());
                    }
                    continue;
                } else if !code.is_too_large() {
                    failure = Some(Failure::new(Sign::Refusal, self.quote(code)));
                    continue;
                } else if count == 1 {
                    done[share.items[0]] = true;
                    let reason = self.quote(code);
                    batch.refuse(1, reason);
                } else {
                    batch.portion.was_too_large(share.size);
                }
                refusal = Some(code);
            }
        }
        batch.remove(&done);
        failure.map_or(Ok(refusal), Err)
    }

    /// Returns the code of each share.
    async fn produce(
        &mut self,
        batch: &Batch,
        metadata: &Metadata,
        leader: i32,
        shares: &[Share],
    ) -> Result<Vec<Code>, Failure> {
        let Some(address) = metadata.brokers.get(&leader) else {
            return Err(self.quote(Code::LEADER_NOT_AVAILABLE).into());
        };
        if let Some(kept) = self.brokers.get_mut(&leader)
            && kept.has_ended().await
        {
            self.brokers.remove(&leader);
        }
        let broker = match self.brokers.entry(leader) {
            Entry::Occupied(kept) => kept.into_mut(),
            Entry::Vacant(vacant) => {
                vacant.insert(Broker::connect(&self.dialer, address, self.login.as_ref()).await?)
            }
        };
        let produced = broker.produce(&self.topic, batch, shares).await;
        produced.map_err(|reason| Failure::new(Sign::Silence, reason))
    }

    fn quote(&self, code: Code) -> String {
        format!("Kafka answered {code} for the topic {}", self.topic)
    }
}

impl Carrier for Kafka {
    /// With one more record, this stays below the 1 MB that a broker accepts for a partition.
    const BATCH_BYTES: usize = 640 << 10;

    fn push(&self, batch: &mut Batch, record: &Record<'_>) {
        batch.push(record, record.origin.encoded(key), |out| {
            record.write_json(out, LabelKeys::Unchanged);
        });
    }

    async fn carry(&mut self, batch: &mut Batch) -> Result<(), Failure> {
        let began = Instant::now();
        let (fetched, metadata) = match self.metadata.take() {
            Some(kept) if kept.0.elapsed() < METADATA_AGE_MAX => kept,
            _ => (began, self.fetch_metadata().await?),
        };
        let now_ns = Timestamp::now().as_nanosecond() as i64;
        while !batch.items.is_empty() {
            let refusal = self.round(batch, &metadata, now_ns).await?;
            if let Some(code) = refusal
                && began.elapsed() > ATTEMPT_MAX
                && !batch.items.is_empty()
            {
                return Err(self.quote(code).into());
            }
        }
        self.metadata = Some((fetched, metadata));
        Ok(())
    }
}

/// A topic may limit the age of messages. Their values keep the records' own times. Returns whether any has changed.
fn set_times(batch: &mut Batch, share: &Share, now_ns: i64) -> bool {
    let mut has_changed = false;
    for &index in &share.items {
        has_changed |= mem::replace(&mut batch.items[index].time_ns, now_ns) != now_ns;
    }
    has_changed
}

fn key(origin: &Origin) -> Vec<u8> {
    match origin.pod.as_str() {
        "" => format!("{}/{}", origin.node, origin.file).into(),
        pod => format!("{}/{pod}", origin.namespace).into(),
    }
}

/// The next request to each leader. A partition's share is the start of its records, within the batch's portion.
fn plan(batch: &Batch, leaders: &[i32]) -> BTreeMap<i32, Vec<Share>> {
    // With whether the share is complete.
    let mut shares = BTreeMap::<usize, (Share, bool)>::new();
    let mut index = 0;
    for run in batch.items.chunk_by(Item::shares_head_with) {
        // librdkafka's default partitioner.
        let partition = crc32fast::hash(batch.head(&run[0])) as usize % leaders.len();
        let (share, is_complete) = shares.entry(partition).or_default();
        share.partition = partition as i32;
        for item in run {
            let size = share.size + item.size();
            *is_complete |= !batch.portion.admits(share.items.len() + 1, size);
            if !*is_complete {
                share.items.push(index);
                share.size = size;
            }
            index += 1;
        }
    }
    let mut requests = BTreeMap::<i32, Vec<Share>>::new();
    for (partition, (share, _)) in shares {
        requests.entry(leaders[partition]).or_default().push(share);
    }
    requests
}

#[cfg(test)]
mod tests;
