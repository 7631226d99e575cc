//! Encrypts a member's files with AES-256-GCM.
//!
//! An encrypted file begins with `magic | key id | salt`. Its own key is derived from the named key and the salt,
//! so no key encrypts more than one file. Members exchange plain data over TLS: each has its own keys, or none.

use std::{fmt, io, path::Path};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    digest::{SHA256, digest},
    hkdf::{HKDF_SHA256, Salt},
};

use crate::OpenError;

/// The digit is the version of the format.
const MAGIC: &[u8; 8] = b"FLSEAL\x001";
const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
/// The length of an encrypted file's header.
pub const HEADER_BYTES: usize = MAGIC.len() + ID_BYTES + SALT_BYTES;
/// How much longer a sealed piece is than its content: a nonce before it, and a tag after it.
pub(crate) const OVERHEAD_BYTES: usize = NONCE_LEN + 16;
/// As the first line of a key file, this word turns encryption off.
const PLAIN: &str = "plain";

/// The keys of one member's store. The default has none, and writes plain files.
#[derive(Clone, Default)]
pub struct Keys {
    keys: Vec<[u8; KEY_BYTES]>,
    /// Whether the first key encrypts. The others only decrypt.
    encrypts: bool,
}

/// The key of one file.
pub struct Seal {
    header: Vec<u8>,
    key: LessSafeKey,
}

impl Keys {
    /// Reads a key file: a key of 64 hexadecimal digits on each line. The first line says how files are written;
    /// it may be the word `plain`. Empty lines and lines that begin with `#` are skipped.
    ///
    /// # Errors
    /// A sentence that names the wrong line.
    pub fn parse(text: &str) -> Result<Self, String> {
        // A rotation puts its key before the first line, so a byte order mark may begin any line.
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}'));
        let lines = (1..).zip(lines.map(str::trim));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let mut lines = lines.peekable();
        lines.peek().ok_or("it holds no key")?;
        let encrypts = lines.next_if(|(_, line)| *line == PLAIN).is_none();
        let keys = lines.map(|(number, line): (u32, _)| {
            decode(line).ok_or_else(|| format!("line {number} is not 64 hexadecimal digits"))
        });
        let keys = keys.collect::<Result<_, _>>()?;
        Ok(Self { keys, encrypts })
    }

    /// A line of a key file with a new key.
    pub fn generate_line() -> String {
        let key: [u8; KEY_BYTES] = rand::random();
        key.map(|byte| format!("{byte:02x}")).concat() + "\n"
    }

    /// Whether new files are encrypted.
    pub fn encrypts(&self) -> bool {
        self.writing().is_some()
    }

    /// The seal of a new file; `None` if files are written plain.
    pub fn new_seal(&self) -> Option<Seal> {
        let salt: [u8; SALT_BYTES] = rand::random();
        self.writing().map(|key| Seal::new(key, &salt))
    }

    /// The seal of the file at `path`, which begins with `head`; `None` if the file is plain.
    pub fn seal_of(&self, path: &Path, head: &[u8]) -> Result<Option<Seal>, OpenError> {
        let Some((id, salt)) = split(head) else {
            return Ok(None);
        };
        match self.keys.iter().find(|key| id_of(key) == id) {
            Some(key) => Ok(Some(Seal::new(key, salt))),
            None => Err(OpenError::MissingKey {
                path: path.to_owned(),
            }),
        }
    }

    /// Whether a file that begins with `head` is as it would be written now.
    pub(crate) fn is_current(&self, head: &[u8]) -> bool {
        split(head).map(|(id, _)| id) == self.writing().map(id_of).as_deref()
    }

    fn writing(&self) -> Option<&[u8; KEY_BYTES]> {
        self.keys.first().filter(|_| self.encrypts)
    }
}

impl Seal {
    fn new(key: &[u8; KEY_BYTES], salt: &[u8]) -> Self {
        let secret = Salt::new(HKDF_SHA256, salt).extract(key);
        let own = secret.expand(&[MAGIC], &AES_256_GCM);
        let own = own.expect("HKDF yields a key of one hash's length");
        Self {
            header: [MAGIC, &id_of(key)[..], salt].concat(),
            key: LessSafeKey::new(UnboundKey::from(own)),
        }
    }

    /// The first bytes of its file.
    pub fn header(&self) -> &[u8] {
        &self.header
    }

    /// Encrypts the piece that will stand at `offset` of the file. The nonce is random, because a crash can
    /// lead to a second piece at the same offset.
    pub fn seal(&self, offset: u64, content: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut piece = Vec::with_capacity(content.len() + OVERHEAD_BYTES);
        piece.extend_from_slice(&nonce);
        piece.extend_from_slice(content);
        let (nonce, aad) = (
            Nonce::assume_unique_for_key(nonce),
            Aad::from(offset.to_le_bytes()),
        );
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce, aad, &mut piece[NONCE_LEN..]);
        piece.extend_from_slice(tag.expect("a piece is far below AES-GCM's limit").as_ref());
        piece
    }

    /// Decrypts the piece that stands at `offset` of the file.
    pub fn open(&self, offset: u64, piece: &[u8]) -> io::Result<Vec<u8>> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "it cannot be decrypted");
        let (nonce, rest) = piece.split_first_chunk().ok_or_else(damaged)?;
        let (nonce, aad) = (
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(offset.to_le_bytes()),
        );
        let mut content = rest.to_vec();
        let opened = self.key.open_in_place(nonce, aad, &mut content);
        let length = opened.map_err(|_| damaged())?.len();
        content.truncate(length);
        Ok(content)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seal").finish_non_exhaustive()
    }
}

/// The key id and the salt of an encrypted file.
fn split(head: &[u8]) -> Option<(&[u8], &[u8])> {
    head.get(..HEADER_BYTES)?
        .strip_prefix(MAGIC)?
        .split_at_checked(ID_BYTES)
}

fn id_of(key: &[u8; KEY_BYTES]) -> Vec<u8> {
    digest(&SHA256, key).as_ref()[..ID_BYTES].to_vec()
}

fn decode(line: &str) -> Option<[u8; KEY_BYTES]> {
    let digits = line
        .chars()
        .map(|digit| u8::try_from(digit.to_digit(16)?).ok());
    let digits: [u8; 2 * KEY_BYTES] = digits.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    Some(std::array::from_fn(|at| {
        digits[2 * at] << 4 | digits[2 * at + 1]
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn piece_opens_only_unchanged_in_its_own_file_at_its_own_offset() {
        let keys = Keys::parse(&Keys::generate_line()).unwrap();
        let [seal, other] = [(); 2].map(|()| keys.new_seal().unwrap());
        let mut piece = seal.seal(7, b"secret");
        assert_eq!(piece.len(), 6 + OVERHEAD_BYTES);
        let read = keys
            .seal_of(Path::new("a"), seal.header())
            .unwrap()
            .unwrap();
        assert_eq!(read.open(7, &piece).unwrap(), b"secret");
        assert!(read.open(8, &piece).is_err() && other.open(7, &piece).is_err());
        piece[NONCE_LEN] ^= 1;
        assert!(read.open(7, &piece).is_err());
    }

    #[test]
    fn key_file_may_have_a_byte_order_mark_and_crlf() {
        let key = Keys::generate_line().replace('\n', "\r\n");
        let keys = Keys::parse(&format!("\u{feff}{key}\u{feff}{key}")).unwrap();
        assert_eq!(keys.keys.len(), 2);
    }

    #[test]
    fn malformed_key_file_is_refused_by_line() {
        let key = Keys::generate_line();
        for (text, expected) in [
            ("# none\n".to_owned(), "it holds no key"),
            (format!("{key}\nplain"), "line 3 "),
            (format!("0{key}"), "line 1 "),
            (format!("plain\ng{}", &key[1..]), "line 2 "),
        ] {
            assert!(Keys::parse(&text).unwrap_err().starts_with(expected));
        }
    }
}
