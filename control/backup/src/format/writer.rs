use std::{
    io::{self, Write},
    mem,
};

use crc32fast::Hasher;
use fairlead_store::{Entry, Keys, Seal};

use super::{ENCRYPTED, Head, NAME, PLAIN, VERSION};

/// A block is closed when it has grown this large.
const BLOCK_BYTES: usize = 1 << 20;

/// Writes a backup. It holds one block in memory.
pub struct Writer<W> {
    output: W,
    seal: Option<Seal>,
    checksum: Hasher,
    offset: u64,
    objects: Vec<u8>,
}

impl<W: Write> Writer<W> {
    /// Begins a backup, which is encrypted if `keys` encrypt.
    ///
    /// # Errors
    /// The output fails.
    pub fn begin(output: W, head: &Head, keys: &Keys) -> io::Result<Self> {
        let seal = keys.new_seal();
        let start = match &seal {
            Some(seal) => [&NAME[..], &[VERSION, ENCRYPTED], seal.header()].concat(),
            None => [&NAME[..], &[VERSION, PLAIN]].concat(),
        };
        let mut writer = Self {
            output,
            seal,
            checksum: Hasher::new(),
            offset: 0,
            objects: Vec::new(),
        };
        writer.write(&start)?;
        writer.write_block(serde_json::to_vec(head)?)?;
        Ok(writer)
    }

    /// Adds an object. Its key must follow those before it.
    ///
    /// # Errors
    /// The output fails.
    pub fn push(&mut self, entry: &Entry) -> io::Result<()> {
        postcard::to_extend(entry, &mut self.objects).map_err(io::Error::other)?;
        if self.objects.len() >= BLOCK_BYTES {
            self.write_objects()?;
        }
        Ok(())
    }

    /// Ends the backup, and returns the output.
    ///
    /// # Errors
    /// The output fails.
    pub fn finish(mut self) -> io::Result<W> {
        if !self.objects.is_empty() {
            self.write_objects()?;
        }
        self.write_block(Vec::new())?;
        Ok(self.output)
    }

    fn write_objects(&mut self) -> io::Result<()> {
        let objects = mem::take(&mut self.objects);
        self.write_block(objects)
    }

    fn write_block(&mut self, mut content: Vec<u8>) -> io::Result<()> {
        if let Some(seal) = &self.seal {
            content = seal.seal(self.offset, &content);
        }
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        self.write(&length.to_le_bytes())?;
        self.write(&content)?;
        let checksum = self.checksum.clone().finalize().to_le_bytes();
        self.offset += checksum.len() as u64;
        self.output.write_all(&checksum)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.offset += bytes.len() as u64;
        self.output.write_all(bytes)
    }
}
