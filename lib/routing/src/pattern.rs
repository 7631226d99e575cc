//! Regular expressions of routes.

use regex_automata::{meta::Regex, util::captures::Captures};
use regex_syntax::{
    ParserBuilder,
    hir::{Class, Hir, HirKind, Look},
};

/// The size of a compiled pattern. With `SUBJECT_BYTES_MAX`, it bounds the time of a match.
const COMPILED_BYTES_MAX: usize = 64 << 10;
/// What a pattern may learn about its subjects, on each thread.
const CACHE_BYTES_MAX: usize = 128 << 10;
/// A longer text matches no pattern.
pub(crate) const SUBJECT_BYTES_MAX: usize = 8 << 10;

/// A regular expression for a whole text. It matches bytes, in linear time, and its classes are ASCII's.
pub struct Pattern {
    regex: Regex,
    stem: Box<[u8]>,
}

/// A pattern that the proxy cannot use.
#[derive(Debug, thiserror::Error)]
#[error("the regular expression {pattern:?} is unusable: {reason}")]
pub struct PatternError {
    pattern: String,
    reason: String,
}

impl Pattern {
    /// Compiles `text`.
    ///
    /// # Errors
    /// It has no meaning in RE2's syntax, which lacks look-around and back-references, or it is too large.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        let error = |reason: String| PatternError {
            pattern: text.to_owned(),
            reason,
        };
        let mut parser = ParserBuilder::new().unicode(false).utf8(false).build();
        let hir = parser.parse(text).map_err(|cause| match cause {
            regex_syntax::Error::Parse(cause) => error(cause.kind().to_string()),
            regex_syntax::Error::Translate(cause) => error(cause.kind().to_string()),
            other => error(other.to_string()),
        })?;
        let mut stem = Vec::new();
        extend_stem(&hir, &mut stem);
        let whole = Hir::concat(vec![Hir::look(Look::Start), hir, Hir::look(Look::End)]);
        let limits = Regex::config()
            .utf8_empty(false)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX))
            .hybrid_cache_capacity(CACHE_BYTES_MAX);
        let regex = Regex::builder().configure(limits).build_from_hir(&whole);
        let regex = regex.map_err(|cause| match cause.size_limit() {
            Some(limit) => error(format!(
                "it compiles to more than {limit} bytes; use smaller counts in {{}}"
            )),
            None => error(cause.to_string()),
        })?;
        let stem = stem.into();
        Ok(Self { regex, stem })
    }

    pub(crate) fn matches(&self, subject: &[u8]) -> bool {
        subject.len() <= SUBJECT_BYTES_MAX && self.regex.is_match(subject)
    }

    pub(crate) fn captures(&self, subject: &str) -> Captures {
        let mut captures = self.regex.create_captures();
        self.regex.captures(subject, &mut captures);
        captures
    }

    /// Text that every match begins with, if case is ignored.
    pub(crate) fn stem(&self) -> &[u8] {
        &self.stem
    }
}

/// Appends the fixed beginning of `hir`, and returns whether that is all of it.
fn extend_stem(hir: &Hir, stem: &mut Vec<u8>) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => true,
        HirKind::Literal(literal) => {
            stem.extend_from_slice(&literal.0);
            true
        }
        HirKind::Class(Class::Bytes(class)) => {
            let all = class.iter().flat_map(|range| range.start()..=range.end());
            let mut letters = all.map(|byte| byte.to_ascii_lowercase());
            let only = letters.next().filter(|&first| letters.all(|l| l == first));
            stem.extend(only);
            only.is_some()
        }
        HirKind::Capture(group) => extend_stem(&group.sub, stem),
        HirKind::Concat(parts) => parts.iter().all(|part| extend_stem(part, stem)),
        HirKind::Class(Class::Unicode(_)) | HirKind::Repetition(_) | HirKind::Alternation(_) => {
            false
        }
    }
}
