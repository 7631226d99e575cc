//! The control plane's end of a tunnel.

use std::iter;

use fairlead_proto_node::{TunnelEnd, TunnelFrame};
use fairlead_stream::{Stream, tunnel};
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};

use super::until_idle;
use crate::{Outcome, Refusal};

/// `bytes` holds an agent's frames, each behind its length. Exactly the data up to the first end arrives, and the
/// control plane sends no more than its credit allows.
pub(super) async fn check(mut bytes: &[u8]) -> Outcome {
    let sent: Vec<_> =
        iter::from_fn(|| TunnelFrame::decode_length_delimited(&mut bytes).ok()).collect();
    let (first, rest) = sent.split_first().ok_or_else(|| Refusal::new("no frame"))?;
    let (agent, incoming) = mpsc::channel(1);
    let (stream, response) = tunnel::accept(first.clone(), ReceiverStream::new(incoming));
    let Stream {
        sender,
        mut receiver,
    } = stream;
    let calling = async move {
        for frame in rest {
            agent
                .send(Ok(frame.clone()))
                .await
                .expect("the call is read to its end");
        }
        until_idle().await;
    };
    let writing = async move {
        for _ in 0..4 {
            let _stopped = sender.send("data").await;
        }
        sender.finish();
    };
    let reading = async {
        let mut chunks = Vec::new();
        while let Ok(Some(chunk)) = receiver.recv().await {
            chunks.push((chunk.channel, chunk.data));
        }
        chunks
    };
    let has_data =
        |frame: &Result<TunnelFrame, _>| frame.as_ref().is_ok_and(|frame| !frame.data.is_empty());
    let counting = response.filter(has_data).fold(0, |count, _| count + 1);
    let ((), (), chunks, transmitted) = tokio::join!(calling, writing, reading, counting);

    let credit: u64 = sent.iter().map(|frame| u64::from(frame.credit)).sum();
    assert!(transmitted <= u64::from(first.window) + credit);
    let is_end =
        |frame: &TunnelFrame| frame.end() != TunnelEnd::Unspecified || !frame.error.is_empty();
    let before_end = sent.split_inclusive(is_end).next().unwrap_or_default();
    let expected = before_end.iter().filter(|frame| !frame.data.is_empty());
    let expected: Vec<_> = expected
        .map(|frame| (frame.channel, frame.data.clone()))
        .collect();
    assert_eq!(chunks, expected);
    Ok(())
}
