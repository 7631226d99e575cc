use regex_automata::{meta::Regex, util::syntax};

use crate::Failure;

/// A regular expression for replies. With `(?-u)`, it matches any bytes, such as `\xff`.
#[derive(Debug)]
pub struct Pattern<'a> {
    text: &'a str,
    regex: Regex,
}

impl<'a> Pattern<'a> {
    /// Compiles `text`.
    ///
    /// # Errors
    /// It is no regular expression, or a huge one.
    pub fn new(text: &'a str) -> Result<Self, String> {
        let regex = Regex::builder()
            .configure(Regex::config().utf8_empty(false))
            .syntax(syntax::Config::new().utf8(false))
            .build(text)
            .map_err(|error| {
                // The last line names the fault. The others repeat the expression.
                let told = error
                    .syntax_error()
                    .map_or_else(|| error.to_string(), ToString::to_string);
                let fault = told.lines().last().unwrap_or_default();
                format!(
                    "is no regular expression: {}",
                    fault.trim_start_matches("error: ")
                )
            })?;
        Ok(Self { text, regex })
    }

    /// Succeeds if the expression matches somewhere in one of `replies`.
    pub(crate) fn find_in(&self, replies: &[impl AsRef<[u8]>]) -> Result<(), Failure> {
        if replies
            .iter()
            .any(|reply| self.regex.is_match(reply.as_ref()))
        {
            Ok(())
        } else {
            Err(Failure::Mismatch(self.text.to_owned()))
        }
    }
}

/// Succeeds if there is no `pattern`, or one of `replies` matches it.
pub(crate) fn expect(pattern: Option<&str>, replies: &[impl AsRef<[u8]>]) -> Result<(), Failure> {
    match pattern {
        Some(text) => Pattern::new(text)
            .map_err(Failure::Unusable)?
            .find_in(replies),
        None => Ok(()),
    }
}
