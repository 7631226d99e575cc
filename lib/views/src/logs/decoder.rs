//! Cuts a reply into its items.

use super::Item;

/// The longest item. JSON spells a byte of a line's text in up to six.
const ITEM_BYTES_MAX: usize = 4 << 20;

/// Holds the unfinished item between two chunks of a reply.
#[derive(Default)]
pub struct Decoder(Vec<u8>);

impl Decoder {
    /// The items that `chunk` completes.
    ///
    /// # Errors
    /// An item is malformed or too long.
    pub fn decode(&mut self, chunk: &[u8]) -> Result<Vec<Item>, String> {
        let mut items = Vec::new();
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.0.extend_from_slice(piece);
            if self.0.len() > ITEM_BYTES_MAX {
                return Err(format!("an item exceeds {ITEM_BYTES_MAX} bytes"));
            }
            if piece.ends_with(b"\n") {
                let item = serde_json::from_slice::<Item>(&self.0);
                items.push(item.map_err(|error| format!("an item is malformed: {error}"))?);
                self.0.clear();
            }
        }
        Ok(items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::Line;

    #[test]
    fn items_survive_any_cut_and_later_versions() {
        let line = Item::Line(Line {
            text: "a\nb".to_owned(),
            ..Line::default()
        });
        let mut reply = b"{\"type\":\"later\",\"a\":1}\n".to_vec();
        line.encode(&mut reply);
        for size in 1..reply.len() {
            let mut decoder = Decoder::default();
            let items = reply
                .chunks(size)
                .flat_map(|chunk| decoder.decode(chunk).unwrap());
            assert_eq!(Vec::from_iter(items), [Item::Unknown, line.clone()]);
        }
        let endless = vec![b' '; ITEM_BYTES_MAX + 1];
        assert!(Decoder::default().decode(&endless).is_err());
    }
}
