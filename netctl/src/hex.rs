//! Prints a frame as decoded headers and a hex dump.

use fairlead_views::frame::{Frame, from_hex};

/// Bytes per line of the dump.
const LINE: usize = 16;

/// Formats the frame's length, headers and bytes.
pub(crate) fn frame(frame: &Frame) -> String {
    let mut text = format!("{} bytes:\n", frame.length);
    let width = frame.layers.iter().map(|layer| layer.name.len()).max();
    let width = width.unwrap_or(0);
    for layer in &frame.layers {
        let fields: Vec<String> = layer
            .fields
            .iter()
            .map(|(name, value)| format!("{name} {value}"))
            .collect();
        text.push_str(&format!(
            "  {:<width$}  {}\n",
            layer.name,
            fields.join(", ")
        ));
    }
    text.push_str(&dump(&from_hex(&frame.bytes).unwrap_or_default()));
    text
}

/// Offsets, hexadecimal digits and characters, as `hexdump -C` prints them.
fn dump(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (index, line) in bytes.chunks(LINE).enumerate() {
        let mut digits = String::new();
        let mut characters = String::new();
        for (column, byte) in line.iter().enumerate() {
            let gap = if column == LINE / 2 { " " } else { "" };
            digits.push_str(&format!("{gap}{byte:02x} "));
            characters.push(match byte {
                0x20..=0x7e => char::from(*byte),
                _ => '.',
            });
        }
        let offset = index * LINE;
        text.push_str(&format!("  {offset:04x}  {digits:<49} {characters}\n"));
    }
    text
}
