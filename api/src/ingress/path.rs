//! How a path of an Ingress matches requests.

use k8s_openapi::api::networking::v1::HTTPIngressPath;
use serde::{Deserialize, Serialize};

use super::{
    Key, Options,
    pattern::{at_start, check_pattern},
    url::is_spelled_well,
};

/// The characters that tell a regular expression from a path.
const SPECIAL: [char; 10] = ['*', '(', '[', '|', '\\', '?', '^', '{', '+', '$'];
/// Those of them that no literal path is likely to have.
const UNLIKELY: [char; 5] = ['*', '(', '[', '|', '\\'];
/// Begins a pattern that may match anywhere, and heeds case. A parenthesis ends it.
const SEARCH: &str = ".*?(?-i:";

/// Paths that are equal match the same requests.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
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
        if Self::is_pattern(given, options) {
            let pattern = Self::unchecked_pattern(given, options);
            check_pattern(text, &at_start(pattern.text()))?;
            return Ok(pattern);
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
            _ if kind == "Exact" || matcher(given, options) == Some("Path") => {
                Self::Exact(text.to_owned())
            }
            // Traefik matches by characters, and so guards `/admin.php` too.
            "Prefix" if !options.middlewares().is_empty() => Self::text_prefix(text),
            "Prefix" if text != "/" => Self::Prefix(text.trim_end_matches('/').to_owned()),
            _ => Self::text_prefix(text),
        })
    }

    /// Whether [`of`](Self::of) takes a path for a regular expression. This does not compile it.
    pub fn is_pattern(given: &HTTPIngressPath, options: &Options) -> bool {
        let text = given.path.as_deref().unwrap_or_default();
        let asks_for_pattern =
            is_pattern_for_nginx(text, options) || matcher(given, options) == Some("PathRegexp");
        asks_for_pattern && given.path_type != "Exact" && !matches!(text, "" | "/")
    }

    /// A path as a regular expression, which may be invalid.
    pub fn unchecked_pattern(given: &HTTPIngressPath, options: &Options) -> Self {
        let text = given.path.as_deref().unwrap_or_default();
        Self::Pattern(match matcher(given, options) {
            Some("PathRegexp") => format!("{SEARCH}{text})"),
            _ => text.to_owned(),
        })
    }

    /// The length by which it ranks: that of the text in its Ingress.
    pub fn written_length(&self) -> usize {
        let text = self.text();
        let inner = text
            .strip_prefix(SEARCH)
            .and_then(|rest| rest.strip_suffix(')'));
        inner.unwrap_or(text).len()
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

    /// Matches the paths that begin with these characters.
    pub fn text_prefix(text: &str) -> Self {
        match text {
            "" | "/" => Self::root(),
            _ => Self::TextPrefix(text.to_owned()),
        }
    }
}

fn is_pattern_for_nginx(text: &str, options: &Options) -> bool {
    options.is_on(Key::UseRegex) || (options.is_on(Key::RewriteTarget) && text.contains(SPECIAL))
}

/// Traefik's matcher for a path, if the Ingress chooses one. A chart may have annotations for both controllers.
pub fn matcher<'a>(given: &HTTPIngressPath, options: &'a Options) -> Option<&'a str> {
    let text = given.path.as_deref().filter(|text| !text.is_empty())?;
    let is_free =
        given.path_type == "ImplementationSpecific" && !is_pattern_for_nginx(text, options);
    options.path_matcher().filter(|_| is_free)
}
