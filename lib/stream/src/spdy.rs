//! The part of SPDY/3.1 that Kubernetes uses. Only the client opens streams.
//!
//! Kubernetes' clients neither send nor obey window updates, so TCP alone provides back-pressure.

mod headers;
#[cfg(test)]
mod tests;

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::codec::{Decoder, Encoder};

use self::headers::Compression;
pub use self::headers::Headers;

/// kubectl sends at most 32 KiB at once.
const FRAME_BYTES_MAX: usize = 1 << 20;
const HEAD_BYTES: usize = 8;
/// The control bit and version 3: the upper half of a control frame's first word.
const CONTROL: u32 = 0x8003_0000;
const STREAM_MASK: u32 = 0x7fff_ffff;
const SYN_STREAM: u32 = CONTROL | 1;
const SYN_REPLY: u32 = CONTROL | 2;
const RST_STREAM: u32 = CONTROL | 3;
const PING: u32 = CONTROL | 6;
const HEADERS: u32 = CONTROL | 8;
const FLAG_FIN: u8 = 1;
const REFUSED_STREAM: u32 = 3;

/// A frame. `fin` ends the sender's direction of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the specification's")]
pub enum Frame {
    SynStream {
        stream: u32,
        headers: Headers,
        fin: bool,
    },
    SynReply {
        stream: u32,
    },
    Data {
        stream: u32,
        data: Bytes,
        fin: bool,
    },
    Reset {
        stream: u32,
    },
    Ping {
        id: u32,
    },
}

/// Encodes and decodes one connection's frames. It skips the kinds that [`Frame`] lacks.
#[derive(Default)]
pub struct Codec(Compression);

impl Frame {
    /// Data that does not end its stream.
    pub fn data(stream: u32, data: impl Into<Bytes>) -> Self {
        Self::Data {
            stream,
            data: data.into(),
            fin: false,
        }
    }

    /// The end of the sender's direction.
    pub fn fin(stream: u32) -> Self {
        Self::Data {
            stream,
            data: Bytes::new(),
            fin: true,
        }
    }
}

impl Codec {
    fn parse(&mut self, kind: u32, fin: bool, mut body: Bytes) -> io::Result<Option<Frame>> {
        Ok(match kind {
            stream @ ..=STREAM_MASK => Some(Frame::Data {
                stream,
                data: body,
                fin,
            }),
            SYN_STREAM => {
                let stream = body.try_get_u32()? & STREAM_MASK;
                let _parent_and_priority = body.try_get_uint(6)?;
                let headers = self.0.decode(&body)?;
                Some(Frame::SynStream {
                    stream,
                    headers,
                    fin,
                })
            }
            SYN_REPLY | HEADERS => {
                let stream = body.try_get_u32()? & STREAM_MASK;
                // Later blocks may refer to this one.
                self.0.decode(&body)?;
                if kind == SYN_REPLY {
                    Some(Frame::SynReply { stream })
                } else {
                    // Inflating is costly, so the caller gets a frame after which it can yield.
                    let data = Bytes::new();
                    Some(Frame::Data { stream, data, fin })
                }
            }
            RST_STREAM => Some(Frame::Reset {
                stream: body.try_get_u32()? & STREAM_MASK,
            }),
            PING => Some(Frame::Ping {
                id: body.try_get_u32()?,
            }),
            _ if kind >> 16 == CONTROL >> 16 => None,
            _ => return Err(io::Error::other("the SPDY version is not 3")),
        })
    }
}

impl Decoder for Codec {
    type Item = Frame;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<Frame>> {
        while let Some(mut head) = input.get(..HEAD_BYTES) {
            let (kind, flags, length) = (head.get_u32(), head.get_u8(), head.get_uint(3) as usize);
            if length > FRAME_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "a SPDY frame exceeds {FRAME_BYTES_MAX} bytes"
                )));
            }
            if input.len() < HEAD_BYTES + length {
                break;
            }
            input.advance(HEAD_BYTES);
            let body = input.split_to(length).freeze();
            if let Some(frame) = self.parse(kind, flags & FLAG_FIN != 0, body)? {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }
}

impl Encoder<Frame> for Codec {
    type Error = io::Error;

    fn encode(&mut self, frame: Frame, output: &mut BytesMut) -> io::Result<()> {
        let mut put = |kind, fin, parts: &[&[u8]]| {
            output.put_u32(kind);
            output.put_u8(if fin { FLAG_FIN } else { 0 });
            output.put_uint(parts.iter().map(|part| part.len() as u64).sum(), 3);
            parts.iter().for_each(|part| output.put_slice(part));
        };
        match frame {
            Frame::Data { stream, data, fin } => put(stream, fin, &[&data]),
            Frame::SynStream {
                stream,
                headers,
                fin,
            } => {
                let block = self.0.encode(&headers)?;
                put(SYN_STREAM, fin, &[&stream.to_be_bytes(), &[0; 6], &block]);
            }
            Frame::SynReply { stream } => {
                let block = self.0.encode(&Headers::new())?;
                put(SYN_REPLY, false, &[&stream.to_be_bytes(), &block]);
            }
            Frame::Reset { stream } => {
                let status = REFUSED_STREAM.to_be_bytes();
                put(RST_STREAM, false, &[&stream.to_be_bytes(), &status]);
            }
            Frame::Ping { id } => put(PING, false, &[&id.to_be_bytes()]),
        }
        Ok(())
    }
}
