//! Shrinks Unicode classes to the characters that a pattern can tell apart.
//!
//! An automaton reads bytes, so each copy of `\pL` takes about 20 KiB, and `\pL{1000}` would take 20 MiB. To such a
//! pattern, all letters are alike. One of them stands in for the others, both in the pattern and in the text. A
//! stand-in has as many bytes as the character that it replaces, so positions in the text stay valid.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap},
};

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

/// A pattern whose classes have no more ranges than this is small as it is.
const SMALL_RANGES_MAX: usize = 16;
/// The first characters of 2, 3 and 4 bytes in UTF-8.
const LENGTH_STARTS: [char; 3] = ['\u{80}', '\u{800}', '\u{10000}'];

/// Ranges of characters, with both ends included.
type Set = Vec<(char, char)>;

/// The first character of each range beyond ASCII, with the stand-in for that range.
#[derive(Debug)]
pub(super) struct Alphabet(Vec<(char, char)>);

impl Alphabet {
    /// Returns `None` if the pattern needs none, or has more than 128 different classes and literals beyond ASCII.
    pub(super) fn of(pattern: &Hir) -> Option<Self> {
        let mut sets = BTreeSet::new();
        collect(pattern, &mut sets);
        if sets.iter().all(|set| set.len() <= SMALL_RANGES_MAX) {
            return None;
        }
        // Each set has a bit, which flips where one of its ranges begins or ends.
        let mut flips = BTreeMap::from(LENGTH_STARTS.map(|start| (start, 0_u128)));
        for (index, set) in (0..).zip(&sets) {
            let bit = 1_u128.checked_shl(index)?;
            for &(first, last) in set {
                for edge in [Some(first), (last..=char::MAX).nth(1)]
                    .into_iter()
                    .flatten()
                {
                    *flips.entry(edge).or_default() ^= bit;
                }
            }
        }
        let (mut members, mut stand_ins, mut ranges) = (0_u128, HashMap::new(), Vec::new());
        for (start, flip) in flips {
            members ^= flip;
            if !start.is_ascii() {
                let stand_in = stand_ins.entry((members, start.len_utf8()));
                ranges.push((start, *stand_in.or_insert(start)));
            }
        }
        Some(Self(ranges))
    }

    /// The pattern with only ASCII and stand-ins in its classes. A literal is its own stand-in.
    pub(super) fn pattern(&self, pattern: &Hir) -> Hir {
        let stand_ins = self.0.iter().map(|&(_, c)| ClassUnicodeRange::new(c, c));
        let ascii = ClassUnicodeRange::new('\0', '\x7f');
        restrict(pattern, &ClassUnicode::new(stand_ins.chain([ascii])))
    }

    /// The text with each character beyond ASCII replaced by its stand-in.
    pub(super) fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if text.is_ascii() {
            return text.into();
        }
        let stand_in = |c: char| match self.0.partition_point(|(start, _)| *start <= c) {
            0 => c,
            after => self.0[after - 1].1,
        };
        Cow::Owned(text.chars().map(stand_in).collect())
    }
}

fn collect(pattern: &Hir, sets: &mut BTreeSet<Set>) {
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => {
            sets.insert(
                class
                    .iter()
                    .map(|range| (range.start(), range.end()))
                    .collect(),
            );
        }
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            sets.extend(text.chars().filter(|c| !c.is_ascii()).map(|c| vec![(c, c)]));
        }
        other => other.subs().iter().for_each(|part| collect(part, sets)),
    }
}

fn restrict(pattern: &Hir, kept: &ClassUnicode) -> Hir {
    let all = |parts: &[Hir]| parts.iter().map(|part| restrict(part, kept)).collect();
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            let mut class = class.clone();
            class.intersect(kept);
            Hir::class(Class::Unicode(class))
        }
        HirKind::Repetition(repetition) => {
            Hir::repetition(repetition.with(restrict(&repetition.sub, kept)))
        }
        HirKind::Capture(group) => restrict(&group.sub, kept),
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Look(_) | HirKind::Class(_) => {
            pattern.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use regex_automata::meta::Regex;

    use crate::Pattern;

    #[test]
    fn stand_ins_change_no_match() {
        let sample = ('\0'..=char::MAX).step_by(211).collect::<String>();
        let text =
            format!("aé1éßΩω٤2 \u{7f}\u{80}\u{7ff}\u{800}\u{d7ff}\u{e000}𝒜\u{10ffff}{sample}");
        for source in [
            r"\pL+",
            r"é\pN|[^\pL]{2}",
            r"(?i)ω\PL|\p{Greek}",
            r"(\p{Lu}|[\x{7f}-\x{d7ff}]\pS).",
            r"[\pN\x{e000}-\x{10ffff}]*?\pL",
        ] {
            let (plain, shrunk) = (
                Regex::new(source).unwrap(),
                Pattern::compile(source).unwrap(),
            );
            assert!(shrunk.alphabet.is_some(), "{source}");
            let expected = Vec::from_iter(plain.find_iter(&text).map(|found| found.range()));
            assert!(!expected.is_empty(), "{source}");
            assert_eq!(Vec::from_iter(shrunk.find_all(&text)), expected, "{source}");
        }
    }
}
