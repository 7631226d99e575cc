//! Layers' compression, recognised by content: media types are often wrong.

use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

const BUFFER_BYTES: usize = 128 * 1024;
const TOO_LARGE: &str =
    "the layer is damaged, or needs too much memory: compress it with a window of at most 128 MiB";

/// Reads all frames of a zstd stream, and passes over skippable ones (RFC 8878 §3.1), which `zstd:chunked`
/// layers contain.
struct Zstd<R> {
    source: R,
    frame: FrameDecoder,
    is_in_frame: bool,
}

/// The tar in a layer that is compressed with gzip, with zstd, or not at all.
pub(super) fn decompress<'a>(mut blob: impl Read + 'a) -> io::Result<impl Read + 'a> {
    let mut magic = Vec::new();
    blob.by_ref().take(4).read_to_end(&mut magic)?;
    let source = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(magic.clone()).chain(blob));
    let tar: Box<dyn Read + 'a> = match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(source)),
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Box::new(Zstd::new(source)),
        _ => Box::new(source),
    };
    Ok(BufReader::with_capacity(BUFFER_BYTES, tar))
}

impl<R: BufRead> Zstd<R> {
    fn new(source: R) -> Self {
        let mut frame = FrameDecoder::new();
        // The process has a limit on its memory. A small layer fits into it, whatever window it declares.
        frame.set_max_window_size(u64::MAX);
        Self {
            source,
            frame,
            is_in_frame: false,
        }
    }

    fn start_frame(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.source) {
            Ok(()) => self.is_in_frame = true,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let mut skipped = self.source.by_ref().take(length.into());
                io::copy(&mut skipped, &mut io::sink())?;
            }
            Err(error) => return Err(io::Error::other(error.to_string())),
        }
        Ok(())
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                if self.source.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.start_frame()?;
            } else if self.frame.can_collect() > 0 {
                return self.frame.read(buffer);
            } else if self.frame.is_finished() {
                self.is_in_frame = false;
            } else {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                let decode = || self.frame.decode_blocks(&mut self.source, one);
                // ruzstd panics if it gets no memory.
                catch_unwind(AssertUnwindSafe(decode))
                    .map_err(|_printed| io::Error::other(TOO_LARGE))?
                    .map_err(|error| io::Error::other(error.to_string()))?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `printf 'layer layer layer layer layer ' | zstd`.
    const FRAME: &[u8] = b"\x28\xb5\x2f\xfd\x04\x58\x65\x00\x00\x30\x6c\x61\x79\x65\x72\x20\x01\x00\x01\x4b\x11\x24\xa2\x20\x47";
    const SKIPPABLE: &[u8] = b"\x50\x2a\x4d\x18\x03\0\0\0toc";

    fn read(blob: &[u8]) -> io::Result<String> {
        io::read_to_string(decompress(blob)?)
    }

    #[test]
    fn zstd_frames_are_joined_and_skippable_ones_ignored() {
        let blob = [SKIPPABLE, FRAME, SKIPPABLE, FRAME, SKIPPABLE].concat();
        assert_eq!(read(&blob).unwrap(), "layer ".repeat(10));
        assert!(read(&FRAME[..FRAME.len() - 6]).is_err());
        assert_eq!(read(b"ta").unwrap(), "ta");
    }
}
