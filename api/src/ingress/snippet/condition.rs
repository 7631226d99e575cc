//! An `if` that only redirects, for some hosts or for some paths.

use super::{
    Context, Rewrite,
    directive::Directive,
    location::{parse_return, unanchored},
};
use crate::ingress::{at_start, pattern::first_match, variables::name_in};

const FORMS: &str = "can only compare $host or $uri with a fixed text or a pattern; for other conditions, use an HTTPRoute";
const BODIES: &str = "can have only one redirect: a `return`, or for $host also a `rewrite`";

/// The hosts for which a redirect holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Hosts {
    /// For the whole name.
    pattern: String,
    is_negated: bool,
}

impl Hosts {
    /// `host` must have no wildcard.
    pub fn contains(&self, host: &str) -> bool {
        first_match(&self.pattern, &[host]).is_some() != self.is_negated
    }
}

/// The redirect of an `if` with these arguments.
pub(super) fn redirect(
    arguments: &[&str],
    block: &[Directive],
    context: Context,
) -> Result<Rewrite, String> {
    // A parenthesis may be a word of its own.
    let joined = arguments.join("\0");
    let inner = joined
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'));
    let words = Vec::from_iter(inner.ok_or(FORMS)?.trim_matches('\0').split('\0'));
    let [variable @ ("$host" | "$uri"), operator, value] = words[..] else {
        return Err(FORMS.to_owned());
    };
    let is_negated = variable == "$host" && operator.starts_with('!');
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-._~".contains(c);
    let pattern = at_start(&match &operator[usize::from(is_negated)..] {
        "=" if value.chars().all(is_plain) => {
            unanchored(&format!("^{}$", regex_syntax::escape(value)), "-i")?
        }
        "~" => unanchored(value, "-i")?,
        "~*" => unanchored(value, "i")?,
        _ => return Err(FORMS.to_owned()),
    });
    let [Directive { words, block: None }] = block else {
        return Err(BODIES.to_owned());
    };
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let mut rewrite = match &words[..] {
        ["return", arguments @ ..] => {
            let (status, url) = parse_return(arguments)?;
            Rewrite::of_all(status, url)
        }
        ["rewrite", arguments @ ..] if variable == "$host" => Rewrite::of(arguments, context)?,
        _ => return Err(BODIES.to_owned()),
    };
    if !(300..400).contains(&rewrite.status) {
        return Err(BODIES.to_owned());
    }
    // If the rewrite's own pattern has no groups, nginx may keep those of the condition.
    let mut parts = rewrite.template.split('$').skip(1);
    if operator.contains('~') && parts.any(|part| name_in(part).parse::<u8>().is_ok()) {
        return Err("can use no group after a pattern for $host; compare with =".to_owned());
    }
    if variable == "$host" {
        rewrite.hosts = Some(Hosts {
            pattern,
            is_negated,
        });
    } else {
        rewrite.pattern = pattern;
    }
    Ok(rewrite)
}
