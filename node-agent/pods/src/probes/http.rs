//! GET as kubelet's prober does it: HTTP/1.1, over TLS whatever the certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use fairlead_http::tls::AnyServer;
use k8s_openapi::api::core::v1::HTTPGetAction;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A container's certificate is meant for its clients, so the node accepts any.
static TLS: LazyLock<TlsConnector> = LazyLock::new(|| {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has what the default versions need")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
});

/// Asks at `address`; a status from 200 to 399 is success.
pub(super) async fn get(http: &HTTPGetAction, address: SocketAddr) -> Result<(), String> {
    let scheme = http.scheme.as_deref().unwrap_or("HTTP").to_lowercase();
    let path = http
        .path
        .as_deref()
        .filter(|path| !path.is_empty())
        .unwrap_or("/");
    let slash = if path.starts_with('/') { "" } else { "/" };
    let host = http.host.as_deref().filter(|host| !host.is_empty());
    let authority = match host {
        Some(host) if !host.contains(':') => format!("{host}:{}", address.port()),
        Some(_) | None => address.to_string(),
    };
    let path = format!("{slash}{path}");
    let url = format!("{scheme}://{authority}{path}");
    let headers = headers(http, &authority);
    let fail = |error: io::Error| format!("Get {url:?}: {error}");
    let stream = TcpStream::connect(address).await.map_err(fail)?;
    let status = if scheme == "https" {
        let name = host.and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let name = name.unwrap_or_else(|| ServerName::from(address.ip()));
        let stream = TLS.connect(name, stream).await.map_err(fail)?;
        fairlead_http::status(stream, &path, &headers).await
    } else {
        fairlead_http::status(stream, &path, &headers).await
    };
    let status = status
        .map_err(fail)?
        .ok_or_else(|| format!("Get {url:?}: malformed HTTP response"))?;
    if (200..400).contains(&status) {
        Ok(())
    } else {
        Err(format!("HTTP probe failed with statuscode: {status}"))
    }
}

/// The probe's own headers, and the defaults that they do not replace.
fn headers<'a>(http: &'a HTTPGetAction, authority: &'a str) -> Vec<(&'a str, &'a str)> {
    let own = || http.http_headers.iter().flatten();
    let mut headers = vec![("connection", "close")];
    headers.extend(own().map(|header| (&*header.name, &*header.value)));
    for (name, value) in [
        ("host", authority),
        ("user-agent", "kube-probe/fairlead"),
        ("accept", "*/*"),
    ] {
        if !own().any(|header| header.name.eq_ignore_ascii_case(name)) {
            headers.push((name, value));
        }
    }
    headers
}

#[cfg(test)]
mod tests {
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
        let mut parameters =
            rcgen::CertificateParams::new(["elsewhere.example".to_owned()]).unwrap();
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
        assert_eq!(get(&action("HTTPS"), address).await, Ok(()));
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
        let refused = get(&action("HTTPS"), address).await.unwrap_err();
        assert_eq!(refused, "HTTP probe failed with statuscode: 503");
    }
}
