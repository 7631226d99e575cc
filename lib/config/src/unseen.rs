//! Characters that people do not see in a file, or take for others: word processors, chats and web pages
//! put them into what is copied from there.

use std::fmt;

/// One such character, and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unseen {
    /// Counted from 1.
    pub line: usize,
    /// Counted from 1, in characters.
    pub column: usize,
    character: char,
}

impl fmt::Display for Unseen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, instead) = describe(self.character).unwrap_or(("a character", "another"));
        let code = u32::from(self.character);
        write!(f, "there is {name} (U+{code:04X}): write {instead}")
    }
}

/// The last such character before the end of line `line`, which counts from 1. Comments may have any.
pub fn unseen(text: &str, line: usize) -> Option<Unseen> {
    let lines = text.lines().enumerate().take(line);
    let all = lines.flat_map(|(index, line)| {
        let characters = without_comment(line).chars().enumerate();
        characters.map(move |(column, character)| Unseen {
            line: index + 1,
            column: column + 1,
            character,
        })
    });
    // Programs of Windows begin a file with a mark, which is no part of its text.
    let all = all.filter(|one| (one.line, one.column, one.character) != (1, 1, '\u{feff}'));
    all.filter(|one| describe(one.character).is_some()).last()
}

fn without_comment(line: &str) -> &str {
    let is_comment =
        |(at, _): &(usize, &str)| line[..*at].chars().last().is_none_or(char::is_whitespace);
    let comment = line.match_indices('#').find(is_comment);
    comment.map_or(line, |(at, _)| &line[..at])
}

/// What a character is called, and what was meant.
fn describe(character: char) -> Option<(&'static str, &'static str)> {
    Some(match character {
        '\u{a0}' | '\u{202f}' | '\u{2007}' => ("a no-break space", "a plain one"),
        '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a space of another width", "a plain one"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("an invisible character", "none")
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a dash", "a hyphen, \"-\""),
        '\u{2018}'..='\u{201f}' | '«' | '»' => {
            ("a typographic quotation mark", "a plain one, \"")
        }
        '\u{ff1a}' => ("a wide colon", "a plain one, \":\""),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn character_that_nobody_sees_is_named_with_its_position() {
        let cases = [
            (
                "a: 1\nbc\u{a0}: 2\n",
                Some("2:3: there is a no-break space (U+00A0): write a plain one"),
            ),
            ("\u{feff}a: 1\n", None),
            (
                "a: 1\u{200b}\n",
                Some("1:5: there is an invisible character (U+200B): write none"),
            ),
            (
                "# \u{a0}\na: b#\u{2013}\n",
                Some("2:6: there is a dash (U+2013): write a hyphen, \"-\""),
            ),
            ("a: é # \u{a0}\n", None),
            // Behind the line that is asked for.
            ("a: 1\nb: 2\n\u{a0}\n", None),
        ];
        for (text, expected) in cases {
            let found = unseen(text, 2).map(|one| format!("{}:{}: {one}", one.line, one.column));
            assert_eq!(found.as_deref(), expected, "{text:?}");
        }
    }
}
