use std::{
    io::{self, Read},
    path::Path,
};

use crc32fast::Hasher;
use fairlead_store::{Entry, Keys, SEAL_HEADER_BYTES, Seal};

use super::{ENCRYPTED, Head, NAME, PLAIN, VERSION};

/// Far more than a writer puts into a block. It bounds the memory that a damaged length can take.
const BLOCK_BYTES_MAX: usize = 64 << 20;

/// Why a backup is refused.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The input fails.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It does not begin as a backup does.
    #[error("it is not a backup of Fairlead")]
    Foreign,
    /// Its format has another version.
    #[error("it has the format FLBACK {}: use the version of Fairlead that wrote it", .0.escape_ascii())]
    Version(u8),
    /// The backup is encrypted, and no key was given.
    #[error("it is encrypted: name a file that holds its key with --key-file")]
    MissingKey,
    /// None of the keys is the backup's.
    #[error(
        "it is encrypted with another key: --key-file must hold the key that was first when it was written"
    )]
    OtherKey,
    /// A key was given, and the backup has none. Somebody may have replaced it.
    #[error("it is not encrypted: if you expect that, leave out --key-file")]
    NotEncrypted,
    /// It is not as it was written.
    #[error("it is damaged before byte {offset}, so use another backup: {why}")]
    Damaged {
        /// How much was read until the damage showed.
        offset: u64,
        /// What is wrong.
        why: &'static str,
    },
}

/// Reads a backup and checks every byte. It holds one block in memory.
pub struct Reader<R> {
    blocks: Blocks<R>,
    head: Head,
}

struct Blocks<R> {
    input: R,
    seal: Option<Seal>,
    checksum: Hasher,
    offset: u64,
}

impl<R: Read> Reader<R> {
    /// Reads the head.
    ///
    /// # Errors
    /// The input is no backup that `keys` can open.
    pub fn open(input: R, keys: &Keys) -> Result<Self, ReadError> {
        let mut blocks = Blocks::open(input, keys)?;
        let head = serde_json::from_slice(&blocks.next()?);
        let head = head.map_err(|_| blocks.damaged("its head is malformed"))?;
        Ok(Self { blocks, head })
    }

    /// What the backup says about itself.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Whether the backup is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.blocks.seal.is_some()
    }

    /// Passes each object to `take`. The backup is known to be whole only when this succeeds.
    ///
    /// # Errors
    /// The backup is damaged, or `take` fails.
    pub fn for_each(
        mut self,
        mut take: impl FnMut(Entry) -> io::Result<()>,
    ) -> Result<(), ReadError> {
        let mut objects = 0;
        loop {
            let block = self.blocks.next()?;
            if block.is_empty() {
                break;
            }
            let mut rest = &block[..];
            while !rest.is_empty() {
                let (entry, behind) = postcard::take_from_bytes(rest)
                    .map_err(|_| self.blocks.damaged("an object is malformed"))?;
                take(entry)?;
                (objects, rest) = (objects + 1, behind);
            }
        }
        if objects != self.head.objects {
            return Err(self.blocks.damaged("its head counts other objects"));
        }
        if !self.blocks.read_up_to(1)?.is_empty() {
            return Err(self.blocks.damaged("it goes on behind its end"));
        }
        Ok(())
    }
}

impl<R: Read> Blocks<R> {
    fn open(input: R, keys: &Keys) -> Result<Self, ReadError> {
        let mut blocks = Self {
            input,
            seal: None,
            checksum: Hasher::new(),
            offset: 0,
        };
        if blocks.read_up_to(NAME.len())? != NAME {
            return Err(ReadError::Foreign);
        }
        blocks.checksum.update(NAME);
        match blocks.read_array()? {
            [VERSION, PLAIN] if keys.encrypts() => return Err(ReadError::NotEncrypted),
            [VERSION, PLAIN] => {}
            [VERSION, ENCRYPTED] => {
                let header = blocks.read(SEAL_HEADER_BYTES)?;
                let seal = keys.seal_of(Path::new("backup"), &header);
                let seal = seal.map_err(|_| match keys.encrypts() {
                    true => ReadError::OtherKey,
                    false => ReadError::MissingKey,
                })?;
                let seal = seal.ok_or_else(|| blocks.damaged("its header is malformed"))?;
                blocks.seal = Some(seal);
            }
            [VERSION, _] => return Err(blocks.damaged("its header is malformed")),
            [other, _] => return Err(ReadError::Version(other)),
        }
        Ok(blocks)
    }

    fn next(&mut self) -> Result<Vec<u8>, ReadError> {
        let offset = self.offset;
        let length = u32::from_le_bytes(self.read_array()?) as usize;
        if length > BLOCK_BYTES_MAX {
            return Err(self.damaged("a block is too long"));
        }
        let content = self.read(length)?;
        let checksum = self.checksum.clone();
        let stored = u32::from_le_bytes(self.read_array()?);
        // No checksum covers another.
        self.checksum = checksum.clone();
        if stored != checksum.finalize() {
            return Err(self.damaged("a checksum is wrong"));
        }
        match &self.seal {
            None => Ok(content),
            Some(seal) => seal
                .open(offset, &content)
                .map_err(|_| self.damaged("a block cannot be decrypted")),
        }
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        Ok(self.read(N)?.try_into().expect("it has that length"))
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, ReadError> {
        let bytes = self.read_up_to(length)?;
        if bytes.len() < length {
            return Err(self.damaged("it is cut off"));
        }
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    fn read_up_to(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length);
        let mut limited = self.input.by_ref().take(length as u64);
        self.offset += limited.read_to_end(&mut bytes)? as u64;
        Ok(bytes)
    }

    fn damaged(&self, why: &'static str) -> ReadError {
        let offset = self.offset;
        ReadError::Damaged { offset, why }
    }
}
