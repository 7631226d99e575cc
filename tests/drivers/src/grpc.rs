//! Unary gRPC calls on a Unix socket, without generated messages.

use std::convert::Infallible;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::encoding::{decode_varint, encode_varint};
use tokio::net::UnixListener;

/// An encoded message, or the text of the status `INTERNAL`.
pub type Reply = Result<Vec<u8>, &'static str>;

/// Each occurrence of a field. A number is given in decimal digits.
pub fn fields(mut message: &[u8], number: u64) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let (key, value) = (
            decode_varint(&mut message).expect("a key"),
            decode_varint(&mut message).expect("a number or a length"),
        );
        let content = match key & 7 {
            0 => value.to_string().into_bytes(),
            _ => message
                .split_off(..value as usize)
                .expect("a whole field")
                .to_vec(),
        };
        found.extend((key >> 3 == number).then_some(content));
    }
    found
}

/// The field at a path of numbers.
pub fn text(message: &[u8], path: &[u64]) -> String {
    let content = path.iter().fold(message.to_vec(), |message, number| {
        fields(&message, *number).pop().unwrap_or_default()
    });
    String::from_utf8(content).expect("the field is text")
}

/// Encodes a text or a message as a field.
pub fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    encode_varint(content.as_ref().len() as u64, &mut bytes);
    [&bytes, content.as_ref()].concat()
}

/// Passes each call's path and message to `respond`.
pub async fn serve<F: Future<Output = Reply> + Send + 'static>(
    listener: UnixListener,
    respond: impl Fn(String, Bytes) -> F + Clone + Send + 'static,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let respond = respond.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let respond = respond.clone();
            async move {
                let method = request.uri().path().to_owned();
                let body = request.into_body().collect().await;
                let message = body.expect("a whole request").to_bytes().slice(5..);
                let pending = respond(method, message);
                let frames = frames(pending.await).into_iter().map(Ok::<_, Infallible>);
                Response::builder()
                    .header("content-type", "application/grpc")
                    .body(StreamBody::new(futures::stream::iter(frames)))
            }
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let (from_client, to_client) = stream.into_split();
        let (to_server, fixed) = tokio::io::duplex(1 << 16);
        tokio::spawn(fairlead_socket_authority::copy_fixed(
            from_client,
            to_server,
        ));
        let connection = TokioIo::new(tokio::io::join(fixed, to_client));
        tokio::spawn(server.serve_connection(connection, service));
    }
}

fn frames(reply: Reply) -> Vec<Frame<Bytes>> {
    let (status, text) = reply
        .as_ref()
        .map_or_else(|text| ("13", *text), |_| ("0", ""));
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static(status));
    trailers.insert("grpc-message", HeaderValue::from_static(text));
    let data = reply.ok().map(|data| {
        let framed = [&[0][..], &(data.len() as u32).to_be_bytes(), &data].concat();
        Frame::data(Bytes::from(framed))
    });
    data.into_iter()
        .chain([Frame::trailers(trailers)])
        .collect()
}
