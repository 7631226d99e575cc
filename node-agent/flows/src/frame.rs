//! The format of one minute on disk. A file is a sequence of frames.
//!
//! | bytes, little-endian | content |
//! |---|---|
//! | 4 | the length of the rest after the checksum |
//! | 4 | the CRC-32 of that rest |
//! | 8, 8 | the minute's start and end, in seconds since 1970 |
//! | all others | a [`Body`] in postcard's encoding, deflated (RFC 1951) |
//!
//! If rows are audited, the list of their indexes follows the body. A reader that does not know the list ignores it, and
//! takes those rows for allowed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;
use std::io::{Read, Write};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_views::NameOrNumber;
use fairlead_views::history::{Counts, Direction, Flow, Peer, Record, Verdict};
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The files' extension, which names the version of the format. Change it with any struct below.
pub(crate) const VERSION: &str = "v1";

/// The traffic of one minute, or of a part of one if the agent started or stopped in it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Minute {
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
    pub(crate) records: Vec<Record>,
    pub(crate) lost_packets: u64,
}

/// A frame whose checksum holds.
pub(crate) struct Frame<'a> {
    pub(crate) start: Timestamp,
    pub(crate) end: Timestamp,
    deflated: &'a [u8],
}

#[derive(Serialize, Deserialize)]
struct Body {
    lost_packets: u64,
    peers: Vec<StoredPeer>,
    policies: Vec<Vec<String>>,
    rows: Vec<Row>,
}

#[derive(Serialize, Deserialize)]
struct StoredPeer {
    namespace: Option<String>,
    name: String,
    address: Option<IpAddr>,
    labels: BTreeMap<String, String>,
    namespace_labels: BTreeMap<String, String>,
}

/// A record. `from`, `to` and `policies` index the lists of the [`Body`].
#[derive(Serialize, Deserialize)]
struct Row {
    is_ingress: bool,
    is_denied: bool,
    from: usize,
    to: usize,
    protocol: Option<String>,
    port: Option<u16>,
    policies: usize,
    counts: [u64; 4],
}

/// Distinct values, numbered in the order of their arrival.
struct Numbered<'a, T> {
    values: Vec<&'a T>,
    numbers: HashMap<&'a T, usize>,
}

impl<'a, T: Eq + Hash> Numbered<'a, T> {
    fn new() -> Self {
        Self {
            values: Vec::new(),
            numbers: HashMap::new(),
        }
    }

    fn number(&mut self, value: &'a T) -> usize {
        *self.numbers.entry(value).or_insert_with(|| {
            self.values.push(value);
            self.values.len() - 1
        })
    }
}

impl Minute {
    pub(crate) fn encode(&self) -> Vec<u8> {
        const IN_MEMORY: &str = "plain data always encodes into memory";
        let (mut peers, mut policies) = (Numbered::<Peer>::new(), Numbered::<Vec<String>>::new());
        let mut rows = Vec::new();
        for Record { flow, counts, .. } in &self.records {
            rows.push(Row {
                is_ingress: flow.direction == Direction::Ingress,
                is_denied: flow.verdict == Verdict::Denied,
                from: peers.number(&flow.from),
                to: peers.number(&flow.to),
                protocol: flow.protocol.as_ref().map(ToString::to_string),
                port: flow.port,
                policies: policies.number(&flow.policies),
                counts: [
                    counts.packets,
                    counts.bytes,
                    counts.reply_packets,
                    counts.reply_bytes,
                ],
            });
        }
        let peers = peers.values.into_iter().cloned().map(|peer| StoredPeer {
            namespace: peer.namespace,
            name: peer.name,
            address: peer.address,
            labels: peer.labels,
            namespace_labels: peer.namespace_labels,
        });
        let body = Body {
            lost_packets: self.lost_packets,
            peers: peers.collect(),
            policies: policies.values.into_iter().cloned().collect(),
            rows,
        };
        let times = [self.start, self.end].map(|time| time.as_second().to_le_bytes());
        let mut rest = DeflateEncoder::new(times.concat(), Compression::default());
        let mut body = postcard::to_vec(&body).expect(IN_MEMORY);
        let is_audited = |index: &usize| self.records[*index].flow.verdict == Verdict::Audited;
        let audited = BTreeSet::from_iter((0..self.records.len()).filter(is_audited));
        if !audited.is_empty() {
            body.extend(postcard::to_vec(&audited).expect(IN_MEMORY));
        }
        rest.write_all(&body).expect(IN_MEMORY);
        let rest = rest.finish().expect(IN_MEMORY);
        let header = [rest.len() as u32, crc32fast::hash(&rest)].map(u32::to_le_bytes);
        [header.concat(), rest].concat()
    }
}

impl<'a> Frame<'a> {
    /// Takes the first frame off `bytes`. If that is torn or damaged, they stay as they are.
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let all: &'a [u8] = bytes;
        let (length, rest) = all.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (rest, later) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        if crc32fast::hash(rest) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let (start, rest) = rest.split_first_chunk()?;
        let (end, deflated) = rest.split_first_chunk()?;
        let time = |seconds: &[u8; 8]| Timestamp::from_second(i64::from_le_bytes(*seconds)).ok();
        let frame = Self {
            start: time(start)?,
            end: time(end)?,
            deflated,
        };
        *bytes = later;
        Some(frame)
    }

    pub(crate) fn decode(&self) -> Option<Minute> {
        let mut body = Vec::new();
        DeflateDecoder::new(self.deflated)
            .read_to_end(&mut body)
            .ok()?;
        let (body, rest): (Body, _) = postcard::take_from_bytes(&body).ok()?;
        let audited: BTreeSet<usize> = match rest {
            [] => BTreeSet::new(),
            rest => postcard::from_bytes(rest).ok()?,
        };
        let peers = Vec::from_iter(body.peers.into_iter().map(|peer| {
            Arc::new(Peer {
                namespace: peer.namespace,
                name: peer.name,
                address: peer.address,
                labels: peer.labels,
                namespace_labels: peer.namespace_labels,
            })
        }));
        let records = body.rows.into_iter().enumerate().map(|(index, row)| {
            let [packets, bytes, reply_packets, reply_bytes] = row.counts;
            let flow = Flow {
                direction: if row.is_ingress {
                    Direction::Ingress
                } else {
                    Direction::Egress
                },
                from: Arc::clone(peers.get(row.from)?),
                to: Arc::clone(peers.get(row.to)?),
                protocol: row.protocol.map(|text| match text.parse() {
                    Ok(number) => NameOrNumber::Number(number),
                    Err(_) => NameOrNumber::Name(text),
                }),
                port: row.port,
                verdict: if row.is_denied {
                    Verdict::Denied
                } else if audited.contains(&index) {
                    Verdict::Audited
                } else {
                    Verdict::Allowed
                },
                policies: body.policies.get(row.policies)?.clone(),
            };
            Some(Record {
                since: self.start,
                time: self.end,
                flow,
                counts: Counts {
                    packets,
                    bytes,
                    reply_packets,
                    reply_bytes,
                },
            })
        });
        Some(Minute {
            start: self.start,
            end: self.end,
            records: records.collect::<Option<_>>()?,
            lost_packets: body.lost_packets,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::{at, flow, record};

    const STORED: &[u8] = include_bytes!("frame/minute.v1");

    fn decode(mut bytes: &[u8]) -> Option<Minute> {
        Frame::take(&mut bytes)?.decode()
    }

    #[test]
    fn frame_of_version_1_stays_readable() {
        let mut minute = Minute {
            start: at(0),
            end: at(60),
            records: vec![record(flow("192.0.2.7", "db", 5432))],
            lost_packets: 3,
        };
        assert_eq!(decode(STORED).as_ref(), Some(&minute));
        minute.records.push(record(Flow {
            direction: Direction::Egress,
            protocol: Some(NameOrNumber::Number(47)),
            port: None,
            verdict: Verdict::Denied,
            ..flow("db", "2001:db8::1", 0)
        }));
        assert_eq!(decode(&minute.encode()), Some(minute));
    }

    #[test]
    fn audited_row_is_kept_and_older_readers_skip_its_mark() {
        let audited = Flow {
            verdict: Verdict::Audited,
            ..flow("web", "db", 5432)
        };
        let minute = Minute {
            start: at(0),
            end: at(60),
            records: vec![record(flow("192.0.2.7", "db", 5432)), record(audited)],
            lost_packets: 0,
        };
        let bytes = minute.encode();
        assert_eq!(decode(&bytes), Some(minute));
        let mut body = Vec::new();
        let mut inflated = DeflateDecoder::new(Frame::take(&mut &bytes[..]).unwrap().deflated);
        inflated.read_to_end(&mut body).unwrap();
        let body: Body = postcard::from_bytes(&body).unwrap();
        assert!(!body.rows[1].is_denied);
    }

    #[test]
    fn torn_or_damaged_frame_is_refused() {
        for index in 0..STORED.len() {
            assert_eq!(decode(&STORED[..index]), None, "cut at {index}");
            let mut damaged = STORED.to_vec();
            damaged[index] ^= 1;
            assert_eq!(decode(&damaged), None, "changed at {index}");
        }
        assert_eq!(decode(&[0; 64]), None);
    }
}
