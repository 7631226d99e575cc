//! The primitive types of Kafka's protocol: <https://kafka.apache.org/protocol#protocol_types>.

use bytes::BufMut;

/// Reads a message. Each method returns None at a premature end.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, size: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(size)?;
        self.0 = rest;
        Some(taken)
    }

    pub(super) fn i16(&mut self) -> Option<i16> {
        Some(i16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    pub(super) fn i32(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// A null string is empty.
    pub(super) fn string(&mut self) -> Option<&'a [u8]> {
        let size = self.i16()?;
        self.take(size.try_into().unwrap_or(0))
    }

    /// Null bytes are empty.
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let size = self.i32()?;
        self.take(size.try_into().unwrap_or(0))
    }

    /// `element` must read at least one byte, so a false count ends with the message.
    pub(super) fn array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut elements = Vec::new();
        for _ in 0..self.i32()? {
            elements.push(element(self)?);
        }
        Some(elements)
    }
}

/// `text` has less than 32 KiB.
pub(super) fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.extend_from_slice(text.as_bytes());
}

/// Writes the size of the bytes that `write` appends, in front of them.
pub(super) fn put_sized(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.put_i32(0);
    let start = out.len();
    write(out);
    let size = (out.len() - start) as i32;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
}

pub(super) fn put_varint(out: &mut Vec<u8>, number: i64) {
    prost::encoding::encode_varint(zigzag(number), out);
}

pub(super) fn varint_size(number: i64) -> usize {
    prost::encoding::encoded_len_varint(zigzag(number))
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}
