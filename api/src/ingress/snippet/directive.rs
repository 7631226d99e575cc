//! The syntax of nginx's configuration.

use std::{iter::Peekable, str::Chars};

/// Blocks within blocks.
const DEPTH_MAX: usize = 4;
/// Its block has another syntax, and becomes its last word, without spaces.
pub(super) const ACCESS_LUA: &str = "access_by_lua_block";

/// A name with its arguments, and a block or a semicolon.
pub(super) struct Directive {
    /// The name first. Without their quotes.
    pub(super) words: Vec<String>,
    pub(super) block: Option<Vec<Self>>,
}

type Text<'a> = Peekable<Chars<'a>>;

/// # Errors
/// What nginx would refuse too, and any block of Lua but [`ACCESS_LUA`].
pub(super) fn parse(text: &str) -> Result<Vec<Directive>, String> {
    block(&mut text.chars().peekable(), 0)
}

fn block(text: &mut Text<'_>, depth: usize) -> Result<Vec<Directive>, String> {
    let (mut directives, mut words) = (Vec::new(), Vec::<String>::new());
    loop {
        let inner = match (text.next(), words.first()) {
            (None, None) if depth == 0 => return Ok(directives),
            (Some('}'), None) if depth > 0 => return Ok(directives),
            (None, None) => return Err("a block lacks its }".to_owned()),
            (None | Some('}'), Some(name)) => {
                return Err(format!("{} lacks its semicolon", quoted(name)));
            }
            (Some(mark @ (';' | '{' | '}')), None) => return Err(format!("has a {mark} too many")),
            (Some('{'), Some(name)) if name == ACCESS_LUA => {
                words.push(lua(text)?);
                None
            }
            (Some('{'), Some(name)) if name.ends_with("_by_lua_block") => {
                return Err(format!(
                    "the directive {}: the proxy runs no Lua",
                    quoted(name)
                ));
            }
            (Some('{'), _) if depth == DEPTH_MAX => {
                return Err("has too many nested blocks".to_owned());
            }
            (Some('{'), Some(name)) => {
                Some(block(text, depth + 1).map_err(|why| format!("in {}: {why}", quoted(name)))?)
            }
            (Some(';'), _) => None,
            (Some(first), _) => {
                if first == '#' {
                    text.find(|next| *next == '\n');
                } else if !first.is_ascii_whitespace() {
                    words.push(word(first, text)?);
                }
                continue;
            }
        };
        directives.push(Directive {
            words: std::mem::take(&mut words),
            block: inner,
        });
    }
}

fn lua(text: &mut Text<'_>) -> Result<String, String> {
    let (mut code, mut depth) = (String::new(), 0_usize);
    for next in text.filter(|next| !next.is_ascii_whitespace()) {
        match next {
            '}' if depth == 0 => return Ok(code),
            '}' => depth -= 1,
            '{' => depth += 1,
            _ => {}
        }
        code.push(next);
    }
    Err(format!("{} lacks its }}", quoted(ACCESS_LUA)))
}

fn word(first: char, text: &mut Text<'_>) -> Result<String, String> {
    let quote = Some(first).filter(|first| matches!(first, '"' | '\''));
    let mut word = String::new();
    let mut next = if quote.is_some() {
        text.next()
    } else {
        Some(first)
    };
    while next != quote {
        match next.ok_or("a quote is not closed")? {
            '\\' => match text.next() {
                Some(escaped @ ('"' | '\'' | '\\')) => word.push(escaped),
                Some('t') => word.push('\t'),
                Some('r') => word.push('\r'),
                Some('n') => word.push('\n'),
                other => word.extend(['\\'].into_iter().chain(other)),
            },
            plain => word.push(plain),
        }
        let ends = |next: char| {
            next.is_ascii_whitespace() || next == ';' || (next == '{' && !word.ends_with('$'))
        };
        next = text.next_if(|next| quote.is_some() || !ends(*next));
    }
    Ok(word)
}

/// A user's word, for a message.
pub(super) fn quoted(word: &str) -> String {
    format!("{:?}", &word[..word.floor_char_boundary(60)])
}
