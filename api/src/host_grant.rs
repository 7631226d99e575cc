//! The host names that an administrator grants to a namespace.

use fairlead_syntax::names;

/// The annotation of a Namespace that lists its hosts.
pub const ANNOTATION: &str = "fairlead.io/hosts";
/// The entry that grants every host, and the rules without a host. It keeps no other namespace from a host.
pub const ANY: &str = "*";

/// Names such as `shop.example`, patterns such as `*.shop.example`, and [`ANY`]. A pattern stands for all names and
/// wildcards below its domain, at any depth, but not for the domain itself.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HostGrant(Vec<String>);

impl HostGrant {
    /// Reads the value of [`ANNOTATION`], whose entries have commas between them.
    ///
    /// # Errors
    /// Names the first entry that is neither a name nor a pattern.
    pub fn parse(text: &str) -> Result<Self, String> {
        match entries(text).find(|entry| !is_valid(entry)) {
            Some(entry) => Err(format!(
                "{entry:?} is not a host; write names such as shop.example or patterns such as *.shop.example, \
                 in lower case and with commas between them"
            )),
            None => Ok(Self::of_valid_entries(text)),
        }
    }

    /// Reads a stored value. An invalid entry grants nothing, and the others still hold.
    #[must_use]
    pub fn of_valid_entries(text: &str) -> Self {
        let valid = entries(text).filter(|entry| is_valid(entry));
        Self(valid.map(str::to_owned).collect())
    }

    /// The names and patterns, in the order of the annotation.
    #[must_use]
    pub fn entries(&self) -> &[String] {
        &self.0
    }

    /// Whether an entry stands for `host`, which may be a wildcard, or empty for the rules without a host.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        let covers = |entry: &String| entry == ANY || entry == host || is_below(host, entry);
        self.0.iter().any(covers)
    }
}

/// Whether `pattern` is a wildcard, and `host` is a name or a narrower wildcard below its domain.
#[must_use]
pub fn is_below(host: &str, pattern: &str) -> bool {
    let domain = pattern.strip_prefix('*');
    host != pattern && domain.is_some_and(|domain| !domain.is_empty() && host.ends_with(domain))
}

/// The wildcards that `host` is below, the narrowest first.
pub fn wildcards_above(host: &str) -> impl Iterator<Item = String> {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let dots = name.match_indices('.');
    dots.map(move |(at, _)| format!("*{}", &name[at..]))
}

fn entries(text: &str) -> impl Iterator<Item = &str> {
    let trimmed = text.split(',').map(str::trim);
    trimmed.filter(|entry| !entry.is_empty())
}

fn is_valid(entry: &str) -> bool {
    let name = entry.strip_prefix("*.").unwrap_or(entry);
    entry == ANY || names::dns_1123_subdomain(name).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_covers_its_names_and_everything_below_its_patterns() {
        let grant = HostGrant::parse("shop.example, *.team.example,").unwrap();
        for (host, is_covered) in [
            ("shop.example", true),
            ("www.shop.example", false),
            ("*.shop.example", false),
            ("team.example", false),
            ("a.team.example", true),
            ("a.b.team.example", true),
            ("*.team.example", true),
            ("*.a.team.example", true),
            ("steam.example", false),
            ("*.example", false),
            ("", false),
        ] {
            assert_eq!(grant.covers(host), is_covered, "{host}");
        }
        assert!(HostGrant::parse(ANY).unwrap().covers(""));
    }

    #[test]
    fn an_invalid_entry_is_named_and_grants_nothing() {
        for entry in ["Shop.example", "a.*.example", "*example", "a b", "*."] {
            let text = format!("good.example,{entry}");
            assert!(HostGrant::parse(&text).unwrap_err().contains(entry));
            let stored = HostGrant::of_valid_entries(&text);
            assert_eq!(stored.entries(), ["good.example"]);
        }
    }
}
