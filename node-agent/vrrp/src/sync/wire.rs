//! The bytes of records. They do not depend on the maps' layout, so versions can differ in that.
//!
//! | part | fields, big-endian |
//! |---|---|
//! | every record | kind (1), service (4), backend (4), idle milliseconds (4), client (16) |
//! | a flow | VIP (16), client's port (2), VIP's port (2), protocol (1), state (1), guessed (1) |
//! | a translated flow, after those | source (16), port (2), marks (2) |

use std::time::Duration;

use bytes::{Buf, BufMut};
use fairlead_dataplane_common::{Address, FlowKey};
use fairlead_plan::copies::{Flow, Record, Subject, Translation};

const AFFINITY: u8 = 1;
const FLOW: u8 = 2;
const TRANSLATED_FLOW: u8 = 3;

/// Appends `record` to `frame`.
pub fn encode(record: &Record, frame: &mut Vec<u8>) {
    let (kind, client) = match record.subject {
        Subject::Affinity { client } => (AFFINITY, client),
        Subject::Flow(flow) if flow.translation.is_none() => (FLOW, flow.key.source),
        Subject::Flow(flow) => (TRANSLATED_FLOW, flow.key.source),
    };
    frame.put_u8(kind);
    frame.put_u32(record.service);
    frame.put_u32(record.backend);
    frame.put_u32(record.idle.as_millis().try_into().unwrap_or(u32::MAX));
    frame.extend(client.to_bytes());
    let Subject::Flow(flow) = record.subject else {
        return;
    };
    frame.extend(flow.key.destination.to_bytes());
    frame.put_u16(u16::from_be(flow.key.source_port_be));
    frame.put_u16(u16::from_be(flow.key.destination_port_be));
    frame.extend([flow.key.protocol, flow.state, flow.is_guessed.into()]);
    if let Some(translation) = flow.translation {
        frame.extend(translation.source.to_bytes());
        frame.put_u16(u16::from_be(translation.port_be));
        frame.put_u16(translation.marks);
    }
}

/// The records of a frame, or `None` if it is malformed.
pub fn decode(mut frame: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !frame.is_empty() {
        records.push(record(&mut frame)?);
    }
    Some(records)
}

fn record(frame: &mut &[u8]) -> Option<Record> {
    let kind = frame.try_get_u8().ok()?;
    let (service, backend) = (frame.try_get_u32().ok()?, frame.try_get_u32().ok()?);
    let idle = Duration::from_millis(frame.try_get_u32().ok()?.into());
    let client = address(frame)?;
    let subject = match kind {
        AFFINITY => Subject::Affinity { client },
        FLOW | TRANSLATED_FLOW => Subject::Flow(flow(frame, client, kind == TRANSLATED_FLOW)?),
        _ => return None,
    };
    Some(Record {
        service,
        backend,
        idle,
        subject,
    })
}

fn flow(frame: &mut &[u8], client: Address, is_translated: bool) -> Option<Flow> {
    let mut flow = Flow {
        key: FlowKey {
            source: client,
            destination: address(frame)?,
            source_port_be: frame.try_get_u16().ok()?.to_be(),
            destination_port_be: frame.try_get_u16().ok()?.to_be(),
            protocol: frame.try_get_u8().ok()?,
            ..FlowKey::default()
        },
        state: frame.try_get_u8().ok()?,
        is_guessed: frame.try_get_u8().ok()? != 0,
        translation: None,
    };
    if is_translated {
        flow.translation = Some(Translation {
            source: address(frame)?,
            port_be: frame.try_get_u16().ok()?.to_be(),
            marks: frame.try_get_u16().ok()?,
        });
    }
    Some(flow)
}

fn address(frame: &mut &[u8]) -> Option<Address> {
    let (bytes, rest) = frame.split_first_chunk()?;
    *frame = rest;
    Some(Address::from_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    /// Version 1 of the format: a translated flow, and then its client's affinity.
    #[test]
    fn records_of_version_1_are_read_and_written() {
        let host = |last| Address::from(Ipv4Addr::new(198, 18, 0, last));
        let bytes = |last| [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 198, 18, 0, last];
        let numbers = [0, 0, 0, 7, 0, 0, 0, 9, 0, 0, 1, 244];
        let frame: Vec<u8> = [
            &[3][..],
            &numbers,
            &bytes(50),
            &bytes(200),
            &[0x80, 0, 0, 80, 6, 2, 1],
            &bytes(9),
            &[0x27, 0x10, 0, 4],
            &[1],
            &numbers,
            &bytes(50),
        ]
        .concat();
        let flow = Flow {
            key: FlowKey {
                source: host(50),
                destination: host(200),
                source_port_be: 32_768_u16.to_be(),
                destination_port_be: 80_u16.to_be(),
                protocol: 6,
                ..FlowKey::default()
            },
            state: 2,
            is_guessed: true,
            translation: Some(Translation {
                source: host(9),
                port_be: 10_000_u16.to_be(),
                marks: 4,
            }),
        };
        let subjects = [Subject::Flow(flow), Subject::Affinity { client: host(50) }];
        let records = subjects.map(|subject| Record {
            service: 7,
            backend: 9,
            idle: Duration::from_millis(500),
            subject,
        });
        assert_eq!(decode(&frame).unwrap(), records);
        let mut encoded = Vec::new();
        for record in &records {
            encode(record, &mut encoded);
        }
        assert_eq!(encoded, frame);
        let whole = (0..frame.len()).filter(|length| decode(&frame[..*length]).is_some());
        assert_eq!(whole.collect::<Vec<_>>(), [0, 72]);
    }
}
