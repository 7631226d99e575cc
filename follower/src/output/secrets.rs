//! Quotes a receiver's words without the credentials that they may repeat.

/// The characters of an excerpt, before escaping.
const EXCERPT_MAX: usize = 200;
/// The bytes of a response that are searched for credentials. They reach far beyond the excerpt's end.
const SEARCHED_MAX: usize = 64 << 10;

/// The credentials of an output, in each form in which they are sent.
#[derive(Default)]
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn add(&mut self, secret: &str) {
        if !secret.is_empty() {
            self.0.push(secret.to_owned());
            // One secret may contain another.
            self.0.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        }
    }

    /// The start of `response` in quotes, on one line.
    pub(super) fn excerpt(&self, response: &[u8]) -> String {
        let searched = &response[..response.len().min(SEARCHED_MAX)];
        let mut text = String::from_utf8_lossy(searched).into_owned();
        for secret in &self.0 {
            text = text.replace(secret.as_str(), "***");
        }
        let text = text.trim();
        match text.char_indices().nth(EXCERPT_MAX) {
            Some((end, _)) => format!("{:?}...", &text[..end]),
            None => format!("{text:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_is_short_escaped_and_without_secrets() {
        let mut secrets = Secrets::default();
        for secret in ["", "pass", "password"] {
            secrets.add(secret);
        }
        let quoted = secrets.excerpt(b"bad\n\x1b password\n");
        assert_eq!(quoted, r#""bad\n\u{1b} ***""#);
        let padding = "é".repeat(EXCERPT_MAX - 2);
        let cut = secrets.excerpt(format!("{padding}password and more").as_bytes());
        assert_eq!(cut, format!("\"{padding}**\"..."));
    }
}
