//! The bodies of Metadata and Produce: <https://kafka.apache.org/protocol#protocol_messages>.

use std::{collections::BTreeMap, fmt};

use bytes::BufMut;

use super::wire::{Reader, put_sized, put_string, put_varint, varint_size};
use crate::{
    dial::Address,
    output::batch::{Batch, Item},
};

/// A request's key and version. Kafka 1.0 to 4 speak all of these, so the producer asks for no list of versions.
/// Kafka 4 has dropped Produce below 3 (KIP-896), and kept all versions of Metadata (KAFKA-18648).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Api(pub(super) i16, pub(super) i16);

pub(super) const PRODUCE: Api = Api(0, 3);
pub(super) const METADATA: Api = Api(3, 1);
pub(super) const SASL_HANDSHAKE: Api = Api(17, 1);
pub(super) const SASL_AUTHENTICATE: Api = Api(36, 0);

/// All replicas that are in sync must have a record before the response.
const ACKS_ALL: i16 = -1;
/// The time that a leader waits for its replicas.
const REPLICATION_MS_MAX: i32 = 20_000;
const RECORD_FORMAT: i8 = 2;
const MILLISECOND_NS: i64 = 1_000_000;

/// An error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Code(pub(super) i16);

/// The brokers, and one topic.
pub(super) struct Metadata {
    /// By id.
    pub(super) brokers: BTreeMap<i32, Address>,
    pub(super) code: Code,
    /// For each partition, the id of its leader, or -1.
    pub(super) leaders: Vec<i32>,
}

/// The records of one request for one partition.
#[derive(Default)]
pub(super) struct Share {
    pub(super) partition: i32,
    /// Indexes of the batch's items. There is at least one.
    pub(super) items: Vec<usize>,
    /// The sum of their sizes.
    pub(super) size: usize,
}

impl Code {
    pub(super) const NONE: Self = Self(0);
    pub(super) const LEADER_NOT_AVAILABLE: Self = Self(5);
    pub(super) const INVALID_TIMESTAMP: Self = Self(32);

    pub(super) fn is_too_large(self) -> bool {
        matches!(self.0, 10 | 18)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            2 => "CORRUPT_MESSAGE",
            3 => "UNKNOWN_TOPIC_OR_PARTITION",
            5 => "LEADER_NOT_AVAILABLE",
            6 => "NOT_LEADER_OR_FOLLOWER",
            7 => "REQUEST_TIMED_OUT",
            10 => "MESSAGE_TOO_LARGE",
            17 => "INVALID_TOPIC_EXCEPTION",
            18 => "RECORD_LIST_TOO_LARGE",
            19 => "NOT_ENOUGH_REPLICAS",
            20 => "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
            29 => "TOPIC_AUTHORIZATION_FAILED",
            32 => "INVALID_TIMESTAMP",
            33 => "UNSUPPORTED_SASL_MECHANISM",
            34 => "ILLEGAL_SASL_STATE",
            56 => "KAFKA_STORAGE_ERROR",
            58 => "SASL_AUTHENTICATION_FAILED",
            87 => "INVALID_RECORD",
            other => return write!(f, "error {other}"),
        })
    }
}

pub(super) fn write_metadata(out: &mut Vec<u8>, topic: &str) {
    out.put_i32(1);
    put_string(out, topic);
}

pub(super) fn read_metadata(reader: &mut Reader<'_>) -> Option<Metadata> {
    let brokers = reader.array(|broker| {
        let (id, host, port) = (broker.i32()?, broker.string()?, broker.i32()?);
        let _rack = broker.string()?;
        let address = Address::new(str::from_utf8(host).ok()?, port.try_into().ok()?)?;
        Some((id, address))
    })?;
    let _controller = reader.i32()?;
    let mut topics = reader.array(|topic| {
        let code = Code(topic.i16()?);
        let (_name, _is_internal) = (topic.string()?, topic.take(1)?);
        let partitions = topic.array(|partition| {
            let (_code, number, leader) = (partition.i16()?, partition.i32()?, partition.i32()?);
            let _replicas = partition.array(Reader::i32)?;
            let _in_sync = partition.array(Reader::i32)?;
            Some((number, leader))
        })?;
        Some((code, partitions))
    })?;
    let (code, partitions) = topics.pop()?;
    let mut leaders = vec![-1; partitions.len()];
    for (number, leader) in partitions {
        *leaders.get_mut(usize::try_from(number).ok()?)? = leader;
    }
    Some(Metadata {
        brokers: brokers.into_iter().collect(),
        code,
        leaders,
    })
}

pub(super) fn write_produce(out: &mut Vec<u8>, topic: &str, batch: &Batch, shares: &[Share]) {
    let size: usize = shares.iter().map(|share| share.size).sum();
    out.reserve(size + size / 8);
    // No transaction.
    out.put_i16(-1);
    out.put_i16(ACKS_ALL);
    out.put_i32(REPLICATION_MS_MAX);
    out.put_i32(1);
    put_string(out, topic);
    out.put_i32(shares.len() as i32);
    for share in shares {
        out.put_i32(share.partition);
        put_sized(out, |out| {
            // The first offset, which the broker assigns.
            out.put_i64(0);
            put_sized(out, |out| write_records(out, batch, share));
        });
    }
}

/// The code of each share, in the order of `shares`.
pub(super) fn read_produce(reader: &mut Reader<'_>, shares: &[Share]) -> Option<Vec<Code>> {
    let mut topics = reader.array(|topic| {
        let _name = topic.string()?;
        topic.array(|partition| {
            let outcome = (partition.i32()?, Code(partition.i16()?));
            let _offset_and_time = partition.take(16)?;
            Some(outcome)
        })
    })?;
    let codes = BTreeMap::from_iter(topics.pop()?);
    let code = |share: &Share| codes.get(&share.partition).copied();
    shares.iter().map(code).collect()
}

/// The leader of each partition, by the body of a reply to Metadata.
pub fn partition_leaders(reply: &[u8]) -> Option<Vec<i32>> {
    Some(read_metadata(&mut Reader(reply))?.leaders)
}

/// The error code of partition 0, by the body of a reply to Produce.
pub fn first_partitions_code(reply: &[u8]) -> Option<i16> {
    Some(
        read_produce(&mut Reader(reply), &[Share::default()])?
            .pop()?
            .0,
    )
}

/// A record batch after its length: <https://kafka.apache.org/documentation/#recordbatch>.
fn write_records(out: &mut Vec<u8>, batch: &Batch, share: &Share) {
    let items = || share.items.iter().map(|&index| &batch.items[index]);
    let time_ms = |item: &Item| item.time_ns.max(0) / MILLISECOND_NS;
    let first_ms = time_ms(&batch.items[share.items[0]]);
    let count = share.items.len() as i32;
    // The leader's epoch is unknown.
    out.put_i32(-1);
    out.put_i8(RECORD_FORMAT);
    // Space for the checksum.
    out.put_u32(0);
    let checked = out.len();
    // No compression, and the times are the producer's.
    out.put_i16(0);
    out.put_i32(count - 1);
    out.put_i64(first_ms);
    out.put_i64(items().map(time_ms).fold(first_ms, i64::max));
    // No producer's id, epoch or sequence number.
    out.put_i64(-1);
    out.put_i16(-1);
    out.put_i32(-1);
    out.put_i32(count);
    for (offset, item) in (0..).zip(items()) {
        let (key, value) = (batch.head(item), batch.own(item));
        let (key_size, value_size) = (key.len() as i64, value.len() as i64);
        let later_ms = time_ms(item) - first_ms;
        let numbers = [later_ms, offset, key_size, value_size].map(varint_size);
        // The attributes and the count of headers take one byte each.
        let size = 2 + numbers.iter().sum::<usize>() + item.size();
        put_varint(out, size as i64);
        out.push(0);
        put_varint(out, later_ms);
        put_varint(out, offset);
        put_varint(out, key_size);
        out.extend_from_slice(key);
        put_varint(out, value_size);
        out.extend_from_slice(value);
        out.push(0);
    }
    let checksum = crc32c::crc32c(&out[checked..]);
    out[checked - 4..checked].copy_from_slice(&checksum.to_be_bytes());
}
