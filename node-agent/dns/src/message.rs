//! Messages as they are on the wire (RFC 1035 §4), with EDNS (RFC 6891).

use hickory_proto::{
    op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::{DNSClass, RecordType},
    serialize::binary::{BinEncodable, BinEncoder},
};

use crate::{
    Zones,
    resolution::{Reply, Resolution},
};

/// What fits a datagram on every path, as all agree since 2020 (<https://www.dnsflagday.net/2020/>).
pub(crate) const PAYLOAD_MAX: u16 = 1232;
/// What clients take that say nothing (RFC 1035 §4.2.1).
const PAYLOAD_MIN: u16 = 512;
const HEADER_SIZE: usize = 12;
/// Questions and records of a query at most; a client sends three or fewer. Each name can lead through thousands of
/// pointers, so a message full of names would hold a thread for a large part of a second.
const ENTRIES_MAX: usize = 16;
/// Bytes of a name at most (RFC 1035 §2.3.4).
const NAME_MAX: u16 = 255;
/// The bit of the third byte that tells responses from queries.
const RESPONSE: u8 = 0x80;
/// The one that says that there is more.
const TRUNCATED: u8 = 0x02;

/// How a query came, and its response goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// A question that can be answered.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) query: Query,
    metadata: Metadata,
    /// The datagram that the client takes, if it speaks EDNS.
    payload_max: Option<u16>,
    /// It wants signatures (RFC 3225).
    pub(crate) wants_signatures: bool,
}

/// Why there is no question in a message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// It gets no response: it is too short for one, or is a response itself.
    Ignored,
    /// The client is told with this message.
    Refused(Vec<u8>, ResponseCode),
}

impl Request {
    /// A question that nobody sent.
    pub(crate) fn new(query: Query) -> Self {
        let mut metadata = Metadata::new(0, MessageType::Query, OpCode::Query);
        metadata.recursion_desired = true;
        Self {
            query,
            metadata,
            payload_max: None,
            wants_signatures: false,
        }
    }

    /// Reads a message that came.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, Unanswered> {
        if bytes.len() < HEADER_SIZE || bytes[2] & RESPONSE != 0 {
            return Err(Unanswered::Ignored);
        }
        let count_at = |at: usize| usize::from(u16::from_be_bytes([bytes[at], bytes[at + 1]]));
        let entries: usize = (4..HEADER_SIZE).step_by(2).map(count_at).sum();
        let decoded = (entries <= ENTRIES_MAX).then(|| Message::from_vec(bytes));
        let Some(Ok(message)) = decoded else {
            let mut metadata = Metadata::new(
                u16::from_be_bytes([bytes[0], bytes[1]]),
                MessageType::Query,
                OpCode::from_u8((bytes[2] >> 3) & 0xf),
            );
            metadata.recursion_desired = bytes[2] & 1 != 0;
            return Err(refuse(&metadata, &[], None, ResponseCode::FormErr));
        };
        let edns = message.edns.as_ref();
        let refused = |code| {
            let metadata = &message.metadata;
            Err(refuse(metadata, &message.queries, edns, code))
        };
        if message.op_code != OpCode::Query {
            return refused(ResponseCode::NotImp);
        }
        if edns.is_some_and(|edns| edns.version() != 0) {
            return refused(ResponseCode::BADVERS);
        }
        let [query] = &message.queries[..] else {
            return refused(ResponseCode::FormErr);
        };
        let is_transfer = matches!(query.query_type(), RecordType::AXFR | RecordType::IXFR);
        if query.query_class() != DNSClass::IN || is_transfer {
            return refused(ResponseCode::Refused);
        }
        Ok(Self {
            query: query.clone(),
            metadata: message.metadata,
            payload_max: edns.map(Edns::max_payload),
            wants_signatures: edns.is_some_and(|edns| edns.flags().dnssec_ok),
        })
    }

    /// Whether others may be asked for it.
    pub(crate) fn wants_recursion(&self) -> bool {
        self.metadata.recursion_desired
    }

    /// Whether it wants what has not been proven, too (RFC 4035 §3.2.2).
    pub(crate) fn checks_itself(&self) -> bool {
        self.metadata.checking_disabled
    }

    /// The response, and whether it had to be cut.
    pub(crate) fn response(&self, reply: Reply, transport: Transport) -> (Vec<u8>, bool) {
        let mut metadata = Metadata::response_from_request(&self.metadata);
        metadata.recursion_available = true;
        metadata.authoritative = reply.is_authoritative;
        // Only who knows what it means is told (RFC 6840 §5.8).
        metadata.authentic_data =
            reply.is_proven && (self.wants_signatures || self.metadata.authentic_data);
        metadata.response_code = reply.code;
        metadata.truncation = reply.is_cut;
        let mut message = Message::new(metadata.id, MessageType::Response, metadata.op_code);
        message.metadata = metadata;
        message.add_query(self.query.clone());
        message.answers = reply.answers;
        message.authorities = reply.authorities;
        message.additionals = reply.additionals;
        message.edns = self.payload_max.map(|_| edns(self.wants_signatures));
        let payload_max = self.payload_max.unwrap_or(PAYLOAD_MIN);
        let size_max = match transport {
            Transport::Udp => payload_max.clamp(PAYLOAD_MIN, PAYLOAD_MAX),
            Transport::Tcp => u16::MAX,
        };
        cut(message, size_max)
    }
}

impl Zones {
    /// The response to a datagram from the default VPC. `None` if it gets none, or if others must be asked.
    pub fn respond(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        match Request::read(datagram) {
            Ok(request) => match self.resolve(0, &request.query) {
                Resolution::Here(reply) => Some(request.response(reply, Transport::Udp).0),
                Resolution::Elsewhere { .. } => None,
            },
            Err(Unanswered::Refused(response, _)) => Some(response),
            Err(Unanswered::Ignored) => None,
        }
    }
}

/// Encodes a message in so many bytes, and says whether it had to be cut. What only goes along is left
/// out first, silently; then the last answers: some clients never ask again over TCP, and take those that
/// there are.
fn cut(mut message: Message, size_max: u16) -> (Vec<u8>, bool) {
    if let Some(bytes) = encode(&message, size_max) {
        return (bytes, message.truncation);
    }
    message.additionals.clear();
    if let Some(bytes) = encode(&message, size_max) {
        return (bytes, message.truncation);
    }
    message.authorities.clear();
    message.metadata.truncation = true;
    let most = answers_within(&message, size_max);
    message.answers.truncate(most);
    loop {
        if let Some(bytes) = encode(&message, size_max) {
            return (bytes, true);
        }
        if message.answers.pop().is_none() {
            return (Vec::new(), true);
        }
    }
}

/// The message, if it fits.
fn encode(message: &Message, size_max: u16) -> Option<Vec<u8>> {
    // The encoder itself ends at 64 KiB, with the bit set that says so.
    let bytes = message.to_vec().ok()?;
    let is_whole = message.truncation || bytes[2] & TRUNCATED == 0;
    (is_whole && bytes.len() <= usize::from(size_max)).then_some(bytes)
}

/// How many answers fit in a message of this size, or a few more: the encoder writes a name whole before it
/// puts a pointer in its place, and needs space for that.
fn answers_within(message: &Message, size_max: u16) -> usize {
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(size_max.saturating_add(NAME_MAX));
    match message.emit(&mut encoder) {
        Ok(()) => u16::from_be_bytes([bytes[6], bytes[7]]).into(),
        Err(_) => 0,
    }
}

/// A query to others: the same question, with an id of ours.
pub(crate) fn question(id: u16, request: &Request, query: &Query) -> Vec<u8> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.checking_disabled = request.checks_itself();
    message.add_query(query.clone());
    message.edns = Some(edns(request.wants_signatures));
    message.to_vec().unwrap_or_default()
}

fn edns(wants_signatures: bool) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(PAYLOAD_MAX);
    edns.set_dnssec_ok(wants_signatures);
    edns
}

fn refuse(
    metadata: &Metadata,
    queries: &[Query],
    asked: Option<&Edns>,
    code: ResponseCode,
) -> Unanswered {
    let mut message = Message::new(metadata.id, MessageType::Response, metadata.op_code);
    message.metadata = Metadata::response_from_request(metadata);
    message.metadata.response_code = code;
    message.add_queries(queries.iter().take(1).cloned());
    message.edns = asked.map(|_| edns(false));
    match message.to_vec() {
        Ok(bytes) => Unanswered::Refused(bytes, code),
        Err(_) => Unanswered::Ignored,
    }
}

#[cfg(test)]
mod tests;
