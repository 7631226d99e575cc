use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

/// Answers one request by TLS, with a certificate that nobody has signed and that has expired.
async fn serve(answer: &'static str) -> (SocketAddr, tokio::task::JoinHandle<String>) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new(["elsewhere.example".to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let certificate = parameters.self_signed(&key).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let served = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let mut stream = acceptor.accept(stream).await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
        }
        stream.write_all(answer.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        String::from_utf8(request).unwrap()
    });
    (address, served)
}

fn action(scheme: &str) -> HTTPGetAction {
    serde_json::from_value(json!({
        "port": 1, "scheme": scheme, "path": "healthz?full",
        "httpHeaders": [{"name": "Host", "value": "shop.example"}],
    }))
    .unwrap()
}

#[tokio::test]
async fn https_is_asked_whatever_the_certificate() {
    let (address, served) = serve("HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_eq!(probe(&action("HTTPS"), address).await, Ok(None));
    let request = served.await.unwrap();
    assert!(
        request.starts_with("GET /healthz?full HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(request.contains("Host: shop.example\r\n"), "{request}");
    assert!(!request.contains("host: 127"), "{request}");
}

#[tokio::test]
async fn https_server_that_is_not_well_fails_the_probe() {
    let (address, _served) = serve("HTTP/1.1 503 Busy\r\n\r\n").await;
    let refused = probe(&action("HTTPS"), address).await.unwrap_err();
    assert_eq!(refused, "HTTP probe failed with statuscode: 503");
}

/// Serves plain HTTP: `/to/LOCATION` redirects, `/loop` redirects to itself, `/ok` succeeds, and the rest fails.
/// Returns the requests as they arrive.
async fn site() -> (SocketAddr, tokio::sync::mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, requests) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::with_capacity(4096);
            stream.read_buf(&mut request).await.unwrap();
            let request = String::from_utf8_lossy(&request).into_owned();
            let found = |location| format!("302 Found\r\nLocation: {location}\r\n\r\nFound.");
            let path = request
                .strip_prefix("GET ")
                .and_then(|it| it.split(' ').next());
            let reply = match path.unwrap_or_default() {
                "/ok" => "200 OK\r\n\r\n".to_owned(),
                "/loop" => found("loop"),
                path => (path.strip_prefix("/to/")).map_or("500 Broken\r\n\r\n".to_owned(), found),
            };
            // Some tests do not look at the requests.
            let _ = sender.send(request);
            let reply = format!("HTTP/1.1 {reply}");
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    (address, requests)
}

fn at(path: &str) -> HTTPGetAction {
    HTTPGetAction {
        path: Some(path.to_owned()),
        ..action("HTTP")
    }
}

#[tokio::test]
async fn redirect_within_the_host_decides_the_probe() {
    let ((address, _), (other_port, _)) = (site().await, site().await);
    let failed = || Err("HTTP probe failed with statuscode: 500".to_owned());
    let warning = Warning("Probe terminated redirects, Response body: Found.".to_owned());
    let endless = format!("Get \"http://{address}/loop\": stopped after 10 redirects");
    for (path, expected) in [
        ("/to//ok", Ok(None)),
        ("/to//to/../ok", Ok(None)),
        ("/to//broken", failed()),
        (&format!("/to/http://{other_port}/broken"), failed()),
        ("/to/http://127.0.0.2:1/", Ok(Some(warning))),
        ("/loop", Err(endless)),
    ] {
        assert_eq!(probe(&at(path), address).await, expected, "{path}");
    }
}

#[tokio::test]
async fn own_host_header_follows_only_relative_redirects() {
    let (address, mut requests) = site().await;
    for (location, host) in [
        ("/ok".to_owned(), "Host: shop.example\r\n".to_owned()),
        (
            format!("http://{address}/ok"),
            format!("host: {address}\r\n"),
        ),
    ] {
        probe(&at(&format!("/to/{location}")), address)
            .await
            .unwrap();
        requests.recv().await.unwrap();
        let second = requests.recv().await.unwrap();
        assert!(second.contains(&host), "{second}");
    }
}

#[tokio::test]
async fn empty_header_removes_the_default() {
    let (address, mut requests) = site().await;
    let headers = json!([{"name": "Accept", "value": ""}]);
    let action = json!({"port": 1, "path": "/ok", "httpHeaders": headers});
    probe(&serde_json::from_value(action).unwrap(), address)
        .await
        .unwrap();
    let request = requests.recv().await.unwrap().to_lowercase();
    assert!(
        !request.contains("accept") && request.contains("kube-probe/"),
        "{request}"
    );
}

#[tokio::test]
async fn hook_takes_any_status_and_falls_back_to_http() {
    let (address, _) = site().await;
    assert_eq!(hook(&at("/broken"), address).await, Ok(None));
    let Warning(warning) = hook(&action("HTTPS"), address).await.unwrap().unwrap();
    assert!(warning.ends_with("retry with HTTP succeeded"), "{warning}");
}
