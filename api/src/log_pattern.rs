//! The regular expression of a search of logs. The API server checks it, and the nodes run it.

use regex_automata::{meta::Regex, util::syntax};

const SOURCE_BYTES_MAX: usize = 1024;
/// The size of a compiled pattern. It bounds the time that a match takes for each byte.
const COMPILED_BYTES_MAX: usize = 256 << 10;
const CACHE_BYTES_MAX: usize = 1 << 20;

/// Finds a match anywhere in a line, in linear time.
#[derive(Clone, Debug)]
pub struct LogPattern(Regex);

impl LogPattern {
    /// Compiles a pattern. Unless it has a character beyond ASCII, its classes are ASCII's, which are far smaller.
    ///
    /// # Errors
    /// A sentence that shows the mistake.
    pub fn new(source: &str, ignore_case: bool) -> Result<Self, String> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(format!("grep: write at most {SOURCE_BYTES_MAX} bytes"));
        }
        let syntax = syntax::Config::new()
            .case_insensitive(ignore_case)
            .unicode(!source.is_ascii())
            .utf8(false);
        let limits = Regex::config()
            .utf8_empty(false)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX))
            .hybrid_cache_capacity(CACHE_BYTES_MAX);
        let built = Regex::builder()
            .syntax(syntax)
            .configure(limits)
            .build(source);
        built.map(Self).map_err(|error| match error.syntax_error() {
            Some(cause) => {
                format!("grep: {cause}\nTo match a special character, put \\ before it.")
            }
            None => "grep: the expression is too large; use smaller counts in {}".to_owned(),
        })
    }

    /// Whether the line contains a match.
    pub fn matches(&self, line: &[u8]) -> bool {
        self.0.is_match(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_anywhere_or_says_what_is_wrong() {
        for (source, ignore_case, expected) in [
            ("time(d )?out", false, Ok(false)),
            ("time(d )?out", true, Ok(true)),
            (r"\w+ \d+$", false, Ok(true)),
            ("über", true, Ok(true)),
            ("time(", false, Err("unclosed group")),
            ("(a{1000}){1000}", false, Err("too large")),
        ] {
            let line = "ÜBER: Timed out after 30".as_bytes();
            match (LogPattern::new(source, ignore_case), expected) {
                (Ok(pattern), Ok(found)) => assert_eq!(pattern.matches(line), found, "{source}"),
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (other, _) => panic!("{source}: {other:?}"),
            }
        }
    }
}
