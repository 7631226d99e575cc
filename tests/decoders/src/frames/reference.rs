//! Lenient readers of WebSocket and SPDY that share no code with the server. They stop at an incomplete frame.

use std::collections::BTreeMap;

/// All data of each channel or stream.
pub(super) type Channels = BTreeMap<u32, Vec<u8>>;

/// WebSocket messages whose first byte is the channel.
pub(super) fn channels(bytes: &[u8]) -> Channels {
    let mut channels = Channels::new();
    for message in messages(bytes) {
        if let [channel, data @ ..] = message.as_slice() {
            channels.entry((*channel).into()).or_default().extend(data);
        }
    }
    channels
}

/// RFC 6455 §5.2, with the fragments joined.
pub(super) fn messages(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let (mut messages, mut fragments) = (Vec::new(), Vec::new());
    while let Some((head, payload)) = websocket_frame(&mut bytes) {
        let (is_control, is_last) = (head & 0x08 != 0, head & 0x80 != 0);
        if !is_control {
            fragments.extend(payload);
            messages.extend(is_last.then(|| std::mem::take(&mut fragments)));
        }
    }
    messages
}

/// SPDY's data frames.
pub(super) fn streams(mut bytes: &[u8]) -> Channels {
    let mut streams = Channels::new();
    while let Some(head) = bytes.split_off(..8)
        && let Some(body) = bytes.split_off(..number(&head[5..]))
    {
        if head[0] & 0x80 == 0 {
            streams
                .entry(number(&head[..4]) as u32)
                .or_default()
                .extend(body);
        }
    }
    streams
}

fn websocket_frame(bytes: &mut &[u8]) -> Option<(u8, Vec<u8>)> {
    let head = bytes.split_off(..2)?;
    let length = match head[1] & 0x7f {
        126 => number(bytes.split_off(..2)?),
        127 => number(bytes.split_off(..8)?),
        short => short.into(),
    };
    let mask = bytes.split_off(..4)?.iter().cycle();
    let payload = bytes.split_off(..length)?.iter().zip(mask);
    Some((head[0], payload.map(|(byte, mask)| byte ^ mask).collect()))
}

fn number(big_endian: &[u8]) -> usize {
    let bytes = big_endian.iter();
    bytes.fold(0, |number, byte| number << 8 | usize::from(*byte))
}
