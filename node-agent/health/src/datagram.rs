//! Checks by UDP and DNS.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};
use tokio::net::UdpSocket;

use crate::{DnsCheck, Failure, UdpCheck, pattern, tcp::connect};

/// Sends the datagram and waits for a reply. An ICMP error ends the wait as a failure.
pub(crate) async fn send(server: SocketAddr, check: &UdpCheck) -> Result<(), Failure> {
    let socket = socket_to(server).await?;
    socket.send(&check.send).await?;
    let mut reply = vec![0; usize::from(u16::MAX)];
    let length = socket.recv(&mut reply).await?;
    pattern::expect(check.body.as_deref(), &[&reply[..length]])
}

/// Asks the question. As in keepalived, only the response code NOERROR is a success.
pub(crate) async fn resolve(server: SocketAddr, check: &DnsCheck) -> Result<(), Failure> {
    let query = Query::query(
        dns_name(&check.name).map_err(Failure::Unusable)?,
        dns_record(&check.record).map_err(Failure::Unusable)?,
    );
    let id = rand::random();
    let mut question = Message::new(id, MessageType::Query, OpCode::Query);
    question.metadata.recursion_desired = true;
    question.add_query(query.clone());
    let question = question.to_vec();
    let question = question.map_err(|error| Failure::Unusable(error.to_string()))?;
    let socket = socket_to(server).await?;
    let mut response = fairlead_dns_client::over_udp(&socket, &question, id, &query).await?;
    if response.metadata.truncation && check.body.is_some() {
        let stream = connect(server).await?;
        response = fairlead_dns_client::over_tcp(stream, &question, id, &query).await?;
    }
    if response.response_code != ResponseCode::NoError {
        return Err(Failure::Dns(response.response_code.to_string()));
    }
    let answers = Vec::from_iter(
        response
            .answers
            .iter()
            .map(|record| record.data.to_string()),
    );
    pattern::expect(check.body.as_deref(), &answers)
}

/// Parses the name of a DNS check, which is always absolute.
///
/// # Errors
/// It is no domain name.
pub fn dns_name(text: &str) -> Result<Name, String> {
    let mut name = Name::from_ascii(text).map_err(|_| format!("{text:?} is no domain name"))?;
    name.set_fqdn(true);
    Ok(name)
}

/// Parses the record type of a DNS check, in any case.
///
/// # Errors
/// It is no known type.
pub fn dns_record(text: &str) -> Result<RecordType, String> {
    let record = text.to_ascii_uppercase().parse();
    record.map_err(|_| format!("{text:?} is no record type, such as SOA, A or TXT"))
}

async fn socket_to(server: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hickory_proto::rr::{RData, Record, rdata::A};

    use super::*;
    use crate::Probe;

    async fn server() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    async fn reply(socket: &UdpSocket, to: impl FnOnce(&[u8]) -> Vec<u8>) {
        let mut heard = [0; 512];
        let (length, client) = socket.recv_from(&mut heard).await.unwrap();
        socket.send_to(&to(&heard[..length]), client).await.unwrap();
    }

    fn udp(body: Option<&str>) -> UdpCheck {
        UdpCheck {
            send: vec![0xff, 7],
            body: body.map(str::to_owned),
        }
    }

    #[tokio::test]
    async fn udp_reply_must_match_and_a_closed_port_fails() {
        let (socket, address) = server().await;
        for (body, is_fine) in [
            (None, true),
            (Some(r"(?-u)^\xff\x07$"), true),
            (Some("ok"), false),
        ] {
            let check = udp(body);
            let (outcome, ()) = tokio::join!(send(address, &check), reply(&socket, <[u8]>::to_vec));
            assert_eq!(outcome.is_ok(), is_fine, "{body:?}");
        }
        // The port stays ours, but refuses all other senders.
        socket.connect(address).await.unwrap();
        let refused = send(address, &udp(None)).await.unwrap_err();
        assert!(refused.to_string().contains("refused"), "{refused}");
    }

    #[tokio::test]
    async fn udp_silence_fails_only_if_a_reply_is_expected() {
        let (_socket, address) = server().await;
        for body in [None, Some("^")] {
            let (port, check) = (address.port(), udp(body));
            let probe = Probe::Udp { port, check };
            let outcome = probe.ask(address.ip(), Duration::from_millis(20)).await;
            assert_eq!(outcome.is_ok(), body.is_none());
        }
    }

    #[tokio::test]
    async fn dns_needs_no_error_and_the_expected_answer() {
        let (socket, address) = server().await;
        for (code, body, is_fine) in [
            (ResponseCode::NoError, None, true),
            (ResponseCode::NoError, Some(r"^192\.0\.2\.1$"), true),
            (ResponseCode::NoError, Some("^10"), false),
            (ResponseCode::ServFail, None, false),
        ] {
            let check = DnsCheck {
                name: "www.example".to_owned(),
                record: "a".to_owned(),
                body: body.map(str::to_owned),
            };
            let respond = |question: &[u8]| {
                let mut message = Message::from_vec(question).unwrap();
                message.metadata.message_type = MessageType::Response;
                message.metadata.response_code = code;
                let (name, data) = (dns_name("www.example").unwrap(), A::new(192, 0, 2, 1));
                message
                    .answers
                    .push(Record::from_rdata(name, 5, RData::A(data)));
                message.to_vec().unwrap()
            };
            let (outcome, ()) = tokio::join!(resolve(address, &check), reply(&socket, respond));
            assert_eq!(outcome.is_ok(), is_fine, "{code} {body:?}: {outcome:?}");
        }
    }
}
