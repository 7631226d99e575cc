use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use hickory_proto::{
    op::{Message, MessageType, ResponseCode},
    rr::{RData, Record, RecordType},
};
use testbed::NetNs;

use super::*;

/// Knows one name, at 127.0.0.1, and fails for the names below `broken.test`.
async fn serve_names(socket: tokio::net::UdpSocket, known: &str) {
    let mut buffer = [0; 512];
    loop {
        let (size, from) = socket.recv_from(&mut buffer).await.unwrap();
        let mut message = Message::from_vec(&buffer[..size]).unwrap();
        message.metadata.message_type = MessageType::Response;
        let query = message.queries[0].clone();
        let name = query.name.to_ascii();
        if name.ends_with(".broken.test.") {
            message.metadata.response_code = ResponseCode::ServFail;
        } else if name != known {
            message.metadata.response_code = ResponseCode::NXDomain;
        } else if query.query_type == RecordType::A {
            let data = RData::A(Ipv4Addr::LOCALHOST.into());
            let record = Record::from_rdata(query.name, 5, data);
            message.answers.push(record);
        }
        let reply = message.to_vec().unwrap();
        socket.send_to(&reply, from).await.unwrap();
    }
}

/// Starts [`serve_names`], and returns a network that uses it.
fn with_names(socket: UdpSocket, known: &'static str, domains: &[&str]) -> Network {
    let address = socket.local_addr().unwrap();
    socket.set_nonblocking(true).unwrap();
    let socket = tokio::net::UdpSocket::from_std(socket).unwrap();
    tokio::spawn(serve_names(socket, known));
    Network {
        name_servers: vec![address.to_string()],
        search_domains: domains.iter().map(|&domain| domain.into()).collect(),
        ..Network::default()
    }
}

async fn connect(network: &Network, host: &str, server: &TcpListener) -> Result<(), String> {
    let to = Address::new(host, server.local_addr().unwrap().port()).unwrap();
    Dialer::new(network, None)?.connect(&to).await.map(drop)
}

#[tokio::test]
async fn names_and_connections_stay_in_the_namespace() {
    if testbed::skip_without_root() {
        return;
    }
    let netns = NetNs::unique("dial").unwrap();
    let any = "127.0.0.1:0";
    let bind = || {
        (
            UdpSocket::bind(any).unwrap(),
            TcpListener::bind(any).unwrap(),
        )
    };
    let (names, server) = netns.run(bind).unwrap();
    let network = Network {
        namespace_path: netns.path().to_str().unwrap().into(),
        ..with_names(names, "loki.svc.test.", &["shop.svc.test", "svc.test"])
    };
    connect(&network, "loki", &server).await.unwrap();
    server.accept().unwrap();
    let error = connect(&network, "other", &server).await.unwrap_err();
    assert_eq!(error, "cannot resolve other: no such name");
}

#[tokio::test]
async fn missing_namespace_is_not_replaced_by_the_own() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let network = Network {
        namespace_path: folder.path().join("none").to_str().unwrap().into(),
        ..Network::default()
    };
    for (host, why) in [
        ("127.0.0.1", "cannot enter the pipeline's network"),
        ("localhost", "has no name server"),
    ] {
        let error = connect(&network, host, &server).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn failed_search_domain_does_not_lead_to_another_host() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let names = UdpSocket::bind("127.0.0.1:0").unwrap();
    let network = with_names(names, "loki.test.", &["broken.test"]);
    let error = connect(&network, "loki.test", &server).await.unwrap_err();
    assert!(error.contains("name server 127.0.0.1:"), "{error}");
    connect(&network, "loki.test.", &server).await.unwrap();
}

#[test]
fn short_names_try_the_search_domains_first() {
    for (host, expected) in [
        ("a.b", &["a.b.svc.", "a.b."][..]),
        ("a.b.", &["a.b."]),
        ("a.b.c.d.e.f", &["a.b.c.d.e.f.", "a.b.c.d.e.f.svc."]),
    ] {
        assert_eq!(names::candidates(host, &["svc.".into()]), expected);
    }
}

#[test]
fn addresses_are_read_or_refused() {
    for text in ["kafka-0.kafka:9092", "192.0.2.1:514", "[2001:db8::1]:514"] {
        assert_eq!(Address::parse(text).unwrap().to_string(), text);
    }
    for text in ["", "host", ":1", "host:0", "host:65536", "a\nb:1", "u@h:1"] {
        assert_eq!(Address::parse(text), None, "{text}");
    }
}
