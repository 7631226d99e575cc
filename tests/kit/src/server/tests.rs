use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::*;
use crate::Deadline;

const POST: &str = "POST /a?b HTTP/1.1\r\nConnection: close\r\nContent-Length: 2\r\n\r\nhi";

fn connect<R>(server: &Server<R>) -> TcpStream {
    let stream = TcpStream::connect(server.address()).unwrap();
    let limit = Some(Duration::from_secs(30));
    stream.set_read_timeout(limit).unwrap();
    stream
}

fn exchange(mut stream: impl Read + Write, request: &str) -> String {
    stream.write_all(request.as_bytes()).unwrap();
    rest_of(stream)
}

fn rest_of(stream: impl Read) -> String {
    std::io::read_to_string(stream).unwrap()
}

#[test]
fn blocking_test_gets_the_reply_and_finds_its_request() {
    let server = Listener::loopback().serve(|request| reply(201, request.body().clone()));
    assert_eq!(server.url(), format!("http://127.0.0.1:{}", server.port()));
    let response = exchange(connect(&server), POST);
    assert!(response.starts_with("HTTP/1.1 201 "), "{response}");
    assert!(response.ends_with("\r\n\r\nhi"), "{response}");
    assert_eq!(server.requests()[0].uri(), "/a?b");
    assert_eq!(server.take().unwrap().body(), "hi");
    assert!(server.take_all().is_empty());
}

#[test]
fn unix_socket_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let _server = Listener::unix(&path).unwrap().serve(|_| reply(404, ""));
    let response = exchange(UnixStream::connect(&path).unwrap(), POST);
    assert!(response.starts_with("HTTP/1.1 404 "), "{response}");
}

#[tokio::test]
async fn drop_closes_the_port_and_the_connections() {
    let server = Listener::loopback().serve_raw(|_| format!("half{STALL}"));
    let (mut stalled, address) = (connect(&server), server.address());
    stalled.write_all(POST.as_bytes()).unwrap();
    let mut half = [0; 4];
    stalled.read_exact(&mut half).unwrap();
    assert_eq!(&half, b"half");
    stalled.set_nonblocking(true).unwrap();
    let waiting = stalled.read(&mut half).unwrap_err();
    assert_eq!(waiting.kind(), ErrorKind::WouldBlock);

    drop(server);
    stalled.set_nonblocking(false).unwrap();
    assert_eq!(rest_of(stalled), "");
    let refused = TcpStream::connect(address).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn raw_script_sees_and_sends_exact_bytes() {
    let server = Listener::loopback().serve_raw(|request| format!("{} bytes", request.len()));
    let requests = [POST, "\x16\x03\x01"];
    for request in requests {
        let expected = format!("{} bytes", request.len());
        assert_eq!(exchange(connect(&server), request), expected);
    }
    assert_eq!(server.take_all(), requests);
}

#[tokio::test]
async fn call_waits_until_the_test_answers() {
    let server = Listener::loopback().serve_calls();
    let mut client = connect(&server);
    client.write_all(POST.as_bytes()).unwrap();
    let call = Deadline::seconds(30).within("the call", server.next());
    let call = call.await.unwrap();
    let body = call.request.collect().await.unwrap().to_bytes();
    call.reply.send(reply(200, body)).unwrap();
    assert!(rest_of(client).ends_with("\r\n\r\nhi"));
}

#[test]
fn async_handler_takes_over_an_upgraded_connection() {
    let server = Listener::loopback().serve_async(|request| async {
        tokio::spawn(async move {
            let mut stream = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
            stream.write_all(b"upgraded").await.unwrap();
        });
        reply(101, "")
    });
    let request = "GET /chat HTTP/1.1\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n";
    assert!(exchange(connect(&server), request).ends_with("\r\n\r\nupgraded"));
    assert_eq!(server.requests(), ["/chat"]);
}

#[tokio::test]
async fn tls_tells_the_handler_the_clients_certificate() {
    let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    let chain = vec![made.cert.der().clone()];
    let key = || PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(chain[0].clone()).unwrap();
    let clients = fairlead_crypto::client_verifier(Arc::new(roots.clone()));
    let config = fairlead_crypto::server().with_client_cert_verifier(clients.build().unwrap());
    let config = config.with_single_cert(chain.clone(), key()).unwrap();
    let listener = Listener::loopback().tls(Arc::new(config));
    let server = listener.serve(|_| reply(200, "secret"));
    assert!(server.url().starts_with("https://"));

    let config = fairlead_crypto::client().with_root_certificates(roots);
    let config = config.with_client_auth_cert(chain.clone(), key()).unwrap();
    let socket = tokio::net::TcpStream::connect(server.address()).await;
    let name = "a.test".try_into().unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect(name, socket.unwrap());
    let (mut stream, mut response) = (stream.await.unwrap(), String::new());
    stream.write_all(POST.as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("secret"), "{response}");
    let request = server.take().unwrap();
    assert_eq!(request.extensions().get::<ClientChain>().unwrap().0, chain);
}
