//! `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, with the rules of Go's HTTP client, which other runtimes use.

use std::fmt;
use std::net::IpAddr;

use ipnetwork::IpNetwork;
use url::{Host, Url};

use crate::Error;

/// The proxies through which registries are reached.
#[derive(Clone, Default, PartialEq)]
pub struct Proxies {
    https: String,
    http: String,
    exceptions: String,
}

impl Proxies {
    /// Reads the process's environment.
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let upper = variable(name).filter(|value| !value.is_empty());
            let value = upper.or_else(|| variable(&name.to_ascii_lowercase()));
            value.unwrap_or_default()
        };
        Self {
            https: read("HTTPS_PROXY"),
            http: read("HTTP_PROXY"),
            exceptions: read("NO_PROXY").to_ascii_lowercase(),
        }
    }

    /// The proxy for `url`, if any. Loopback never has one.
    pub(super) fn for_url(&self, url: &Url) -> Result<Option<Url>, Error> {
        let (variable, proxy) = match url.scheme() {
            "https" => ("HTTPS_PROXY", &self.https),
            _ => ("HTTP_PROXY", &self.http),
        };
        let exceptions = self.exceptions.split(',').map(str::trim);
        let mut exceptions = exceptions.chain(["localhost", "127.0.0.0/8", "::1"]);
        if proxy.is_empty() || exceptions.any(|exception| covers(exception, url)) {
            return Ok(None);
        }
        let scheme = if proxy.contains("://") { "" } else { "http://" };
        match Url::parse(&format!("{scheme}{proxy}")) {
            Ok(proxy) if proxy.scheme() == "http" => Ok(Some(proxy)),
            _ => Err(Error::Other(format!(
                "{variable} must have the form http://[USER:PASSWORD@]HOST[:PORT]"
            ))),
        }
    }
}

/// Hides the values, which may hold passwords.
impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}

fn covers(exception: &str, url: &Url) -> bool {
    if let Ok(network) = exception.parse::<IpNetwork>() {
        return match url.host() {
            Some(Host::Ipv4(address)) => network.contains(IpAddr::V4(address)),
            Some(Host::Ipv6(address)) => network.contains(IpAddr::V6(address)),
            Some(Host::Domain(_)) | None => false,
        };
    }
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    let name = exception.strip_suffix(&port).unwrap_or(exception);
    let host = url.host_str().unwrap_or_default();
    let parent = name.trim_start_matches(['*', '.']);
    name == "*" || name == host || (!parent.is_empty() && host.ends_with(&format!(".{parent}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_cover_names_domains_ports_and_networks() {
        for (exceptions, url, is_proxied) in [
            ("", "https://a.example", true),
            ("", "http://a.example", false),
            ("", "https://127.0.0.1:5000", false),
            ("*", "https://a.example", false),
            ("b.test, example", "https://a.example", false),
            ("ample", "https://a.example", true),
            (".a.example", "https://a.example", true),
            ("*.example", "https://a.example", false),
            ("a.example:5000", "https://a.example", true),
            ("a.example:5000", "https://a.example:5000", false),
            ("192.0.2.0/24", "https://192.0.2.7", false),
            ("192.0.2.0/24", "https://198.51.100.7", true),
        ] {
            let proxies = Proxies::from_variables(|name| match name {
                "https_proxy" => Some("proxy.test:3128".to_owned()),
                "NO_PROXY" => Some(exceptions.to_owned()),
                _ => None,
            });
            let proxy = proxies.for_url(&url.parse().unwrap()).unwrap();
            assert_eq!(proxy.is_some(), is_proxied, "{exceptions:?} {url}");
        }
    }
}
