//! Carries a stream to a pod's port between a follower and the leader.
//!
//! The follower posts a [`PodPort`] to [`PATH`] and upgrades the connection to [`PROTOCOL`]. Both
//! sides then send frames: a type (1 byte), a length (2 bytes, big-endian) and a payload. Plain bytes
//! could not tell the follower why the agent failed to connect.

use std::io;

use bytes::Bytes;
use fairlead_pki::CONTROL_SERVER_NAME;
use fairlead_store::Member;
use fairlead_stream::{CHUNK_BYTES_MAX, Receiver, Sender, Stream};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::{FrontProxy, PodPort, REMOTE_GROUP, REMOTE_USER};

/// Where the leader's API server takes relays. Only administrators may open one.
pub const PATH: &str = "/fairlead/v1/relay";
/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "fairlead-relay/1";

const DATA: u8 = 0;
const FINISH: u8 = 1;
/// The payload is the reason.
const FAIL: u8 = 2;

/// Asks `leader` for a stream to `port`.
pub(crate) async fn open(
    front_proxy: &FrontProxy,
    leader: &Member,
    port: &PodPort,
) -> io::Result<Stream> {
    let address = (front_proxy.api_address)(leader)
        .ok_or_else(|| io::Error::other("its endpoint does not tell where it serves the API"))?;
    let socket = front_proxy.dial(address).await?;
    let request = Request::post(PATH)
        .header(header::HOST, CONTROL_SERVER_NAME)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, PROTOCOL)
        .header(REMOTE_USER, "system:apiserver")
        .header(REMOTE_GROUP, "system:masters")
        .body(Full::new(Bytes::from(json!(port).to_string())))
        .map_err(io::Error::other)?;
    let response = fairlead_http::send(socket, request).await;
    let response = response.map_err(io::Error::other)?;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        code => {
            let body = response.collect().await.map_err(io::Error::other)?;
            let status: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
            let message = status["message"].as_str().unwrap_or(code.as_str());
            return Err(io::Error::other(message.to_owned()));
        }
    }
    let upgraded = fairlead_http::upgrade(response)
        .await
        .map_err(io::Error::other)?;
    let (near, far) = Stream::pair();
    tokio::spawn(carry(upgraded, far));
    Ok(near)
}

/// Copies both directions of `stream` over `socket`, until both have ended.
pub async fn carry(socket: impl AsyncRead + AsyncWrite, Stream { sender, receiver }: Stream) {
    let (reader, writer) = tokio::io::split(socket);
    let (sent, ()) = tokio::join!(send(receiver, writer), receive(reader, sender));
    if let Err(error) = sent {
        tracing::debug!(%error, "a relay ended early");
    }
}

async fn send(mut receiver: Receiver, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    loop {
        let (kind, mut payload) = match receiver.recv().await {
            Ok(Some(chunk)) => (DATA, chunk.data),
            Ok(None) => (FINISH, Bytes::new()),
            Err(error) => (FAIL, error.to_string().into()),
        };
        payload.truncate(CHUNK_BYTES_MAX);
        let length = u16::try_from(payload.len()).map_err(io::Error::other)?;
        let frame = [&[kind][..], &length.to_be_bytes(), &payload].concat();
        writer.write_all(&frame).await?;
        writer.flush().await?;
        if kind != DATA {
            return Ok(());
        }
    }
}

async fn receive(mut reader: impl AsyncRead + Unpin, sender: Sender) {
    loop {
        let frame = tokio::select! {
            frame = read_frame(&mut reader) => frame,
            () = sender.closed() => return,
        };
        match frame {
            Ok((DATA, payload)) => {
                if sender.send(payload).await.is_err() {
                    return;
                }
            }
            Ok((FINISH, _)) => return sender.finish(),
            Ok((_, reason)) => return sender.fail(String::from_utf8_lossy(&reason)),
            Err(error) => return sender.fail(format!("the relay between members broke: {error}")),
        }
    }
}

async fn read_frame(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let kind = reader.read_u8().await?;
    let mut payload = vec![0; reader.read_u16().await?.into()];
    reader.read_exact(&mut payload).await?;
    Ok((kind, payload))
}

#[cfg(test)]
mod tests {
    use fairlead_stream::Error;

    use super::*;

    fn relayed() -> (Stream, Stream) {
        let (left, right) = tokio::io::duplex(64);
        let [left, right] = [left, right].map(|socket| {
            let (near, far) = Stream::pair();
            tokio::spawn(carry(socket, far));
            near
        });
        (left, right)
    }

    #[tokio::test]
    async fn half_close_and_failure_cross_the_relay() {
        let (mut left, mut right) = relayed();
        left.sender.send(vec![7; CHUNK_BYTES_MAX]).await.unwrap();
        left.sender.finish();
        let chunk = right.receiver.recv().await.unwrap().unwrap();
        assert_eq!(chunk.data, vec![7; CHUNK_BYTES_MAX]);
        assert_eq!(right.receiver.recv().await, Ok(None));

        right.sender.send("late").await.unwrap();
        right.sender.fail("refused");
        assert_eq!(left.receiver.recv().await.unwrap().unwrap().data, "late");
        let failed = Error::Failed("refused".to_owned());
        assert_eq!(left.receiver.recv().await, Err(failed));
    }
}
