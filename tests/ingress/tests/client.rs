//! Sends one request on a connection of its own.

use std::{net::Ipv4Addr, sync::Arc};

use anyhow::Result;
use http_body_util::{BodyExt, Full};
use hyper::{body::Bytes, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpSocket,
};
use tokio_rustls::TlsConnector;

use crate::{
    case::Request,
    message::{Message, in_chunks, text},
    server::{HTTP, HTTPS},
};

pub(crate) async fn send(
    request: Request,
    address: Ipv4Addr,
    mut tls: ClientConfig,
) -> Result<Message> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((request.source, 0).into())?;
    if !request.has("tls") {
        let stream = socket.connect((address, HTTP).into()).await?;
        return speak_http1(&request, stream).await;
    }
    let stream = socket.connect((address, HTTPS).into()).await?;
    if request.has("http2") {
        tls.alpn_protocols = vec![b"h2".to_vec()];
    }
    let name = request.host.split(':').next().unwrap_or_default();
    let name = ServerName::try_from(name.to_owned())?;
    let stream = TlsConnector::from(Arc::new(tls))
        .connect(name, stream)
        .await?;
    if request.has("http2") {
        speak_http2(&request, stream).await
    } else {
        speak_http1(&request, stream).await
    }
}

async fn speak_http1(request: &Request, stream: impl AsyncRead + AsyncWrite) -> Result<Message> {
    let version = if request.has("http1.0") { "1.0" } else { "1.1" };
    let mut lines = vec![
        format!("{} {} HTTP/{version}", request.method, request.target),
        format!("Host: {}", request.host),
    ];
    lines.extend(request.headers.iter().cloned());
    let mut body = text(request.body_size.unwrap_or(0));
    if request.has("chunks") {
        lines.push("Transfer-Encoding: chunked".to_owned());
        body = in_chunks(&body);
    } else if request.has("body") {
        lines.push(format!("Content-Length: {}", body.len()));
    }
    let bytes = format!("{}\r\n\r\n{body}", lines.join("\r\n"));
    let (from, mut to) = tokio::io::split(stream);
    // A proxy may answer before it has read the body, and then close the connection.
    let writing = async {
        let _may_be_cut = to.write_all(bytes.as_bytes()).await;
        let _may_be_cut = to.flush().await;
        std::future::pending::<Result<Message>>().await
    };
    tokio::select! {
        response = read_response(request, from) => response,
        never = writing => never,
    }
}

async fn read_response(request: &Request, stream: impl AsyncRead + Unpin) -> Result<Message> {
    let mut stream = BufReader::new(stream);
    let mut response = Message::read_head(&mut stream).await?;
    while response.status()? == 100 {
        response = Message::read_head(&mut stream).await?;
    }
    let has_body = request.method != "HEAD" && ![101, 204, 304].contains(&response.status()?);
    if has_body && !response.read_body(&mut stream).await? {
        stream.read_to_end(&mut response.body).await?;
    }
    Ok(response)
}

async fn speak_http2(
    request: &Request,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Message> {
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let url = format!("https://{}{}", request.host, request.target);
    let mut head = hyper::Request::builder()
        .method(request.method.as_str())
        .uri(url);
    for (name, value) in request
        .headers
        .iter()
        .filter_map(|line| line.split_once(": "))
    {
        head = head.header(name, value);
    }
    let body = Full::new(Bytes::from(text(request.body_size.unwrap_or(0))));
    let (head, body) = sender.send_request(head.body(body)?).await?.into_parts();
    let mut headers = Vec::new();
    for (name, value) in &head.headers {
        headers.push((name.to_string(), value.to_str()?.to_owned()));
    }
    Ok(Message {
        first_line: format!("HTTP/2 {}", head.status),
        headers,
        body: body.collect().await?.to_bytes().to_vec(),
    })
}
