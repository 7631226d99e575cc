//! Patterns of image locations, as kubelet matches them: `*.example.com:5000/team`.

use fairlead_files::glob;

/// Whether `location` (`HOST[:PORT]/REPOSITORY`) has the pattern's host and port, and starts with its path.
/// A `*` matches within one label of the host, or within the port.
pub(crate) fn matches(pattern: &str, location: &str) -> bool {
    let (pattern_host, pattern_port, prefix) = split(pattern);
    let (host, port, path) = split(location);
    let mut labels = pattern_host.split('.').zip(host.split('.'));
    pattern_host.split('.').count() == host.split('.').count()
        && labels.all(|(pattern, label)| glob(pattern, label))
        && glob(pattern_port, port)
        && path.starts_with(prefix)
}

/// Host, port and path.
fn split(location: &str) -> (&str, &str, &str) {
    let (authority, path) = location.split_once('/').unwrap_or((location, ""));
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port, path),
        _ => (authority, "", path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_port_and_path_must_all_match() {
        for (pattern, location, expected) in [
            ("a.example", "a.example/b", true),
            ("a.example", "a.example.org/b", false),
            ("a.example", "a.example:5000/b", false),
            ("a.example:*", "a.example:5000/b", true),
            ("a.example:*", "a.example/b", true),
            ("*.example", "a.example/b", true),
            ("*.example", "a.b.example/b", false),
            ("eu-*-r*.example", "eu-west-r1.example/b", true),
            ("eu-*-r*.example", "eu-west.example/b", false),
            ("a.example/team/", "a.example/team/app", true),
            ("a.example/team/", "a.example/teams/app", false),
            ("[::1]:5000", "[::1]:5000/b", true),
        ] {
            assert_eq!(matches(pattern, location), expected, "{pattern} {location}");
        }
    }
}
