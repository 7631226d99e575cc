//! Image names in one form, so that `nginx` and `docker.io/library/nginx:latest` are the same.

use std::fmt;
use std::str::FromStr;

use crate::Error;

/// Other runtimes allow 255 for the registry and the repository, and 128 for the tag.
pub(crate) const NAME_BYTES_MAX: usize = 1024;

/// A complete image name. `Display` prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// `HOST[:PORT]`.
    pub registry: String,
    /// The path in the registry: `library/nginx`.
    pub repository: String,
    /// The tag; `latest` unless given. A digest overrides it.
    pub tag: String,
    /// The text after `@`.
    pub digest: Option<String>,
}

impl Reference {
    /// `REGISTRY/REPOSITORY`.
    pub fn location(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }

    /// What to ask the registry for: the digest, or else the tag.
    pub fn target(&self) -> &str {
        self.digest.as_deref().unwrap_or(&self.tag)
    }

    /// Checks that the name is safe in a registry's URLs. Names of imported images may be looser.
    ///
    /// # Errors
    /// It is not.
    pub fn check_for_registry(&self) -> Result<(), Error> {
        if let Some(digest) = &self.digest {
            digest.parse::<crate::Digest>()?;
        }
        let is_word = |word: &str| {
            let is_inner = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            !word.is_empty() && !word.starts_with(['.', '-']) && word.chars().all(is_inner)
        };
        if self.repository.split('/').all(is_word) && is_word(&self.tag) {
            Ok(())
        } else {
            Err(Error::Name(self.to_string()))
        }
    }
}

impl FromStr for Reference {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        if name.len() > NAME_BYTES_MAX {
            return Err(Error::LongName(name.len()));
        }
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:@+[]".contains(&byte);
        let (path, digest) = match name.split_once('@') {
            Some((path, digest)) => (path, Some(digest)),
            None => (name, None),
        };
        let (registry, rest) = match path.split_once('/') {
            // A first component is a registry if it could be a host; "library/x" could not.
            Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => {
                (first, rest)
            }
            _ => ("docker.io", path),
        };
        let (repository, tag) = rest.rsplit_once(':').unwrap_or((rest, "latest"));
        let is_foreign = |c: char| c.is_ascii_uppercase() || ":[]".contains(c);
        if !name.bytes().all(allowed)
            || repository.is_empty()
            || repository.contains(is_foreign)
            || tag.is_empty()
        {
            return Err(Error::Name(name.to_owned()));
        }
        let library = if registry == "docker.io" && !repository.contains('/') {
            "library/"
        } else {
            ""
        };
        Ok(Self {
            registry: registry.to_owned(),
            repository: format!("{library}{repository}"),
            tag: tag.to_owned(),
            digest: digest.map(str::to_owned),
        })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.digest.is_some() { '@' } else { ':' };
        write!(f, "{}{separator}{}", self.location(), self.target())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed() {
        let check = |name: &str, expected: &str| {
            assert_eq!(name.parse::<Reference>().unwrap().to_string(), expected);
        };
        check("nginx", "docker.io/library/nginx:latest");
        check("fairlead/hello:0.1", "docker.io/fairlead/hello:0.1");
        check("localhost/a", "localhost/a:latest");
        check("registry:5000/a/b:c", "registry:5000/a/b:c");
        check("[2001:db8::1]:5000/a", "[2001:db8::1]:5000/a:latest");
        check("a.example/b@sha256:00", "a.example/b@sha256:00");
        check("a.example/b:tag@sha256:00", "a.example/b@sha256:00");
    }

    #[test]
    fn what_cannot_be_a_name_is_refused() {
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        for name in ["", "a b", "Upper/Case", "a:", "a\n", long.as_str()] {
            assert!(name.parse::<Reference>().is_err(), "{name:?}");
        }
    }

    #[test]
    fn names_that_would_change_a_url_are_not_for_registries() {
        let check = |name: &str| name.parse::<Reference>().unwrap().check_for_registry();
        check("a.example/b/c_d:V1.0-x").unwrap();
        for name in [
            "a.example/../b",
            "a.example/b//c",
            "a.example/b:c/d",
            "b@../c",
        ] {
            assert!(check(name).is_err(), "{name}");
        }
    }
}
