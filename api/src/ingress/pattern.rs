//! Regular expressions in paths and annotations.

use regex_automata::{nfa::thompson, util::syntax};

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
        && syntax::parse_with(alone, &dialect).is_ok()
        && compiler.build(whole).is_ok()
    {
        return Ok(());
    }
    Err("must be a short regular expression in RE2's syntax, which has no look-around and no back-references".to_owned())
}
