//! Checks by HTTP and HTTPS.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use fairlead_http::tls::{AnyServer, client_config};
use http_body_util::BodyExt;
use hyper::Request;
use rustls::pki_types::ServerName;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, BufReader, empty, join,
    sink,
};
use tokio_rustls::TlsConnector;

use crate::{Failure, HttpCheck, pattern, tcp::connect};

/// A pattern is sought in this much of a body.
const BODY_BYTES_MAX: usize = 256 * 1024;
/// The final status must come within this much of a reply.
const HEADS_BYTES_MAX: u64 = 64 * 1024;

/// As in keepalived and Kubernetes' probes, a check asks whether a server works, not who it is.
static TLS: LazyLock<TlsConnector> = LazyLock::new(|| {
    let config = client_config(Arc::new(AnyServer), None);
    Arc::new(config.expect("only a client's certificate can be unusable")).into()
});

pub(crate) async fn get(server: SocketAddr, check: &HttpCheck) -> Result<(), Failure> {
    let stream = connect(server).await?;
    let host = check.host.clone().unwrap_or_else(|| server.to_string());
    if !check.is_tls {
        return exchange(stream, &host, check).await;
    }
    // An address is not sent as a server name (RFC 6066 §3).
    let name = host.split(':').next().unwrap_or_default().to_owned();
    let name = ServerName::try_from(name).unwrap_or(ServerName::IpAddress(server.ip().into()));
    exchange(TLS.connect(name, stream).await?, &host, check).await
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    host: &str,
    check: &HttpCheck,
) -> Result<(), Failure> {
    let headers = [
        ("Host", host),
        ("User-Agent", "fairlead-health"),
        ("Accept", "*/*"),
        ("Connection", "close"),
    ];
    if check.body.is_none() {
        let status = final_status(stream, &check.path, &headers).await?;
        return expect_status(check, status.ok_or(Failure::Malformed)?);
    }
    let mut request = Request::get(check.path.as_str());
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = request.body(String::new());
    let request = request.map_err(|error| Failure::Unusable(error.to_string()))?;
    let reply = fairlead_http::send(stream, request).await;
    let mut reply = reply.map_err(io::Error::other)?;
    expect_status(check, reply.status().as_u16())?;
    let (mut body, mut broken) = (Vec::new(), None);
    while body.len() < BODY_BYTES_MAX && broken.is_none() {
        match reply.body_mut().frame().await {
            Some(Ok(frame)) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Some(Err(error)) => broken = Some(io::Error::other(error)),
            None => break,
        }
    }
    body.truncate(BODY_BYTES_MAX);
    // Many servers end a body by closing, without TLS' close_notify. A match counts anyway.
    pattern::expect(check.body.as_deref(), &[body])
        .map_err(|failure| broken.map_or(failure, Failure::Io))
}

/// [`fairlead_http::status`] of the reply that follows any interim ones (RFC 9110 §15.2).
async fn final_status(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    headers: &[(&str, &str)],
) -> io::Result<Option<u16>> {
    // The first call only sends, and the second only reads.
    fairlead_http::status(join(empty(), &mut stream), path, headers).await?;
    let mut reply = BufReader::new(stream.take(HEADS_BYTES_MAX));
    let start = skip_interim(&mut reply).await?;
    fairlead_http::status(join(start.as_slice().chain(reply), sink()), path, &[]).await
}

/// Returns the bytes that it has read of the final reply. Status 101 is final.
async fn skip_interim(reply: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    const START_BYTES: u64 = "HTTP/1.1 100".len() as u64;
    loop {
        let mut line = Vec::new();
        (&mut *reply)
            .take(START_BYTES)
            .read_to_end(&mut line)
            .await?;
        let rest = line.strip_prefix(b"HTTP/1.");
        if !matches!(rest, Some([_, b' ', b'1', _, _])) || line.ends_with(b"101") {
            return Ok(line);
        }
        while reply.read_until(b'\n', &mut line).await? > 0 && !line.trim_ascii().is_empty() {
            line.clear();
        }
    }
}

fn expect_status(check: &HttpCheck, status: u16) -> Result<(), Failure> {
    let is_expected = match &check.statuses[..] {
        [] => (200..400).contains(&status),
        ranges => ranges
            .iter()
            .any(|&(first, last)| (first..=last).contains(&status)),
    };
    is_expected.then_some(()).ok_or(Failure::Status(status))
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivatePkcs8KeyDer;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    use super::*;

    #[tokio::test]
    async fn https_check_sends_its_host_and_judges_status_and_body() {
        const CHUNKED: &str =
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nrea\r\n2\r\ndy\r\n0\r\n\r\n";
        let made = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let config = fairlead_crypto::server().with_no_client_auth();
        let config = config.with_single_cert(vec![made.cert.der().clone()], key.into());
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        for (reply, statuses, body, expected) in [
            (CHUNKED, vec![], None, "fine"),
            (
                "HTTP/1.1 100\r\n\r\nHTTP/1.1 103 Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 200 OK\n",
                vec![],
                None,
                "fine",
            ),
            (
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\n",
                vec![],
                None,
                "HTTP status 503",
            ),
            (CHUNKED, vec![], Some("^ready$"), "fine"),
            (
                CHUNKED,
                vec![],
                Some("^up"),
                "the reply does not match \"^up\"",
            ),
            (CHUNKED, vec![(204, 204)], Some("ready"), "HTTP status 200"),
            (
                "HTTP/1.1 401 No\r\n\r\n",
                vec![(200, 299), (401, 401)],
                None,
                "fine",
            ),
            (
                "HTTP/1.0 200 OK\r\n\r\nready",
                vec![],
                Some("ready"),
                "fine",
            ),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let check = HttpCheck {
                is_tls: true,
                path: "/".to_owned(),
                host: Some("shop.example:8443".to_owned()),
                statuses,
                body: body.map(str::to_owned),
            };
            let serve = async {
                let (stream, _) = listener.accept().await.unwrap();
                let mut stream = acceptor.accept(stream).await.unwrap();
                assert_eq!(stream.get_ref().1.server_name(), Some("shop.example"));
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                let request = String::from_utf8(request).unwrap().to_lowercase();
                assert!(request.contains("host: shop.example:8443\r\n"), "{request}");
                stream.write_all(reply.as_bytes()).await.unwrap();
                stream.flush().await.unwrap();
            };
            let (outcome, ()) = tokio::join!(get(listener.local_addr().unwrap(), &check), serve);
            let told = outcome.map_or_else(|failure| failure.to_string(), |()| "fine".to_owned());
            assert_eq!(told, expected, "{check:?}");
        }
    }
}
