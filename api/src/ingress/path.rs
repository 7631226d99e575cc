//! How a path of an Ingress matches requests.

use k8s_openapi::api::networking::v1::HTTPIngressPath;
use regex_automata::{nfa::thompson, util::syntax};

use super::{Key, Options};

/// Well below the proxy's own limit, so that a pattern that passes here compiles there.
const COMPILED_BYTES_MAX: usize = 24 << 10;
const PATTERN_BYTES_MAX: usize = 1024;
/// The characters that tell a regular expression from a path.
const SPECIAL: [char; 10] = ['*', '(', '[', '|', '\\', '?', '^', '{', '+', '$'];
/// Those of them that no literal path is likely to have.
const UNLIKELY: [char; 5] = ['*', '(', '[', '|', '\\'];

/// Paths that are equal match the same requests.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Path {
    /// The whole path.
    Exact(String),
    /// Whole segments. Only the root ends in a slash.
    Prefix(String),
    /// The first characters.
    TextPrefix(String),
    /// A regular expression for the beginning, in any case. [`at_start`] spells it for the proxy.
    Pattern(String),
}

impl Path {
    /// Reads a path by its type and its Ingress's annotations.
    ///
    /// # Errors
    /// Why the path cannot be served.
    pub fn of(given: &HTTPIngressPath, options: &Options) -> Result<Self, String> {
        let (kind, text) = (given.path_type.as_str(), given.path.as_deref());
        let text = text.filter(|text| !text.is_empty()).unwrap_or("/");
        let asks_for_pattern = options.is_on(Key::UseRegex)
            || (options.is_on(Key::RewriteTarget) && text.contains(SPECIAL));
        if asks_for_pattern && kind != "Exact" && text != "/" {
            check_pattern(text, &at_start(text))?;
            return Ok(Self::Pattern(text.to_owned()));
        }
        if kind == "ImplementationSpecific" && text.contains(UNLIKELY) {
            let hint = "set the annotation use-regex, or the pathType Prefix for a literal path";
            return Err(format!("looks like a regular expression; {hint}"));
        }
        if !is_spelled_well(text) || ["//", "/./", "/../"].iter().any(|part| text.contains(part)) {
            let parts = "a backslash, a broken %-escape, an empty segment or a dot segment";
            return Err(format!("matches no request, because it has {parts}"));
        }
        Ok(match kind {
            "Exact" => Self::Exact(text.to_owned()),
            "Prefix" if text != "/" => Self::Prefix(text.trim_end_matches('/').to_owned()),
            _ => Self::text_prefix(text),
        })
    }

    /// Matches every request.
    pub fn root() -> Self {
        Self::Prefix("/".to_owned())
    }

    /// The plain beginning of a path that [`of`](Self::of) refuses.
    pub fn plain_start(text: &str) -> Self {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_~".contains(c);
        let start = text.split(|c| !is_plain(c)).next().unwrap_or_default();
        // A quantifier makes the character before it optional.
        let is_optional = text[start.len()..].starts_with(['*', '?', '{']);
        let start = &start[..start.len().saturating_sub(usize::from(is_optional))];
        Self::text_prefix(start.split("//").next().unwrap_or_default())
    }

    /// Its text.
    pub fn text(&self) -> &str {
        match self {
            Self::Exact(text)
            | Self::Prefix(text)
            | Self::TextPrefix(text)
            | Self::Pattern(text) => text,
        }
    }

    fn text_prefix(text: &str) -> Self {
        match text {
            "" | "/" => Self::root(),
            _ => Self::TextPrefix(text.to_owned()),
        }
    }
}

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

/// Whether a request's path can have this text.
pub(super) fn is_spelled_well(text: &str) -> bool {
    let is_escape = |after: &str| {
        let digits = after.as_bytes().get(..2);
        digits.is_some_and(|digits| digits != b"00" && digits.iter().all(u8::is_ascii_hexdigit))
    };
    !text.contains(['\\', '\0']) && text.split('%').skip(1).all(is_escape)
}
