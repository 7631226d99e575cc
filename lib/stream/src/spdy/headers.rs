//! SPDY's header blocks. All blocks of one direction form a single zlib stream.

use std::{collections::BTreeMap, io};

use bytes::{Buf, BufMut};
use zlib_rs::{Deflate, DeflateFlush, Inflate, InflateError, InflateFlush};

/// The preset dictionary that SPDY/3 prescribes. Its Adler-32 is 0xe3c6a7c2.
const DICTIONARY: &[u8] = include_bytes!("dictionary.bin");
/// The limit on a block after decompression. kubectl's blocks are under 100 bytes.
pub(super) const BLOCK_BYTES_MAX: usize = 4096;
const WINDOW_BITS: u8 = 15;

/// Values by lowercase name.
pub type Headers = BTreeMap<String, String>;

/// The zlib state of both directions.
pub(super) struct Compression {
    inflate: Inflate,
    deflate: Deflate,
}

impl Default for Compression {
    fn default() -> Self {
        let mut deflate = Deflate::new(2, true, WINDOW_BITS);
        deflate
            .set_dictionary(DICTIONARY)
            .expect("the stream is new");
        let inflate = Inflate::new(true, WINDOW_BITS);
        Self { inflate, deflate }
    }
}

impl Compression {
    pub(super) fn decode(&mut self, compressed: &[u8]) -> io::Result<Headers> {
        let mut block = [0; BLOCK_BYTES_MAX + 1];
        let length = self.inflate(compressed, &mut block).map_err(|error| {
            io::Error::other(format!("cannot inflate SPDY headers: {}", error.as_str()))
        })?;
        if length > BLOCK_BYTES_MAX {
            return Err(io::Error::other(format!(
                "SPDY headers exceed {BLOCK_BYTES_MAX} bytes"
            )));
        }
        let mut block = &block[..length];
        (0..block.try_get_u32()?)
            .map(|_| Ok((take_text(&mut block)?, take_text(&mut block)?)))
            .collect()
    }

    pub(super) fn encode(&mut self, headers: &Headers) -> io::Result<Vec<u8>> {
        let mut block = Vec::new();
        block.put_u32(headers.len() as u32);
        for text in headers.iter().flat_map(|(name, value)| [name, value]) {
            block.put_u32(text.len() as u32);
            block.put_slice(text.as_bytes());
        }
        // Enough for incompressible data, the zlib header and the flush marker.
        let mut compressed = vec![0; 2 * block.len() + 64];
        let before = self.deflate.total_out();
        self.deflate
            .compress(&block, &mut compressed, DeflateFlush::SyncFlush)
            .map_err(|error| io::Error::other(error.as_str()))?;
        compressed.truncate((self.deflate.total_out() - before) as usize);
        Ok(compressed)
    }

    fn inflate(&mut self, input: &[u8], output: &mut [u8]) -> Result<usize, InflateError> {
        let inflate = &mut self.inflate;
        let (read, written) = (inflate.total_in(), inflate.total_out());
        let mut status = inflate.decompress(input, output, InflateFlush::SyncFlush);
        if let Err(InflateError::NeedDict { .. }) = status {
            inflate.set_dictionary(DICTIONARY)?;
            let rest = &input[(inflate.total_in() - read) as usize..];
            status = inflate.decompress(rest, output, InflateFlush::SyncFlush);
        }
        status.map(|_| (inflate.total_out() - written) as usize)
    }
}

fn take_text(block: &mut &[u8]) -> io::Result<String> {
    let length = block.try_get_u32()? as usize;
    let text = block
        .split_off(..length)
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(String::from_utf8_lossy(text).into_owned())
}
