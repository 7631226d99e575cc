//! Reads the entries of a layer's tar as Go's `archive/tar` does, which writes and reads nearly all images.
//!
//! The reader of the crate `tar` splits extended headers at line feeds. It therefore loses a binary attribute with that
//! byte, and the sizes and owners that follow it. Only its header types are used here.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Take};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use nix::sys::time::TimeSpec;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

const BLOCK_BYTES: u64 = 512;
/// The limit of an extended header, a long name, and a map of a sparse file. It is Go's.
const METADATA_BYTES_MAX: u64 = 1 << 20;
const ATTRIBUTE_PREFIX: &[u8] = b"SCHILY.xattr.";

/// The keys and values of extended headers (POSIX.1-2008, pax), in order.
type Records = Vec<(Vec<u8>, Vec<u8>)>;

/// A file in a layer.
pub(super) struct Entry {
    pub(super) kind: EntryType,
    pub(super) path: PathBuf,
    /// The target of a hard or symbolic link.
    pub(super) link: PathBuf,
    pub(super) mode: u32,
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) modified: TimeSpec,
    /// The major and the minor number of a device.
    pub(super) device: (u64, u64),
    /// Extended attributes, as names and values.
    pub(super) attributes: Records,
    sparse: Option<Sparse>,
}

/// Where the stored bytes of a file with holes belong.
struct Sparse {
    size: u64,
    /// An offset and a length, then the next two.
    map: Vec<u64>,
}

/// A tar, read from its start.
pub(super) struct Entries<R> {
    /// Limited to what is left of the present entry's content.
    source: Take<R>,
    padding: u64,
}

impl<R: Read> Entries<R> {
    pub(super) fn new(tar: R) -> Self {
        Self {
            source: tar.take(0),
            padding: 0,
        }
    }

    /// The next entry, with its extended headers applied.
    pub(super) fn read(&mut self) -> io::Result<Option<Entry>> {
        let (mut records, mut extended_bytes) = (Records::new(), 0);
        while let Some(header) = self.header()? {
            let long_name = match header.entry_type() {
                EntryType::GNULongName => "path",
                EntryType::GNULongLink => "linkpath",
                EntryType::XHeader => {
                    // Their records add up, and a small compressed layer can hold any number of them.
                    let content = self.metadata(&header)?;
                    extended_bytes += content.len() as u64;
                    if extended_bytes > METADATA_BYTES_MAX {
                        return Err(invalid("the extended headers of one entry exceed 1 MiB"));
                    }
                    records = parse_records(&content, records)?;
                    continue;
                }
                EntryType::XGlobalHeader => {
                    self.metadata(&header)?;
                    continue;
                }
                _ => return self.entry(&header, &records).map(Some),
            };
            let name = self.metadata(&header)?;
            records.retain(|(key, _)| key != long_name.as_bytes());
            records.push((long_name.into(), before_nul(&name).to_vec()));
        }
        Ok(None)
    }

    /// Writes the content of `entry`, which must be the one read last.
    pub(super) fn copy_to(&mut self, entry: &Entry, file: &mut File) -> io::Result<()> {
        let Some(Sparse { size, map }) = &entry.sparse else {
            return io::copy(&mut self.source, file).map(drop);
        };
        for [offset, length] in map.as_chunks().0 {
            file.seek(SeekFrom::Start(*offset))?;
            io::copy(&mut self.source.by_ref().take(*length), file)?;
        }
        file.set_len(*size)
    }

    /// Reads what follows the end of the archive, which still counts for the layer's digest.
    pub(super) fn finish(self) -> io::Result<()> {
        io::copy(&mut self.source.into_inner(), &mut io::sink()).map(drop)
    }

    /// Some writers end an archive right after the last content, without padding and without blocks of zeros.
    fn header(&mut self) -> io::Result<Option<Header>> {
        io::copy(&mut self.source, &mut io::sink())?;
        if self.source.limit() > 0 {
            return Err(invalid("the tar ends in the middle of a file"));
        }
        let mut block = Vec::new();
        self.source.set_limit(self.padding + BLOCK_BYTES);
        self.source.read_to_end(&mut block)?;
        let block = block.get(self.padding as usize..).unwrap_or_default();
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if block.len() as u64 != BLOCK_BYTES {
            return Err(invalid("the tar ends in the middle of a header"));
        }
        let header = Header::from_byte_slice(block).clone();
        let summed = || block[..148].iter().chain(&[b' '; 8]).chain(&block[156..]);
        let unsigned: i64 = summed().map(|byte| i64::from(*byte)).sum();
        let signed: i64 = summed().map(|byte| i64::from(byte.cast_signed())).sum();
        if !number(&header.as_old().cksum).is_ok_and(|sum| sum == unsigned || sum == signed) {
            return Err(invalid("it is no tar, or a header's checksum is wrong"));
        }
        Ok(Some(header))
    }

    fn expect_content(&mut self, bytes: u64) {
        self.source.set_limit(bytes);
        self.padding = bytes.wrapping_neg() % BLOCK_BYTES;
    }

    fn metadata(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = unsigned(&header.as_old().size)?;
        if size > METADATA_BYTES_MAX {
            return Err(invalid("an extended header exceeds 1 MiB"));
        }
        self.expect_content(size);
        let mut content = Vec::new();
        self.source.read_to_end(&mut content)?;
        Ok(content)
    }

    fn entry(&mut self, header: &Header, records: &Records) -> io::Result<Entry> {
        let fields = header.as_old();
        let numeric =
            |key, field: &[u8]| find(records, key).map_or_else(|| unsigned(field), decimal);
        let id = |key, field: &[u8]| {
            u32::try_from(numeric(key, field)?).map_err(|_| invalid("an owner beyond 32 bits"))
        };
        let own_path = header.path_bytes();
        let path = find(records, "GNU.sparse.name").or(find(records, "path"));
        let path = path.unwrap_or(&own_path);
        let link = find(records, "linkpath").unwrap_or(before_nul(&fields.linkname));
        let kind = match header.entry_type() {
            // The oldest format has no type for directories.
            _ if fields.linkflag == [0] && path.ends_with(b"/") => EntryType::Directory,
            kind => kind,
        };
        let is_device = matches!(kind, EntryType::Char | EntryType::Block);
        let device = if is_device {
            let bytes = header.as_bytes();
            (unsigned(&bytes[329..337])?, unsigned(&bytes[337..345])?)
        } else {
            (0, 0)
        };
        // These have no content, whatever size their header states.
        let is_bare = is_device
            || matches!(
                kind,
                EntryType::Directory | EntryType::Link | EntryType::Symlink | EntryType::Fifo
            );
        let old_sparse = self.old_sparse(header)?;
        self.expect_content(if is_bare {
            0
        } else {
            numeric("size", &fields.size)?
        });
        let attributes = records.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(ATTRIBUTE_PREFIX)?.to_vec(), value.clone()))
        });
        Ok(Entry {
            kind,
            path: OsStr::from_bytes(path).into(),
            link: OsStr::from_bytes(link).into(),
            mode: (number(&fields.mode)? & 0o7777) as u32,
            user: id("uid", &fields.uid)?,
            group: id("gid", &fields.gid)?,
            modified: match find(records, "mtime") {
                Some(text) => parse_time(text).ok_or_else(|| invalid("a malformed time"))?,
                None => TimeSpec::new(number(&fields.mtime)?, 0),
            },
            device,
            attributes: attributes.collect(),
            sparse: old_sparse.or(self.pax_sparse(records)?),
        })
    }

    /// The map of GNU's entry type `S` starts in the header, and goes on in blocks before the content.
    fn old_sparse(&mut self, header: &Header) -> io::Result<Option<Sparse>> {
        let Some(gnu) = header
            .as_gnu()
            .filter(|_| header.entry_type().is_gnu_sparse())
        else {
            return Ok(None);
        };
        let mut map = Vec::new();
        let mut add = |parts: &[GnuSparseHeader]| -> io::Result<()> {
            for part in parts.iter().filter(|part| !part.is_empty()) {
                map.extend([part.offset()?, part.length()?]);
            }
            Ok(())
        };
        add(&gnu.sparse)?;
        let (mut more, mut is_extended) = (GnuExtSparseHeader::new(), gnu.is_extended());
        self.source.set_limit(METADATA_BYTES_MAX);
        while is_extended {
            self.source.read_exact(more.as_mut_bytes())?;
            add(&more.sparse)?;
            is_extended = more.is_extended();
        }
        let size = gnu.real_size()?;
        Ok(Some(Sparse { size, map }))
    }

    /// GNU's formats 0.0 and 0.1 have the map in records. Format 1.0 has it in lines before the content.
    fn pax_sparse(&mut self, records: &Records) -> io::Result<Option<Sparse>> {
        let size = find(records, "GNU.sparse.realsize").or(find(records, "GNU.sparse.size"));
        let Some(size) = size.map(decimal).transpose()? else {
            return Ok(None);
        };
        if find(records, "GNU.sparse.major").is_some_and(|major| major == b"1") {
            let map = self.map_in_lines()?;
            return Ok(Some(Sparse { size, map }));
        }
        let keys =
            ["GNU.sparse.map", "GNU.sparse.offset", "GNU.sparse.numbytes"].map(str::as_bytes);
        let lists = records.iter().filter(|(key, _)| keys.contains(&&key[..]));
        let numbers = lists.flat_map(|(_, list)| list.split(|byte| *byte == b','));
        let map = numbers.filter(|text| !text.is_empty()).map(decimal);
        let map = map.collect::<io::Result<_>>()?;
        Ok(Some(Sparse { size, map }))
    }

    /// The first line counts the pairs that follow. The last line is padded to a whole block.
    fn map_in_lines(&mut self) -> io::Result<Vec<u64>> {
        let (mut numbers, mut line) = (Vec::new(), Vec::new());
        let mut block = [0; BLOCK_BYTES as usize];
        for _ in 0..METADATA_BYTES_MAX / BLOCK_BYTES {
            self.source.read_exact(&mut block)?;
            for byte in block {
                if byte != b'\n' {
                    line.push(byte);
                    continue;
                }
                numbers.push(decimal(&std::mem::take(&mut line))?);
                if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                    return Ok(numbers.split_off(1));
                }
            }
        }
        Err(invalid("the map of a sparse file exceeds 1 MiB"))
    }
}

/// Adds the records of one extended header to `earlier` ones. Each is `LENGTH KEY=VALUE` and a line feed.
fn parse_records(mut rest: &[u8], mut earlier: Records) -> io::Result<Records> {
    fn first(text: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
        let space = text.iter().position(|byte| *byte == b' ')?;
        let length = decimal(&text[..space]).ok()?.try_into().ok()?;
        let (record, rest) = text.split_at_checked(length)?;
        let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        Some((&pair[..equals], &pair[equals + 1..], rest))
    }
    while !rest.is_empty() {
        let (key, value, after) =
            first(rest).ok_or_else(|| invalid("a malformed extended header"))?;
        earlier.push((key.to_vec(), value.to_vec()));
        rest = after;
    }
    Ok(earlier)
}

/// The last record wins. An empty one leaves the header's own field in force.
fn find<'a>(records: &'a Records, key: &str) -> Option<&'a [u8]> {
    let (_, value) = records.iter().rfind(|(own, _)| own == key.as_bytes())?;
    Some(value.as_slice()).filter(|value| !value.is_empty())
}

/// Seconds, with an optional fraction.
fn parse_time(text: &[u8]) -> Option<TimeSpec> {
    let text = str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanoseconds: u32 = format!("{fraction:0<9.9}").parse().ok()?;
    Some(TimeSpec::new(seconds.parse().ok()?, nanoseconds.into()))
}

/// A field of a header: octal, or binary in two's complement after a leading bit. A blank one is 0.
fn number(field: &[u8]) -> io::Result<i64> {
    let value = if field[0] & 0x80 == 0 {
        let text = str::from_utf8(field).ok();
        text.and_then(
            |text| match text.trim_matches([' ', '\0']).split('\0').next() {
                None | Some("") => Some(0),
                Some(digits) => i64::from_str_radix(digits, 8).ok(),
            },
        )
    } else {
        let highest = i128::from((field[0] << 1).cast_signed() >> 1);
        let lower = field[1..].iter();
        let value = lower.fold(highest, |value, byte| (value << 8) | i128::from(*byte));
        value.try_into().ok()
    };
    value.ok_or_else(malformed_number)
}

fn unsigned(field: &[u8]) -> io::Result<u64> {
    number(field)?.try_into().map_err(|_| malformed_number())
}

fn decimal(text: &[u8]) -> io::Result<u64> {
    let value = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    value.ok_or_else(malformed_number)
}

fn before_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn malformed_number() -> io::Error {
    invalid("a malformed number in a header")
}

pub(super) fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}
