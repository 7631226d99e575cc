//! The header `WWW-Authenticate` (RFC 9110 §11.6.1).

use http::HeaderValue;

/// How a registry wants its clients to log in.
#[derive(Debug, PartialEq, Eq)]
pub enum Challenge {
    /// With a name and a password.
    Basic,
    /// With a token.
    Bearer {
        /// The URL that hands it out.
        realm: String,
        /// The registry's name there.
        service: Option<String>,
        /// What the token must allow.
        scopes: Vec<String>,
    },
}

impl Challenge {
    /// `None` for another scheme, or without a realm.
    pub fn parse(header: &HeaderValue) -> Option<Self> {
        let text = header.to_str().ok()?;
        let (scheme, parameters) = text.split_once(' ').unwrap_or((text, ""));
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => Some(Self::Basic),
            "bearer" => Some(Self::Bearer {
                realm: parameter(parameters, "realm")?,
                service: parameter(parameters, "service"),
                scopes: parameter(parameters, "scope")
                    .unwrap_or_default()
                    .split_whitespace()
                    .map(str::to_owned)
                    .collect(),
            }),
            _ => None,
        }
    }
}

fn parameter(mut rest: &str, wanted: &str) -> Option<String> {
    loop {
        let (name, after) = rest.trim_start_matches([',', ' ']).split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(',').unwrap_or((after, "")),
        };
        if name.eq_ignore_ascii_case(wanted) {
            return Some(value.to_owned());
        }
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_may_be_quoted_and_hold_commas() {
        let parse = |text| Challenge::parse(&HeaderValue::from_static(text));
        let expected = Challenge::Bearer {
            realm: "https://a/t?x=1".to_owned(),
            service: Some("b".to_owned()),
            scopes: vec!["repository:a:pull,push".to_owned()],
        };
        let header = r#"bearer scope="repository:a:pull,push", service=b,Realm="https://a/t?x=1""#;
        assert_eq!(parse(header), Some(expected));
        assert_eq!(parse(r#"Basic realm="a""#), Some(Challenge::Basic));
        assert_eq!(parse("Bearer service=b"), None);
        assert_eq!(parse("Negotiate"), None);
    }
}
