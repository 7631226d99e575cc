//! Regular expressions in paths and annotations.

use regex_automata::{
    Anchored, Input,
    nfa::thompson::{self, pikevm::PikeVM},
    util::syntax,
};
use regex_syntax::ast::{self, Ast, Flag};

/// Well below the proxy's own limit, so that a pattern that passes here compiles there.
const COMPILED_BYTES_MAX: usize = 24 << 10;

const PATTERN_BYTES_MAX: usize = 1024;

/// The regular expression for a whole text that begins with `pattern`, in any case.
pub fn at_start(pattern: &str) -> String {
    format!("(?i:{pattern}).*")
}

/// The regular expression for a whole text that has `pattern` anywhere.
pub fn anywhere(pattern: &str) -> String {
    format!(".*(?:{pattern}).*")
}

/// Checks a pattern alone, so that it cannot close the group around it, and in the form that the proxy gets.
///
/// # Errors
/// The rule that the pattern breaks.
pub fn check_pattern(alone: &str, whole: &str) -> Result<(), String> {
    let dialect = syntax::Config::new().unicode(false).utf8(false);
    let limits = thompson::Config::new()
        .utf8(false)
        .nfa_size_limit(Some(COMPILED_BYTES_MAX));
    let mut compiler = thompson::Compiler::new();
    compiler.syntax(dialect).configure(limits);
    if alone.len() <= PATTERN_BYTES_MAX
        && keeps_to_bytes(alone)
        && syntax::parse_with(alone, &dialect).is_ok()
        && compiler.build(whole).is_ok()
    {
        return Ok(());
    }
    Err("must be a short regular expression in RE2's syntax, which has no look-around and no back-references".to_owned())
}

/// The first of `texts` that a checked pattern from [`at_start`] matches. One that does not compile matches all.
pub(super) fn first_match<'a>(whole: &str, texts: &[&'a str]) -> Option<&'a str> {
    let first = *texts.first()?;
    let built = PikeVM::builder()
        .syntax(syntax::Config::new().unicode(false).utf8(false))
        .thompson(thompson::Config::new().utf8(false))
        .build(whole);
    let Ok(matcher) = built else {
        return Some(first);
    };
    let mut cache = matcher.create_cache();
    let mut texts = texts.iter().copied();
    texts.find(|text| matcher.is_match(&mut cache, Input::new(*text).anchored(Anchored::Yes)))
}

/// Whether a pattern parses without the flag `u`, which RE2 lacks. With that flag, folding the case of one wide class
/// visits a million characters, in the leader and in every proxy.
fn keeps_to_bytes(pattern: &str) -> bool {
    let tree = ast::parse::Parser::new().parse(pattern);
    tree.is_ok_and(|tree| ast::visit(&tree, RefuseUnicode).is_ok())
}

struct RefuseUnicode;

impl ast::Visitor for RefuseUnicode {
    type Output = ();
    type Err = ();

    fn finish(self) -> Result<(), ()> {
        Ok(())
    }

    fn visit_pre(&mut self, part: &Ast) -> Result<(), ()> {
        let flags = match part {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        match flags.and_then(|flags| flags.flag_state(Flag::Unicode)) {
            Some(true) => Err(()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_cannot_turn_unicode_on() {
        for (pattern, is_admitted) in [
            ("/(men?u)", true),
            ("/(?i)a(?-u:b)", true),
            ("/café", true),
            ("/(?u)a", false),
            ("/(a|(?iu:b))", false),
            ("/(?x)( ?u)a", false),
        ] {
            let checked = check_pattern(pattern, &at_start(pattern));
            assert_eq!(checked.is_ok(), is_admitted, "{pattern}");
        }
    }
}
