use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use testkit::{Listener, Server};

use super::*;

/// Answers by TLS, with a certificate that nobody has signed and that has expired.
fn serve(response: &'static str) -> Server<String> {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut parameters = rcgen::CertificateParams::new(["elsewhere.example".to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let certificate = parameters.self_signed(&key).unwrap();
    let config = fairlead_crypto::server()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();
    let listener = Listener::loopback().tls(Arc::new(config));
    listener.serve_raw(move |_| response.to_owned())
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
    let server = serve("HTTP/1.1 204 No Content\r\n\r\n");
    let address = server.address();
    assert_eq!(probe(&action("HTTPS"), address).await, Ok(None));
    let request = server.take().unwrap();
    assert!(
        request.starts_with("GET /healthz?full HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(request.contains("Host: shop.example\r\n"), "{request}");
    assert!(!request.contains("host: 127"), "{request}");
}

#[tokio::test]
async fn https_server_that_is_not_well_fails_the_probe() {
    let server = serve("HTTP/1.1 503 Busy\r\n\r\n");
    let address = server.address();
    let refused = probe(&action("HTTPS"), address).await.unwrap_err();
    assert_eq!(refused, "HTTP probe failed with statuscode: 503");
}

/// Serves plain HTTP: `/to/LOCATION` redirects, `/loop` redirects to itself, `/ok` succeeds, and the rest fails.
fn site() -> Server<String> {
    Listener::loopback().serve_raw(|request| {
        let found = |location| format!("302 Found\r\nLocation: {location}\r\n\r\nFound.");
        let path = request
            .strip_prefix("GET ")
            .and_then(|it| it.split(' ').next());
        let reply = match path.unwrap_or_default() {
            "/ok" => "200 OK\r\n\r\n".to_owned(),
            "/loop" => found("loop"),
            path => (path.strip_prefix("/to/")).map_or("500 Broken\r\n\r\n".to_owned(), found),
        };
        format!("HTTP/1.1 {reply}")
    })
}

fn at(path: &str) -> HTTPGetAction {
    HTTPGetAction {
        path: Some(path.to_owned()),
        ..action("HTTP")
    }
}

#[tokio::test]
async fn redirect_within_the_host_decides_the_probe() {
    let sites = [site(), site()];
    let [address, other_port] = sites.each_ref().map(Server::address);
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
    let site = site();
    let address = site.address();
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
        site.take().unwrap();
        let second = site.take().unwrap();
        assert!(second.contains(&host), "{second}");
    }
}

#[tokio::test]
async fn empty_header_removes_the_default() {
    let site = site();
    let address = site.address();
    let headers = json!([{"name": "Accept", "value": ""}]);
    let action = json!({"port": 1, "path": "/ok", "httpHeaders": headers});
    probe(&serde_json::from_value(action).unwrap(), address)
        .await
        .unwrap();
    let request = site.take().unwrap().to_lowercase();
    assert!(
        !request.contains("accept") && request.contains("kube-probe/"),
        "{request}"
    );
}

#[tokio::test]
async fn hook_takes_any_status_and_falls_back_to_http() {
    let site = site();
    let address = site.address();
    assert_eq!(hook(&at("/broken"), address).await, Ok(None));
    let Warning(warning) = hook(&action("HTTPS"), address).await.unwrap().unwrap();
    assert!(warning.ends_with("retry with HTTP succeeded"), "{warning}");
}
