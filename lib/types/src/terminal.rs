//! Text for a terminal: tables, and the escaping of text that others wrote.

use std::iter::repeat_n;

use unicode_width::UnicodeWidthStr as _;

/// Spells out as `\uXXXX` each character that would command a terminal, break a line or reorder text. JSON without
/// line breaks or tabs stays JSON.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        // Unicode's property Bidi_Control, and its separators of lines and paragraphs.
        let rearranges = matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        );
        if rearranges || character.is_control() {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// How a table's columns are set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The spaces between two columns.
    pub gap: usize,
    /// Whether all columns but the first are aligned to the right.
    pub has_figures: bool,
}

impl Layout {
    /// Columns that are aligned to the left, two spaces apart.
    pub const TEXT: Self = Self {
        gap: 2,
        has_figures: false,
    };
    /// Names on the left, and figures below each other.
    pub const FIGURES: Self = Self {
        has_figures: true,
        ..Self::TEXT
    };
}

/// A line of `headings`, and one for each row. Every cell is [escaped](escape).
///
/// A column is as wide as its widest cell on a terminal, where a wide character takes two positions and a combining mark
/// takes none. No line ends in a space.
pub fn table(
    layout: Layout,
    headings: impl IntoIterator<Item = impl AsRef<str>>,
    rows: impl IntoIterator<Item = impl IntoIterator<Item = impl AsRef<str>>>,
) -> String {
    let mut lines = vec![escape_all(headings)];
    lines.extend(rows.into_iter().map(escape_all));
    let mut widths: Vec<usize> = Vec::new();
    for line in &lines {
        widths.resize(widths.len().max(line.len()), 0);
        for (cell, width) in line.iter().zip(&mut widths) {
            *width = cell.width().max(*width);
        }
    }
    let mut text = String::new();
    for cells in &lines {
        let mut line = String::new();
        for (column, (cell, width)) in cells.iter().zip(&widths).enumerate() {
            let spare = width - cell.width();
            let is_right = layout.has_figures && column > 0;
            let (before, after) = if is_right { (spare, 0) } else { (0, spare) };
            line.extend(repeat_n(' ', before));
            line.push_str(cell);
            line.extend(repeat_n(' ', after + layout.gap));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

fn escape_all(cells: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    Vec::from_iter(cells.into_iter().map(|cell| escape(cell.as_ref())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_spelled_out_and_other_text_stays() {
        for (text, expected) in [
            ("\x1b[2J\x7f", r"\u001b[2J\u007f"),
            ("a\r\n\tb", r"a\u000d\u000a\u0009b"),
            ("\u{85}\u{9b}", r"\u0085\u009b"),
            ("\u{202e}\u{2066}\u{2028}", r"\u202e\u2066\u2028"),
            ("\u{61c}\u{200e}\u{200f}", r"\u061c\u200e\u200f"),
            (r"é 日本 µs ^/a\.b", r"é 日本 µs ^/a\.b"),
        ] {
            assert_eq!(escape(text), expected);
        }
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let apart = Layout {
            gap: 3,
            ..Layout::TEXT
        };
        for (layout, row, expected) in [
            (Layout::TEXT, ["web-1", "22"], "POD    N\nweb-1  22\n"),
            (Layout::TEXT, ["a", ""], "POD  N\na\n"),
            (apart, ["a", "22"], "POD   N\na     22\n"),
            (Layout::FIGURES, ["a", "22"], "POD   N\na    22\n"),
            (Layout::TEXT, ["日本", "1"], "POD   N\n日本  1\n"),
            (Layout::TEXT, ["e\u{301}", "1"], "POD  N\ne\u{301}    1\n"),
            (Layout::TEXT, ["a\nb", "1"], "POD       N\na\\u000ab  1\n"),
        ] {
            assert_eq!(table(layout, ["POD", "N"], [row]), expected);
        }
    }
}
