//! Regular expressions in RE2's syntax, which upstream uses.

mod alphabet;

use std::{borrow::Cow, iter, ops::Range};

use regex_automata::{Input, meta::Regex, nfa::thompson::WhichCaptures, util::syntax};
use regex_syntax::hir::{Hir, HirKind};

use self::alphabet::Alphabet;

/// The size of one compiled automaton.
pub(crate) const AUTOMATON_BYTES_MAX: usize = 4 << 20;
/// Go's limit on the product of nested repetition counts. The cost of a search is charged by the length of the
/// pattern's source, so a short source must not stand for a huge automaton.
const COPIES_MAX: u32 = 1000;
/// How often a pattern may say `\p` or `\P`. Parsing takes up to 6 KiB for each.
const UNICODE_CLASSES_MAX: usize = 2000;
const TOO_LARGE: &str = "expression too large";

/// A compiled regular expression. Matching takes time linear in the text.
#[derive(Debug)]
pub struct Pattern {
    regex: Regex,
    alphabet: Option<Alphabet>,
    source: String,
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// It is malformed, repeats a part more than 1,000 times, or its automaton exceeds 4 MiB.
    pub fn compile(source: &str) -> Result<Self, String> {
        let tree = parse(source)?;
        if !repeats_at_most(&tree, COPIES_MAX) {
            return Err(refusal("invalid repeat count"));
        }
        Self::build(source, tree)
    }

    /// As [`Self::compile`], without the limit on repetitions.
    pub(crate) fn compile_stored(source: &str) -> Result<Self, String> {
        Self::build(source, parse(source)?)
    }

    fn build(source: &str, mut tree: Hir) -> Result<Self, String> {
        let alphabet = Alphabet::of(&tree);
        if let Some(alphabet) = &alphabet {
            tree = alphabet.pattern(&tree);
        }
        // Nothing reads groups, and the one-pass engine serves only them.
        let config = Regex::config()
            .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
            .which_captures(WhichCaptures::Implicit)
            .onepass(false);
        let built = Regex::builder().configure(config).build_from_hir(&tree);
        Ok(Self {
            regex: built.map_err(|_| refusal(TOO_LARGE))?,
            alphabet,
            source: source.to_owned(),
        })
    }

    /// The pattern as it was written.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether it matches any part of `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(&*self.readable(text))
    }

    /// The positions of the matches in `text`. Each step makes one search.
    pub(crate) fn find_all<'a>(&'a self, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
        let text = self.readable(text);
        let mut last_end = None;
        iter::from_fn(move || {
            let search = |from: usize| {
                let rest = (from <= text.len()).then(|| Input::new(&*text).range(from..))?;
                self.regex.search(&rest)
            };
            let mut found = search(last_end.unwrap_or(0))?;
            // An empty match directly behind another match does not count.
            if Some(found.end()) == last_end {
                found = search(found.end() + 1)?;
            }
            last_end = Some(found.end());
            Some(found.range())
        })
    }

    /// The memory of the automata.
    pub(crate) fn bytes(&self) -> usize {
        self.regex.memory_usage()
    }

    fn readable<'a>(&self, text: &'a str) -> Cow<'a, str> {
        (self.alphabet.as_ref()).map_or(text.into(), |alphabet| alphabet.text(text))
    }
}

fn refusal(cause: &str) -> String {
    format!("error parsing regexp: {cause}")
}

fn parse(source: &str) -> Result<Hir, String> {
    if source.matches(r"\p").count() + source.matches(r"\P").count() > UNICODE_CLASSES_MAX {
        return Err(refusal(TOO_LARGE));
    }
    syntax::parse_with(&translate(source), &syntax::Config::new().octal(true)).map_err(|error| {
        let text = error.to_string();
        let cause = text.lines().last().unwrap_or_default();
        refusal(cause.trim_start_matches("error: "))
    })
}

/// Source: `repeatIsValid` in Go's `regexp/syntax`. A repetition without an upper count counts by its lower one.
fn repeats_at_most(tree: &Hir, copies_max: u32) -> bool {
    let copies = match tree.kind() {
        HirKind::Repetition(repetition) => repetition.max.unwrap_or(repetition.min).max(1),
        _ => 1,
    };
    let mut parts = tree.kind().subs().iter();
    copies <= copies_max && parts.all(|part| repeats_at_most(part, copies_max / copies))
}

/// Rewrites what RE2 reads differently: its `\d`, `\s`, `\w` and `\b` know only ASCII, it has
/// `\Q…\E`, its classes neither nest nor have operators, and a stray brace is a literal.
pub(crate) fn translate(source: &str) -> String {
    let mut out = String::with_capacity(source.len());
    let mut rest = source;
    let mut class = None;
    while let Some(c) = take(&mut rest) {
        match (c, class) {
            ('\\', _) => {
                let single = escape(&mut rest, &mut out);
                class = class.map(|state: InClass| state.after(single));
            }
            ('[', None) => {
                out.push('[');
                if let Some(after) = rest.strip_prefix('^') {
                    out.push('^');
                    rest = after;
                }
                class = Some(InClass::Start);
            }
            ('{', None) => match repetition(rest) {
                Some(length) => {
                    out.push('{');
                    out.push_str(&rest[..length]);
                    rest = &rest[length..];
                }
                None => literal(c, &mut out),
            },
            (_, None) => out.push(c),
            (']', Some(state)) if state != InClass::Start => {
                out.push(']');
                class = None;
            }
            ('-', Some(InClass::AfterCharacter)) if !rest.starts_with(']') => {
                out.push('-');
                class = Some(InClass::InRange);
            }
            (_, Some(state)) => {
                let named = (c == '[').then(|| named_class(rest)).flatten();
                if let Some(length) = named {
                    out.push('[');
                    out.push_str(&rest[..length]);
                    rest = &rest[length..];
                } else {
                    literal(c, &mut out);
                }
                class = Some(state.after(named.is_none()));
            }
        }
    }
    out
}

/// The position within `[…]`, which decides whether `-` and `]` are literals.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InClass {
    Start,
    AfterCharacter,
    InRange,
    AfterGroup,
}

impl InClass {
    fn after(self, single_character: bool) -> Self {
        if single_character && self != Self::InRange {
            Self::AfterCharacter
        } else {
            Self::AfterGroup
        }
    }
}

fn take(rest: &mut &str) -> Option<char> {
    let c = rest.chars().next()?;
    *rest = &rest[c.len_utf8()..];
    Some(c)
}

fn literal(c: char, out: &mut String) {
    if c.is_ascii_punctuation() && !matches!(c, '<' | '>') {
        out.push('\\');
    }
    out.push(c);
}

/// Translates what follows a backslash. Returns whether it stands for one character.
fn escape(rest: &mut &str, out: &mut String) -> bool {
    let Some(c) = take(rest) else {
        out.push('\\');
        return true;
    };
    match c {
        'd' => out.push_str("[0-9]"),
        'D' => out.push_str("[^0-9]"),
        'w' => out.push_str("[0-9A-Za-z_]"),
        'W' => out.push_str("[^0-9A-Za-z_]"),
        's' => out.push_str(r"[\t\n\f\r ]"),
        'S' => out.push_str(r"[^\t\n\f\r ]"),
        'b' => out.push_str(r"(?-u:\b)"),
        'B' => out.push_str(r"(?-u:\B)"),
        '<' | '>' => out.push(c),
        'Q' => {
            let (quoted, after) = rest.split_once(r"\E").unwrap_or((*rest, ""));
            quoted.chars().for_each(|c| literal(c, out));
            *rest = after;
        }
        'p' | 'P' | 'x' if rest.starts_with('{') => {
            let (name, after) = rest[1..].split_once('}').unwrap_or((&rest[1..], ""));
            let (c, name) = match (c, name.strip_prefix('^')) {
                ('p', Some(name)) => ('P', name),
                ('P', Some(name)) => ('p', name),
                _ => (c, name),
            };
            out.push_str(&format!("\\{c}{{{name}}}"));
            *rest = after;
        }
        _ => {
            out.push('\\');
            out.push(c);
            // The rest of `\pL` or `\x41` must not be read as characters of a class.
            let operands = match c {
                'p' | 'P' => 1,
                'x' => 2,
                _ => 0,
            };
            out.extend((0..operands).map_while(|_| take(rest)));
        }
    }
    !"dDwWsSpP".contains(c)
}

/// The length of `n}`, `n,}` or `n,m}` at the start of `rest`.
fn repetition(rest: &str) -> Option<usize> {
    let end = rest.find(|c: char| !c.is_ascii_digit() && c != ',')?;
    let fits = rest[end..].starts_with('}')
        && rest.starts_with(|c: char| c.is_ascii_digit())
        && rest[..end].matches(',').count() <= 1;
    fits.then_some(end + 1)
}

/// The length of `:alpha:]` at the start of `rest`.
fn named_class(rest: &str) -> Option<usize> {
    let name = rest.strip_prefix(':')?;
    let end = name.find(|c: char| !c.is_ascii_lowercase() && c != '^')?;
    name[end..].starts_with(":]").then_some(end + 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_re2() {
        for (pattern, text, expected) in [
            (r"^\d+$", "42", true),
            (r"^\d+$", "٤٢", false),
            (r"^[\w-.]+$", "a-b.c", true),
            (r"^[^\s]+$", "a b", false),
            (r"^[a[]+$", "a[", true),
            (r"^[]a]+$", "]a", true),
            (r"^[a&&b~~]+$", "a&~", true),
            (r"^[+--]+$", "+,-", true),
            (r"^[a-c-e]+$", "d", false),
            (r"^[[:alpha:]-]+$", "a-b", true),
            (r"^[\x41-\x43]$", "B", true),
            (r"^{{.*}}$", "{{x}}", true),
            (r"^[][a&&b]+$", "[&]", true),
            (r"^\w{1,253}$", "é", false),
            (r"^.{0,1000}$", "a", true),
            (r"^a{2,3}$", "aaa", true),
            (r"^a{,3}$", "a{,3}", true),
            (r"^\Qa.b\E$", "axb", false),
            (r"^\p{L}\p{^L}\/\<$", "é1/<", true),
            (r"(?i)\bweb\b", "a WEB b", true),
        ] {
            let compiled = Pattern::compile(pattern).unwrap();
            assert_eq!(compiled.is_match(text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn malformed_or_huge_pattern_is_refused() {
        let (long, classes) = (".{1000}".repeat(20), r"\pL".repeat(2001));
        for pattern in ["(", "[a", "\\", "(?=a)", &long, &classes] {
            assert!(Pattern::compile(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn repeated_unicode_classes_stay_small() {
        // OpenShift's pattern for the host of a route.
        let host = r"^([a-zA-Z0-9\p{S}\p{L}]((-?[a-zA-Z0-9\p{S}\p{L}]{0,62})?)|([a-zA-Z0-9\p{S}\p{L}](([a-zA-Z0-9-\p{S}\p{L}]{0,61}[a-zA-Z0-9\p{S}\p{L}])?)(\.)){1,}([a-zA-Z\p{L}]){2,63})$|^(([a-z0-9][-a-z0-9]{0,61}[a-z0-9]|[a-z0-9]{1,63})[\.]){0,}([a-z0-9][-a-z0-9]{0,61}[a-z0-9]|[a-z0-9]{1,63})$";
        for (pattern, good, bad) in [
            (r"^[\p{L}\p{N}]{0,256}$", "é٤".repeat(128), "é".repeat(257)),
            (r"^\pL{1,1000}$", "名前".to_owned(), "名、".to_owned()),
            (host, "bücher.example".to_owned(), "a¿.example".to_owned()),
        ] {
            let compiled = Pattern::compile(pattern).unwrap();
            assert!(
                compiled.is_match(&good) && !compiled.is_match(&bad),
                "{pattern}"
            );
            assert!(
                compiled.bytes() < 1 << 20,
                "{pattern}: {}",
                compiled.bytes()
            );
        }
    }

    #[test]
    fn repetition_counts_multiply_up_to_a_thousand() {
        for (pattern, is_valid) in [
            ("(a{10}){100}", true),
            ("(a{1000})*b{1000}", true),
            ("(a{2,}){500}", true),
            ("a{1001}", false),
            ("(a{1,11}){100}", false),
            ("((a{10}|b){10,}c){0,11}", false),
        ] {
            let expected = (!is_valid).then(|| refusal("invalid repeat count"));
            assert_eq!(Pattern::compile(pattern).err(), expected, "{pattern}");
        }
    }
}
