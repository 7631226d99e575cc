//! The words and blocks of a `keepalived.conf`.

use std::{iter::Peekable, mem, str::Chars};

use anyhow::ensure;

use super::statement::{Location, Statement};

/// keepalived's own blocks nest four deep.
const DEPTH_MAX: usize = 32;
/// The keywords whose values keepalived reads with a shell's quotes and escapes.
const ESCAPED: [&str; 8] = [
    "misc_path",
    "regex",
    "script",
    "notify",
    "notify_master",
    "notify_backup",
    "notify_fault",
    "notify_stop",
];

/// Builds the tree of statements, under a root without words.
///
/// # Errors
/// Blocks nest too deep.
pub(super) fn parse(lines: Vec<(Location, String)>) -> anyhow::Result<Statement> {
    let (mut block, mut outer) = (Statement::default(), Vec::new());
    for (location, line) in lines {
        let mut characters = line.chars().peekable();
        loop {
            let (words, brace) = words_up_to_brace(&mut characters);
            if !words.is_empty() {
                block.children.push(Statement::new(location.clone(), words));
            }
            let stray = |brace: &str| Statement::new(location.clone(), vec![brace.to_owned()]);
            match brace {
                // The block's keyword may be on the line before.
                Some('{') => {
                    ensure!(
                        outer.len() < DEPTH_MAX,
                        "{location}: too many blocks are open"
                    );
                    let head = block.children.pop().unwrap_or_else(|| stray("{"));
                    outer.push(mem::replace(&mut block, head));
                }
                Some(_) => match outer.pop() {
                    Some(parent) => close(&mut block, parent),
                    None => block.children.push(stray("}")),
                },
                None => break,
            }
        }
    }
    while let Some(parent) = outer.pop() {
        block.change("its `}` is missing, so it reaches to the end of the input");
        close(&mut block, parent);
    }
    Ok(block)
}

/// Splits a script's command line.
pub(super) fn shell_words(text: &str) -> Vec<String> {
    let mut characters = text.chars().peekable();
    let mut words = Vec::new();
    while skip_spaces(&mut characters).is_some() {
        words.push(escaped_word(&mut characters));
    }
    words
}

fn close(block: &mut Statement, parent: Statement) {
    let child = mem::replace(block, parent);
    block.children.push(child);
}

fn words_up_to_brace(characters: &mut Peekable<Chars<'_>>) -> (Vec<String>, Option<char>) {
    let mut words: Vec<String> = Vec::new();
    while let Some(first) = skip_spaces(characters) {
        let is_password = words == ["auth_pass"];
        if matches!(first, '{' | '}') && !is_password {
            return (words, characters.next());
        }
        if words.first().is_some_and(|one| ESCAPED.contains(&&**one)) {
            words.push(escaped_word(characters));
        } else if characters.next_if_eq(&'"').is_some() {
            words.push(characters.by_ref().take_while(|c| *c != '"').collect());
        } else {
            let mut word = String::new();
            while let Some(character) = characters.next_if(|c| !c.is_whitespace()) {
                word.push(character);
            }
            // People write `TCP_CHECK{`.
            let brace = (word.ends_with('{') && !is_password).then(|| word.pop());
            words.push(word);
            if let Some(brace) = brace {
                return (words, brace);
            }
        }
    }
    (words, None)
}

/// Returns the next character without taking it.
fn skip_spaces(characters: &mut Peekable<Chars<'_>>) -> Option<char> {
    while characters.next_if(|c| c.is_whitespace()).is_some() {}
    characters.peek().copied()
}

fn escaped_word(characters: &mut Peekable<Chars<'_>>) -> String {
    let (mut word, mut quote) = (String::new(), None);
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(escape(characters)),
            '"' | '\'' if quote.is_none() => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            _ if quote.is_none() && character.is_whitespace() => break,
            _ => word.push(character),
        }
    }
    word
}

/// Reads the characters after a backslash.
fn escape(characters: &mut Peekable<Chars<'_>>) -> Option<char> {
    if let Some(octal) = digits(characters, 8, 3) {
        return Some(octal);
    }
    Some(match characters.next()? {
        'x' => digits(characters, 16, 2).unwrap_or('x'),
        'c' => char::from(characters.next()? as u8 & 0x1f),
        'a' => '\x07',
        'b' => '\x08',
        'E' => '\x1b',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    })
}

fn digits(characters: &mut Peekable<Chars<'_>>, radix: u32, most: usize) -> Option<char> {
    let digits = (0..most).map_while(|_| characters.next_if(|c| c.is_digit(radix)));
    let digits: String = digits.collect();
    char::from_u32(u32::from_str_radix(&digits, radix).ok()?)
}
