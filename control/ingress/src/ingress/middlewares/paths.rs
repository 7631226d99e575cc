//! The Middlewares that change a path or a URL.

use fairlead_api::ingress::check_pattern;
use fairlead_proto_proxy::Substitution;
use regex_syntax::ParserBuilder;

/// The proxy knows nine groups, and two hold the text around the match.
const GROUPS_MAX: usize = 7;

/// `forces_slash` decides whether the next change sees `/` or an empty path if nothing is left.
pub(super) fn stripping(prefix: &str, forces_slash: bool) -> Result<Substitution, String> {
    let (slash, template) = if forces_slash {
        ("/?", "/$1")
    } else {
        ("", "$1")
    };
    let pattern = format!("{}{slash}(.*)", regex_syntax::escape(literal(prefix)?));
    Ok(Substitution {
        stripped_prefix: prefix.to_owned(),
        ..substitution(pattern, template.to_owned())?
    })
}

/// Replaces the whole path by `start`, and then by `rest`, in which `$1` is the former path.
pub(super) fn starting(start: &str, rest: &str) -> Result<Substitution, String> {
    substitution("(.*)".to_owned(), [literal(start)?, rest].concat())
}

/// As Go's `ReplaceAllString` for the first match, which keeps the text around that.
pub(super) fn replacing(regex: &str, replacement: &str) -> Result<Substitution, String> {
    check_pattern(regex, regex).map_err(|rule| format!("regex {rule}"))?;
    let parsed = ParserBuilder::new()
        .unicode(false)
        .utf8(false)
        .build()
        .parse(regex);
    let groups = parsed.map_or(0, |parsed| parsed.properties().explicit_captures_len());
    if groups > GROUPS_MAX {
        return Err(format!("regex may have {GROUPS_MAX} groups"));
    }
    let mut parts = replacement.trim().split('$');
    let mut template = format!("${{1}}{}", parts.next().unwrap_or_default());
    for part in parts {
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (name, rest) = braced.unwrap_or(part.split_at(end.unwrap_or(part.len())));
        match name.parse::<usize>() {
            Ok(0) | Err(_) => {
                return Err("replacement must name groups by their numbers, as in ${1}".to_owned());
            }
            Ok(group) if group > groups => {}
            Ok(group) => template += &format!("${{{}}}", group + 1),
        }
        template += rest;
    }
    substitution(
        format!("(.*?)(?:{regex})(.*)"),
        format!("{template}${{{}}}", groups + 2),
    )
}

fn substitution(pattern: String, template: String) -> Result<Substitution, String> {
    check_pattern(&pattern, &pattern).map_err(|rule| format!("its pattern {rule}"))?;
    if !template.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("its replacement must be a path or a URL without spaces".to_owned());
    }
    Ok(Substitution {
        pattern,
        template,
        ..Substitution::default()
    })
}

fn literal(path: &str) -> Result<&str, String> {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"$?#%\\".contains(&byte);
    if path.starts_with('/') && path.bytes().all(is_plain) {
        return Ok(path);
    }
    Err(format!(
        "{path:?} must be a path without spaces, escapes or $"
    ))
}
