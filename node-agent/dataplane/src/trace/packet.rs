//! Validates a trace query and builds the frame that it describes.

use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::{FlowKey, checksum, protocol};
use fairlead_views::{frame::from_hex, query};

/// TCP's flags (RFC 9293 §3.1).
const FIN: u8 = 0x01;
pub(crate) const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// A locally administered placeholder for the sender's MAC address.
const SENDER: [u8; 6] = [0x02, 0, 0, 0, 0, 0x01];
/// The largest packet in bytes. `BPF_PROG_TEST_RUN` must fit it and the headroom into one page.
const SIZE_MAX: u16 = 3_400;
/// The MSS option of a SYN, for an MTU of 1,500 bytes.
const MSS: u16 = 1_460;
/// The longest connection id (RFC 9000 §17.2).
const QUIC_ID_MAX: usize = 20;
/// The first byte of a QUIC packet with a short header.
const QUIC_SHORT: u8 = 0x40;
/// The fewest bytes behind the connection id (RFC 9001 §5.4.2).
const QUIC_REST: usize = 20;
/// The default identifier of an echo request.
const ECHO_IDENTIFIER: u16 = 1;

/// A parameter of the query is missing or wrong.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct Invalid {
    /// The parameter's name.
    pub field: &'static str,
    /// The fault, and the expected form.
    pub problem: String,
}

/// Decodes a frame from hexadecimal. It must hold at least an Ethernet header.
fn bytes(text: &str) -> Result<Vec<u8>, Invalid> {
    from_hex(text)
        .filter(|frame| frame.len() >= 14)
        .ok_or_else(|| invalid("frame", "is no frame in hexadecimal digits"))
}

/// Decodes a QUIC connection id from hexadecimal.
fn quic_id(text: &str) -> Result<Vec<u8>, Invalid> {
    from_hex(text)
        .filter(|id| id.len() <= QUIC_ID_MAX)
        .ok_or_else(|| {
            invalid(
                "quic",
                "is no connection id: give up to 20 bytes in hexadecimal digits",
            )
        })
}

/// The packet to trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The source. For ICMP, the port is the echo identifier.
    pub from: SocketAddr,
    /// The destination. For ICMP, the port is unused.
    pub to: SocketAddr,
    /// IP protocol number: TCP, UDP, SCTP, ICMP or ICMPv6.
    pub protocol: u8,
    /// TCP's flags. For SCTP they choose the chunk.
    pub flags: u8,
    /// The id in the VLAN tag.
    pub vlan: Option<u16>,
    /// The size of the IP packet in bytes. `None` means only the headers.
    pub size: Option<u16>,
    /// The connection id, if the datagram is a QUIC packet.
    pub quic_id: Option<Vec<u8>>,
    /// The VNI of the packet's VPC.
    pub vpc: u32,
    /// The frame that another node sent for this packet. It replaces the generated frame.
    pub frame: Option<Vec<u8>>,
}

impl Packet {
    /// Validates the parameters of a query.
    ///
    /// # Errors
    /// Names the parameter that is missing or wrong.
    pub fn parse(query: &query::Trace) -> Result<Self, Invalid> {
        let name = query.protocol.as_deref().unwrap_or("tcp");
        let is_icmp = name == "icmp";
        let end = |field: &'static str, given: &Option<String>| {
            let given = given
                .as_deref()
                .ok_or_else(|| invalid(field, "is missing"))?;
            let address = given.trim_start_matches('[').trim_end_matches(']');
            match (given.parse::<SocketAddr>(), address.parse::<IpAddr>()) {
                (Ok(socket), _) => Ok(socket),
                (_, Ok(address)) if is_icmp => Ok(SocketAddr::new(address, ECHO_IDENTIFIER)),
                (_, Ok(_)) => Err(invalid(
                    field,
                    format!("{given} has no port: give ADDRESS:PORT, or [ADDRESS]:PORT in IPv6"),
                )),
                _ => Err(invalid(
                    field,
                    format!(
                        "{given:?} is no address: give ADDRESS:PORT, or [ADDRESS]:PORT in IPv6"
                    ),
                )),
            }
        };
        let (from, to) = (end("from", &query.from)?, end("to", &query.to)?);
        if from.is_ipv4() != to.is_ipv4() {
            let problem = format!("{to} is of another family than {from}");
            return Err(invalid("to", problem));
        }
        let protocol = match (name, to.is_ipv4()) {
            ("tcp", _) => protocol::TCP,
            ("udp", _) => protocol::UDP,
            ("sctp", _) => protocol::SCTP,
            ("icmp", true) => protocol::ICMP,
            ("icmp", false) => protocol::ICMPV6,
            (other, _) => {
                let problem = format!("{other:?} is not one of tcp, udp, sctp, icmp");
                return Err(invalid("protocol", problem));
            }
        };
        let mut flags = 0;
        for flag in query.flags.as_deref().unwrap_or_default().split(',') {
            flags |= match flag {
                "" => 0,
                "syn" => SYN,
                "ack" => ACK,
                // A real FIN always carries ACK.
                "fin" => FIN | ACK,
                "rst" => RST,
                other => {
                    let problem = format!("{other:?} is not one of syn, ack, fin, rst");
                    return Err(invalid("flags", problem));
                }
            };
        }
        if flags != 0 && !protocol::has_connections(protocol) {
            return Err(invalid("flags", "only TCP and SCTP have any"));
        }
        if query.quic.is_some() && protocol != protocol::UDP {
            return Err(invalid("quic", "needs the protocol udp"));
        }
        if flags == 0 {
            flags = ACK;
        }
        let packet = Self {
            from,
            to,
            protocol,
            flags,
            vlan: number(query.vlan.as_deref(), "vlan", 1..=4094)?,
            size: None,
            quic_id: query.quic.as_deref().map(quic_id).transpose()?,
            vpc: match query.vpc.as_deref() {
                Some(text) => text
                    .parse()
                    .map_err(|_| invalid("vpc", format!("{text:?} is no VNI")))?,
                None => 0,
            },
            frame: query.frame.as_deref().map(bytes).transpose()?,
        };
        let headers = packet.headers_length();
        let size = number(query.size.as_deref(), "size", headers..=SIZE_MAX)?;
        Ok(Self { size, ..packet })
    }

    /// The packet's flow as a map key.
    pub fn key(&self) -> FlowKey {
        let is_icmp = self.is_icmp();
        let port = if is_icmp { &self.from } else { &self.to };
        FlowKey {
            source: self.from.ip().into(),
            destination: self.to.ip().into(),
            vpc: self.vpc,
            source_port_be: self.from.port().to_be(),
            destination_port_be: port.port().to_be(),
            protocol: self.protocol,
            padding: [0; 3],
        }
    }

    /// Whether the packet opens a connection.
    pub fn opens(&self) -> bool {
        protocol::has_connections(self.protocol) && self.flags & (SYN | ACK) == SYN
    }

    /// Builds the frame, with `receiver` as the destination MAC address.
    pub fn frame(&self, receiver: [u8; 6]) -> Vec<u8> {
        if let Some(frame) = &self.frame {
            let addresses = receiver.into_iter().chain(frame.iter().skip(6).copied());
            return addresses.collect();
        }
        let size = usize::from(self.size.unwrap_or_else(|| self.headers_length()));
        let mut frame = Vec::with_capacity(18 + size);
        frame.extend(receiver);
        frame.extend(SENDER);
        if let Some(vlan) = self.vlan {
            frame.extend([0x81, 0x00]);
            frame.extend(vlan.to_be_bytes());
        }
        let transport = self.transport(size - self.ip_length());
        match (self.from.ip(), self.to.ip()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                frame.extend([0x08, 0x00]);
                let mut header = vec![0x45, 0];
                header.extend((size as u16).to_be_bytes());
                // No identification, "don't fragment", 64 hops.
                header.extend([0, 0, 0x40, 0, 64, self.protocol, 0, 0]);
                header.extend(from.octets());
                header.extend(to.octets());
                let check = !checksum::sum(&header);
                header[10..12].copy_from_slice(&check.to_ne_bytes());
                frame.extend(header);
            }
            (from, to) => {
                frame.extend([0x86, 0xdd]);
                frame.extend([0x60, 0, 0, 0]);
                frame.extend((transport.len() as u16).to_be_bytes());
                frame.extend([self.protocol, 64]);
                frame.extend(octets(from));
                frame.extend(octets(to));
            }
        }
        frame.extend(transport);
        frame
    }

    /// The start of a datagram's payload. Zeros fill the rest.
    pub fn payload(&self) -> Vec<u8> {
        match &self.quic_id {
            Some(id) => [&[QUIC_SHORT], id.as_slice(), &[0; QUIC_REST]].concat(),
            None => Vec::new(),
        }
    }

    fn is_icmp(&self) -> bool {
        matches!(self.protocol, protocol::ICMP | protocol::ICMPV6)
    }

    fn ip_length(&self) -> usize {
        if self.to.is_ipv4() { 20 } else { 40 }
    }

    fn headers_length(&self) -> u16 {
        let transport = match self.protocol {
            protocol::TCP if self.opens() => 24,
            protocol::TCP => 20,
            protocol::SCTP => 16,
            _ => 8 + self.payload().len() as u16,
        };
        self.ip_length() as u16 + transport
    }

    /// Builds the TCP, UDP, SCTP or ICMP part, `length` bytes long and with a valid checksum.
    fn transport(&self, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length);
        let check_at = match self.protocol {
            protocol::SCTP => return self.sctp(length),
            protocol::TCP => {
                bytes.extend(self.from.port().to_be_bytes());
                bytes.extend(self.to.port().to_be_bytes());
                bytes.extend([0, 0, 0, 1, 0, 0, 0, 0]);
                let words = if self.opens() { 6 } else { 5 };
                bytes.extend([words << 4, self.flags, 0xff, 0xff, 0, 0, 0, 0]);
                if self.opens() {
                    bytes.extend([2, 4]);
                    bytes.extend(MSS.to_be_bytes());
                }
                16
            }
            protocol::UDP => {
                bytes.extend(self.from.port().to_be_bytes());
                bytes.extend(self.to.port().to_be_bytes());
                bytes.extend((length as u16).to_be_bytes());
                bytes.extend([0, 0]);
                bytes.extend(self.payload());
                6
            }
            _ => {
                let request = if self.protocol == protocol::ICMP {
                    8
                } else {
                    128
                };
                bytes.extend([request, 0, 0, 0]);
                bytes.extend(self.from.port().to_be_bytes());
                bytes.extend([0, 1]);
                2
            }
        };
        bytes.resize(length, 0);
        let mut covered = Vec::new();
        if self.protocol != protocol::ICMP {
            covered.extend(octets(self.from.ip()));
            covered.extend(octets(self.to.ip()));
            covered.extend([0, self.protocol]);
            covered.extend((length as u16).to_be_bytes());
        }
        covered.extend(&bytes);
        let check = match !checksum::sum(&covered) {
            // In UDP, 0 means that there is no checksum (RFC 768).
            0 if self.protocol == protocol::UDP => 0xffff,
            check => check,
        };
        bytes[check_at..check_at + 2].copy_from_slice(&check.to_ne_bytes());
        bytes
    }

    /// Builds an SCTP packet with the one chunk that the flags stand for (RFC 9260 §3).
    fn sctp(&self, length: usize) -> Vec<u8> {
        let has = |flag| self.flags & flag != 0;
        let chunk = match (has(SYN), has(RST), has(FIN)) {
            (true, ..) if self.opens() => 1, // INIT
            (true, ..) => 2,                 // INIT ACK
            (_, true, _) => 6,               // ABORT
            (.., true) => 7,                 // SHUTDOWN
            _ => 0,                          // DATA
        };
        let mut bytes = [self.from.port(), self.to.port()]
            .map(u16::to_be_bytes)
            .concat();
        bytes.extend(u32::from(!self.opens()).to_be_bytes());
        bytes.extend([0, 0, 0, 0, chunk, 0]);
        bytes.extend((length as u16 - 12).to_be_bytes());
        bytes.resize(length, 0);
        let check = crc32c::crc32c(&bytes);
        bytes[8..12].copy_from_slice(&check.to_le_bytes());
        bytes
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }
}

fn number(
    given: Option<&str>,
    field: &'static str,
    range: std::ops::RangeInclusive<u16>,
) -> Result<Option<u16>, Invalid> {
    let Some(given) = given else {
        return Ok(None);
    };
    match given.parse().ok().filter(|number| range.contains(number)) {
        Some(number) => Ok(Some(number)),
        None => {
            let (first, last) = (range.start(), range.end());
            let problem = format!("{given:?} is not a number from {first} to {last}");
            Err(invalid(field, problem))
        }
    }
}

fn invalid(field: &'static str, problem: impl Into<String>) -> Invalid {
    Invalid {
        field,
        problem: problem.into(),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_views::Query;
    use serde_json::{Value, json};

    use super::*;
    use crate::decode::decode;

    fn parse(params: Value) -> Result<Packet, String> {
        Packet::parse(&query::Trace::from_params(&params)).map_err(|invalid| invalid.to_string())
    }

    #[test]
    fn frames_of_every_kind_are_whole_and_their_checksums_right() {
        for (from, to) in [
            ("192.0.2.7:5555", "198.18.100.1:80"),
            ("[2001:db8::7]:5555", "[2001:db8::1]:80"),
        ] {
            for (protocol, flags) in [
                ("tcp", "syn"),
                ("tcp", ""),
                ("tcp", "fin"),
                ("udp", ""),
                ("sctp", "syn"),
                ("sctp", ""),
                ("icmp", ""),
            ] {
                for more in [0_u16, 1, 500] {
                    let mut params =
                        json!({"from": from, "to": to, "protocol": protocol, "flags": flags});
                    let least = parse(params.clone()).unwrap().headers_length();
                    params["size"] = (least + more).into();
                    let packet = parse(params).unwrap();
                    let layers = decode(&packet.frame([2; 6]));
                    let last = layers.last().unwrap();
                    assert_eq!(layers.len(), 3, "{layers:?}");
                    let check = ("checksum", "right".to_owned());
                    assert!(last.fields.contains(&check), "{layers:?}");
                }
            }
        }
    }

    #[test]
    fn tag_stands_before_the_packet() {
        let packet = parse(json!({
            "from": "192.0.2.7:5555", "to": "198.18.100.1:80", "vlan": "100",
        }));
        let names: Vec<&str> = decode(&packet.unwrap().frame([2; 6]))
            .iter()
            .map(|layer| layer.name)
            .collect();
        assert_eq!(names, ["Ethernet", "VLAN", "IPv4", "TCP"]);
    }

    #[test]
    fn what_cannot_be_a_packet_is_refused_with_the_parameters_name() {
        let good = json!({"from": "192.0.2.7:5555", "to": "198.18.100.1:80"});
        assert_eq!(parse(good.clone()).unwrap().flags, ACK);
        for (field, value, expected) in [
            ("from", "192.0.2.7", "from: 192.0.2.7 has no port"),
            ("to", "web", "to: \"web\" is no address"),
            ("to", "[2001:db8::1]:80", "another family"),
            ("protocol", "gre", "protocol: \"gre\" is not one of"),
            ("flags", "syn,urg", "flags: \"urg\" is not one of"),
            (
                "vlan",
                "5000",
                "vlan: \"5000\" is not a number from 1 to 4094",
            ),
            ("size", "30", "size: \"30\" is not a number from 40 to"),
        ] {
            let mut params = good.clone();
            params[field] = value.into();
            let error = parse(params).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(parse(json!({})).unwrap_err(), "from: is missing");
        let mut flagged = good;
        flagged["protocol"] = "udp".into();
        flagged["flags"] = "syn".into();
        assert_eq!(
            parse(flagged).unwrap_err(),
            "flags: only TCP and SCTP have any"
        );
    }
}
