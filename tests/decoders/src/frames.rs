//! The frames of `exec` and `port-forward` from a client, and of a node's tunnel.

mod reference;
mod tunnel;

use std::{cell::RefCell, future::ready, time::Duration};

use fairlead_connect::{command, port_forward};
use fairlead_stream::{
    Stream,
    pod::{Input, Output, StdioOptions},
};
use tokio::{
    io::{AsyncWriteExt, duplex},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{Outcome, Refusal, first_word};

/// Longer than every timeout of a session.
const HANG: Duration = Duration::from_secs(600);

/// `PROTOCOL BYTES`, for `v1`, `v4`, `v5` and `spdy` (exec), `ports`, `forward` and `nested` (port-forward), or
/// `tunnel`: a node receives only bytes that one channel carried, and every stream ends once the peer has left.
///
/// The runtime's clock must be paused.
pub async fn frames(input: &[u8]) -> Outcome {
    let (protocol, bytes) = first_word(input);
    let outcome = match protocol {
        b"tunnel" => timeout(HANG, tunnel::check(bytes)).await,
        _ => timeout(HANG, session(protocol, bytes)).await,
    };
    outcome.expect("the session ends")
}

/// With a paused clock, a sleep ends when no task can make progress.
async fn until_idle() {
    sleep(Duration::from_millis(1)).await;
}

async fn session(protocol: &[u8], bytes: &[u8]) -> Outcome {
    let (mut client, server) = duplex(1 << 16);
    let nodes = RefCell::new(JoinSet::new());
    let open = |is_command| {
        let (near, far) = Stream::pair();
        nodes.borrow_mut().spawn(echo(far, is_command));
        ready(Ok(near))
    };
    let serving = async {
        let stdio = StdioOptions {
            stdin: true,
            stdout: true,
            stderr: false,
            tty: true,
        };
        let exec = |io, protocol| command::serve(io, protocol, stdio, open(true));
        let forward =
            |io, protocol| port_forward::serve(io, protocol, vec![80, 81], |_| open(false));
        let (_error, channels) = match protocol {
            b"v1" => (
                exec(server, command::Protocol::WebSocketV1).await,
                reference::channels(bytes),
            ),
            b"v4" => (
                exec(server, command::Protocol::WebSocketV4).await,
                reference::channels(bytes),
            ),
            b"spdy" => (
                exec(server, command::Protocol::Spdy).await,
                reference::streams(bytes),
            ),
            b"ports" => (
                forward(server, port_forward::Protocol::Channels).await,
                reference::channels(bytes),
            ),
            b"forward" => (
                forward(server, port_forward::Protocol::Spdy).await,
                reference::streams(bytes),
            ),
            b"nested" => (
                forward(server, port_forward::Protocol::SpdyOverWebSocket).await,
                reference::streams(&reference::messages(bytes).concat()),
            ),
            _ => (
                exec(server, command::Protocol::WebSocketV5).await,
                reference::channels(bytes),
            ),
        };
        channels
    };
    let sending = async move {
        let _server_left = client.write_all(bytes).await;
        until_idle().await;
    };
    let (channels, ()) = tokio::join!(serving, sending);
    let mut received = nodes.take().join_all().await;
    received.retain(|data| !data.is_empty());
    for data in &received {
        let carried = |sent: &Vec<u8>| sent.windows(data.len()).any(|part| part == data.as_slice());
        assert!(
            channels.values().any(carried),
            "{data:?} is not in {channels:?}"
        );
    }
    received
        .first()
        .map(drop)
        .ok_or_else(|| Refusal::new("no data reached the node"))
}

/// A node that returns its input. The result is all of that input.
async fn echo(
    Stream {
        sender,
        mut receiver,
    }: Stream,
    is_command: bool,
) -> Vec<u8> {
    let mut received = Vec::new();
    if is_command {
        loop {
            let output = match Input::recv(&mut receiver).await {
                Ok(Some(Input::Stdin(data))) => {
                    received.extend_from_slice(&data);
                    Output::Stdout(data)
                }
                Ok(Some(Input::CloseStdin)) => Output::Exit(1),
                Ok(Some(Input::Resize { .. })) => continue,
                Ok(None) | Err(fairlead_stream::Error::Cancelled) => break,
                Err(error) => panic!("{error}"),
            };
            let _client_left = output.send(&sender).await;
        }
    } else {
        while let Ok(Some(chunk)) = receiver.recv().await {
            received.extend_from_slice(&chunk.data);
            let _client_left = sender.send(chunk.data).await;
        }
    }
    sender.finish();
    received
}
