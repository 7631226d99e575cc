//! Which requests a path may match. In doubt, the answer is the wider one.

use fairlead_api::ingress::Path;

/// An ACME client of the user's, such as cert-manager, must be reached here by plain HTTP (RFC 8555 §8.3).
pub(super) const CHALLENGES: &str = "/.well-known/acme-challenge";
/// Keeps a start small enough to compile as a pattern.
const START_BYTES_MAX: usize = 128;

/// Plain text with which every match of `pattern` begins, in some case. The pattern may be invalid.
pub(super) fn start(pattern: &str) -> String {
    if may_branch(pattern) {
        return "/".to_owned();
    }
    // A further quantifier can make `a+` optional.
    let plain = Path::plain_start(&pattern.replace('+', "*"));
    plain.text().chars().take(START_BYTES_MAX).collect()
}

/// Whether a literal path lies among the challenges.
pub(super) fn is_within_challenges(path: &Path) -> bool {
    !matches!(path, Path::Pattern(_)) && decoded(path.text()).starts_with(CHALLENGES.as_bytes())
}

/// Whether a path may match challenges among other requests.
pub(super) fn may_span_challenges(path: &Path) -> bool {
    match path {
        Path::Exact(_) => false,
        Path::Prefix(text) | Path::TextPrefix(text) => {
            CHALLENGES.as_bytes().starts_with(&decoded(text))
        }
        Path::Pattern(text) => CHALLENGES.starts_with(start(text).as_str()),
    }
}

/// The proxy takes `%2E` for a dot.
fn decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).unwrap_or(("", part));
        bytes.push(u8::from_str_radix(digits, 16).unwrap_or(b'%'));
        bytes.extend_from_slice(rest.as_bytes());
    }
    bytes
}

/// Whether a pattern may have a `|` outside all groups.
fn may_branch(pattern: &str) -> bool {
    // With these, a bracket or a parenthesis may be a literal or part of a comment.
    let is_obscure = pattern.contains(|c: char| c == '#' || c.is_whitespace())
        || pattern.contains("[]")
        || pattern.contains("[^]");
    if is_obscure {
        return pattern.contains('|');
    }
    let (mut groups, mut classes) = (0_usize, 0_usize);
    let mut bytes = pattern.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => {
                bytes.next();
            }
            b'[' => classes += 1,
            b']' => classes = classes.saturating_sub(1),
            b'(' | b')' if classes > 0 => return pattern.contains('|'),
            b'(' => groups += 1,
            b')' => groups = groups.saturating_sub(1),
            b'|' if groups == 0 => return true,
            _ => {}
        }
    }
    false
}
