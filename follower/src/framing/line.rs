//! One line of a file: its time, stream and text.

use jiff::Timestamp;

use crate::record::{SECOND_NS, Stream};

/// The length of `2026-12-29T07:53:16`.
const SECOND_BYTES: usize = 19;
/// Quotes in a JSON string are escaped, so no value can hold this.
const TIME_KEY: &[u8] = br#""time":""#;
/// .NET begins its files with one, which would make a first line of JSON plain text.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The form of a file's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `TIME STREAM F|P TEXT`. A line of another form is text.
    Cri,
    /// Lines without a time.
    Text,
    /// An object on each line, which may have a `time`.
    JsonLines,
}

#[derive(Clone, Copy)]
pub(crate) struct Line<'a> {
    /// The offset after its line feed.
    pub(super) end: usize,
    pub(crate) time_ns: Option<i64>,
    pub(super) stream: Stream,
    /// Whether the stream's next line goes on with it.
    pub(super) is_part: bool,
    /// Without LF or CRLF.
    pub(super) text: &'a [u8],
}

/// Remembers the last second that it parsed, because lines come in bursts.
#[derive(Default)]
pub(crate) struct Parser {
    second: [u8; SECOND_BYTES],
    zone: Vec<u8>,
    second_ns: Option<i64>,
}

impl Parser {
    /// The line that begins at `start`, if it has its line feed.
    pub(crate) fn line<'a>(
        &mut self,
        format: Format,
        data: &'a [u8],
        start: usize,
    ) -> Option<Line<'a>> {
        let feed = start + memchr::memchr(b'\n', &data[start..])?;
        Some(self.parse(format, &data[start..feed], feed + 1))
    }

    /// `text` is a line without its line feed.
    pub(crate) fn parse<'a>(&mut self, format: Format, text: &'a [u8], end: usize) -> Line<'a> {
        let mut line = Line {
            end,
            time_ns: None,
            stream: Stream::None,
            is_part: false,
            text,
        };
        match format {
            Format::Cri => line = self.cri(text, end).unwrap_or(line),
            Format::JsonLines => {
                let time =
                    memchr::memmem::find(text, TIME_KEY).map(|at| &text[at + TIME_KEY.len()..]);
                line.time_ns = time.and_then(|time| Some(self.time(time, b'"')?.0));
            }
            Format::Text => line.text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text),
        }
        if !line.is_part {
            line.text = line.text.strip_suffix(b"\r").unwrap_or(line.text);
        }
        line
    }

    fn cri<'a>(&mut self, text: &'a [u8], end: usize) -> Option<Line<'a>> {
        let (time_ns, rest) = self.time(text, b' ')?;
        let (stream, rest) = rest.split_first_chunk::<7>()?;
        let stream = match stream {
            b"stdout " => Stream::Stdout,
            b"stderr " => Stream::Stderr,
            _ => return None,
        };
        let tags = rest.iter().position(|byte| *byte == b' ');
        Some(Line {
            end,
            time_ns: Some(time_ns),
            stream,
            is_part: rest.first() == Some(&b'P'),
            text: &rest[tags.map_or(rest.len(), |space| space + 1)..],
        })
    }

    /// Reads a time of RFC 3339 and the byte `stop`. Also returns the rest. containerd writes the machine's zone, and
    /// leaves trailing zeros out.
    fn time<'a>(&mut self, text: &'a [u8], stop: u8) -> Option<(i64, &'a [u8])> {
        let (second, mut rest) = text.split_first_chunk::<SECOND_BYTES>()?;
        let mut fraction_ns = 0;
        if let Some(digits) = rest.strip_prefix(b".") {
            let mut count = 0;
            for digit in digits.iter().take(9).take_while(|d| d.is_ascii_digit()) {
                fraction_ns = fraction_ns * 10 + i64::from(digit - b'0');
                count += 1;
            }
            fraction_ns *= SECOND_NS / 10_i64.pow(count);
            rest = &digits[count as usize..];
        }
        let length = rest.iter().take(7).position(|byte| *byte == stop)?;
        let zone = &rest[..length];
        if *second != self.second || !zone.iter().eq(&self.zone) {
            (self.second, self.zone) = (*second, zone.to_vec());
            let whole = String::from_utf8([&second[..], zone].concat()).ok();
            let time = whole.and_then(|whole| whole.parse::<Timestamp>().ok());
            self.second_ns = time.and_then(|time| time.as_nanosecond().try_into().ok());
        }
        let time_ns = self.second_ns?.checked_add(fraction_ns)?;
        Some((time_ns, &rest[length + 1..]))
    }
}
