//! Regular expressions of routes.

mod caches;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use regex_automata::{Input, meta::Regex, util::captures::Captures};
use regex_syntax::{
    ParserBuilder,
    hir::{Class, Hir, HirKind, Look},
};

use crate::effort::Effort;

/// The size of a compiled pattern. With `SUBJECT_BYTES_MAX`, it bounds the time of a match.
const COMPILED_BYTES_MAX: usize = 64 << 10;
/// What a pattern may learn about its subjects, on each thread.
const CACHE_BYTES_MAX: usize = 128 << 10;
/// The table that finds a metered pattern's groups in one pass. A pattern that needs a larger one goes without.
const ONE_PASS_BYTES_MAX: usize = 8 << 10;
/// Starting a search takes as long as this many bytes of a subject.
const START_BYTES: usize = 16;
/// A longer text matches no pattern.
pub(crate) const SUBJECT_BYTES_MAX: usize = 8 << 10;

/// A regular expression for a whole text. It matches bytes, in linear time, and its classes are ASCII's.
pub struct Pattern {
    regex: Regex,
    stem: Box<[u8]>,
    meter: Option<Meter>,
}

/// Of a tenant's pattern.
struct Meter {
    /// Unique in this process.
    id: u64,
    /// The most that a byte of a subject can cost.
    steps: usize,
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
        Self::compile(text, false)
    }

    pub(crate) fn compile(text: &str, is_metered: bool) -> Result<Self, PatternError> {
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
        let meter = is_metered.then(|| Meter::new(&hir));
        let whole = Hir::concat(vec![Hir::look(Look::Start), hir, Hir::look(Look::End)]);
        let mut limits = Regex::config()
            .utf8_empty(false)
            .nfa_size_limit(Some(COMPILED_BYTES_MAX))
            .hybrid_cache_capacity(CACHE_BYTES_MAX);
        if is_metered {
            limits = limits.onepass_size_limit(Some(ONE_PASS_BYTES_MAX));
        }
        let regex = Regex::builder().configure(limits).build_from_hir(&whole);
        let regex = regex.map_err(|cause| match cause.size_limit() {
            Some(limit) => error(format!(
                "it compiles to more than {limit} bytes; use smaller counts in {{}}"
            )),
            None => error(cause.to_string()),
        })?;
        let stem = stem.into();
        Ok(Self { regex, stem, meter })
    }

    pub(crate) fn matches(&self, subject: &[u8], effort: &mut Effort) -> bool {
        if subject.len() > SUBJECT_BYTES_MAX {
            return false;
        }
        let Some(meter) = &self.meter else {
            return self.regex.is_match(subject);
        };
        let input = Input::new(subject).earliest(true);
        effort.spend(meter.steps.saturating_mul(START_BYTES + subject.len()))
            && caches::with(meter.id, &self.regex, |cache| {
                self.regex.search_half_with(cache, &input).is_some()
            })
    }

    pub(crate) fn captures(&self, subject: &str) -> Captures {
        let mut captures = self.regex.create_captures();
        match &self.meter {
            None => self.regex.captures(subject, &mut captures),
            Some(meter) => caches::with(meter.id, &self.regex, |cache| {
                (self.regex).search_captures_with(cache, &Input::new(subject), &mut captures);
            }),
        }
        captures
    }

    /// Text that every match begins with, if case is ignored.
    pub(crate) fn stem(&self) -> &[u8] {
        &self.stem
    }
}

impl Meter {
    fn new(hir: &Hir) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        // A search for the groups copies all their positions in each state.
        let groups = hir.properties().explicit_captures_len();
        Self {
            id: NEXT_ID.fetch_add(1, Relaxed),
            steps: states(hir).saturating_mul(1 + groups / 8),
        }
    }
}

/// Roughly the states of its automaton. A class with many ranges counts as several.
fn states(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Bytes(class)) => 1 + class.ranges().len() / 8,
        HirKind::Class(Class::Unicode(class)) => 1 + 4 * class.ranges().len(),
        HirKind::Capture(group) => states(&group.sub).saturating_add(2),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(states).fold(1, usize::saturating_add)
        }
        HirKind::Repetition(repeated) => {
            let copies = repeated.max.unwrap_or(repeated.min).max(1) as usize;
            (states(&repeated.sub).saturating_add(1)).saturating_mul(copies)
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The proxies' budget charges a tenant 64 KiB for each.
    #[test]
    fn largest_patterns_that_the_api_admits_stay_within_their_charge() {
        let branches = "(?:[a-c]x|[d-f]y|[g-i]z){60}";
        for text in ["/(a{700})", "/(?i:(ab){120})", "/(.{400})", branches] {
            let bytes = Pattern::compile(text, true).unwrap().regex.memory_usage();
            println!("{text} takes {bytes} bytes");
            assert!(bytes < 60 << 10);
        }
    }
}
