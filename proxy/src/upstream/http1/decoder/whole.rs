//! Reads one whole response from memory, for tests and the fuzzer.

use bytes::BytesMut;
use http::{HeaderMap, StatusCode};

use super::{Decoder, Piece};

/// So small that a short input can exceed it.
const HEAD_BYTES_MAX: usize = 200;

/// All that the proxy learns of a pod's response, also of one that fails.
#[derive(Debug, Default, PartialEq)]
pub struct Decoded {
    /// The final head.
    pub head: Option<(StatusCode, HeaderMap)>,
    /// The body, without its chunks' framing.
    pub body: Vec<u8>,
    /// The fields after the last chunk.
    pub trailers: Option<HeaderMap>,
    /// Whether the connection is reusable, and the bytes after the response. `None` if the response fails.
    pub end: Option<(bool, Vec<u8>)>,
}

impl Decoded {
    /// The response of a pod that sends these pieces, and then closes its connection.
    pub fn of(pieces: &[&[u8]]) -> Self {
        let mut decoded = Self::default();
        decoded.end = decoded.read(pieces);
        decoded
    }

    fn read(&mut self, pieces: &[&[u8]]) -> Option<(bool, Vec<u8>)> {
        let (mut decoder, mut input) = (Decoder::new(HEAD_BYTES_MAX), BytesMut::new());
        let mut pieces = pieces.iter().copied();
        decoder.begin(false);
        while self.head.is_none() {
            input.extend_from_slice(pieces.next()?);
            let head = decoder.head(&mut input).ok()?;
            self.head = head.map(|head| (head.status(), head.headers().clone()));
        }
        self.body
            .extend(decoder.whole_body(&mut input).unwrap_or_default());
        loop {
            match decoder.body(&mut input).ok()? {
                Piece::Frame(frame) => match frame.into_data() {
                    Ok(data) => self.body.extend(data),
                    Err(frame) => self.trailers = frame.into_trailers().ok(),
                },
                Piece::Incomplete => match pieces.next() {
                    Some(piece) => input.extend_from_slice(piece),
                    None => decoder.end_of_stream().ok()?,
                },
                Piece::End => break,
            }
        }
        pieces.for_each(|piece| input.extend_from_slice(piece));
        Some((decoder.is_reusable(), input.to_vec()))
    }
}
