//! `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, with the rules of Go's HTTP client, which other runtimes use.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use ipnetwork::IpNetwork;
use tokio::net::lookup_host;
use tokio::time::timeout;
use url::Url;

use crate::{Proxy, is_private};

/// Behind a proxy, questions about the Internet's names often get no reply. glibc waits 5 s for a dead name
/// server before it asks the next.
const LOOKUP_MAX: Duration = Duration::from_secs(6);
/// Loopback, and the names of Services.
const NEVER_PROXIED: [&str; 5] = ["localhost", "127.0.0.0/8", "::1", ".svc", ".cluster.local"];

/// The proxies through which a machine reaches other networks.
#[derive(Clone, Default, PartialEq)]
pub struct Proxies {
    https: String,
    http: String,
    exceptions: String,
}

/// An HTTP server.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// Whether it speaks HTTPS.
    pub is_secure: bool,
    /// A name, or an IP address without brackets.
    pub host: &'a str,
    /// The TCP port.
    pub port: u16,
}

/// The way to a server that is not in the machine's own networks.
#[derive(Debug)]
pub struct Detour {
    /// The proxy to use.
    pub proxy: Proxy,
    /// The server's public addresses. There are none if only the proxy can look its name up.
    pub addresses: Vec<SocketAddr>,
}

impl<'a> Origin<'a> {
    /// The server of a URL.
    pub fn of(url: &'a Url) -> Self {
        Self {
            is_secure: url.scheme() == "https",
            host: url.host_str().unwrap_or_default().trim_matches(['[', ']']),
            port: url.port_or_known_default().unwrap_or_default(),
        }
    }

    /// The variable that names its proxy.
    pub fn variable(self) -> &'static str {
        if self.is_secure {
            "HTTPS_PROXY"
        } else {
            "HTTP_PROXY"
        }
    }

    /// None if the lookup fails or takes too long.
    async fn addresses(self) -> Vec<SocketAddr> {
        let found = timeout(LOOKUP_MAX, lookup_host((self.host, self.port))).await;
        Vec::from_iter(found.into_iter().flatten().flatten())
    }
}

impl Proxies {
    /// Reads the process's environment.
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads the variables that `variable` gives by name.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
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

    /// The proxy for `origin` by the variables alone, if any. Loopback and Services never have one.
    ///
    /// # Errors
    /// The variable is malformed.
    pub fn of(&self, origin: Origin<'_>) -> io::Result<Option<Proxy>> {
        let value = self.value_for(origin);
        value.map(|it| parse(origin, it)).transpose()
    }

    /// As [`of`](Self::of), but it looks the server up first. A server with a private address, or with an address that
    /// `NO_PROXY` covers, is reached directly even if `NO_PROXY` lacks its name.
    ///
    /// # Errors
    /// The server needs the proxy, and the variable is malformed.
    pub async fn detour(&self, origin: Origin<'_>) -> io::Result<Option<Detour>> {
        let Some(value) = self.value_for(origin) else {
            return Ok(None);
        };
        let addresses = origin.addresses().await;
        if addresses.iter().any(|address| self.is_near(*address)) {
            return Ok(None);
        }
        let proxy = parse(origin, value)?;
        Ok(Some(Detour { proxy, addresses }))
    }

    /// The variables for a program of ours in a pod, as `NAME=VALUE`. They name each proxy by its address, because the
    /// pod's namespace can bend names, and would then get the proxy's login. A pod cannot reach the machine's loopback.
    pub async fn for_pod(&self) -> Vec<String> {
        let mut variables = Vec::new();
        for (name, value) in [("HTTPS_PROXY", &self.https), ("HTTP_PROXY", &self.http)] {
            let Some(proxy) = Proxy::parse(value) else {
                continue;
            };
            let address = proxy.origin().addresses().await.first().map(SocketAddr::ip);
            if !address.is_some_and(|address| address.is_loopback()) {
                variables.push(format!("{name}={}", proxy.at(address).url()));
            }
        }
        if !variables.is_empty() {
            variables.push(format!("NO_PROXY={}", self.exceptions));
        }
        variables
    }

    fn value_for(&self, origin: Origin<'_>) -> Option<&str> {
        let value = if origin.is_secure {
            &self.https
        } else {
            &self.http
        };
        (!value.is_empty() && !self.spares(origin.host, origin.port)).then_some(value.as_str())
    }

    fn is_near(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        is_private(ip) || self.spares(&ip.to_string(), address.port())
    }

    fn spares(&self, host: &str, port: u16) -> bool {
        let host = host.to_ascii_lowercase();
        let exceptions = self.exceptions.split(',').map(str::trim);
        let mut exceptions = exceptions.chain(NEVER_PROXIED);
        exceptions.any(|exception| covers(exception, &host, port))
    }
}

/// Hides the values, which may hold passwords.
impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}

fn parse(origin: Origin<'_>, value: &str) -> io::Result<Proxy> {
    Proxy::parse(value).ok_or_else(|| {
        io::Error::other(format!(
            "{} must have the form http://[USER:PASSWORD@]HOST[:PORT]",
            origin.variable()
        ))
    })
}

fn covers(exception: &str, host: &str, port: u16) -> bool {
    if let Ok(network) = exception.parse::<IpNetwork>() {
        return host.parse::<IpAddr>().is_ok_and(|it| network.contains(it));
    }
    let name = exception.strip_suffix(&format!(":{port}"));
    let name = name.unwrap_or(exception).trim_matches(['[', ']']);
    let parent = name.trim_start_matches(['*', '.']);
    name == "*" || name == host || (!parent.is_empty() && host.ends_with(&format!(".{parent}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(proxy: &str, exceptions: &str) -> Proxies {
        Proxies::from_variables(|name| match name {
            "https_proxy" => Some(proxy.to_owned()),
            "NO_PROXY" => Some(exceptions.to_owned()),
            _ => None,
        })
    }

    /// A name whose lookup fails without a question, because its label is too long.
    fn unknown_host() -> String {
        format!("{}.invalid", "a".repeat(64))
    }

    #[test]
    fn exceptions_cover_names_domains_ports_and_networks() {
        for (exceptions, url, is_proxied) in [
            ("", "https://a.example", true),
            ("", "http://a.example", false),
            ("", "https://127.0.0.1:5000", false),
            ("", "https://s3.store.svc:9000", false),
            ("*", "https://a.example", false),
            ("b.test, example", "https://a.example", false),
            ("ample", "https://a.example", true),
            (".a.example", "https://a.example", true),
            ("*.example", "https://a.example", false),
            ("a.example:5000", "https://a.example", true),
            ("a.example:5000", "https://a.example:5000", false),
            ("192.0.2.0/24", "https://192.0.2.7", false),
            ("192.0.2.0/24", "https://198.51.100.7", true),
            ("[2001:db8::1]:443", "https://[2001:db8::1]", false),
        ] {
            let url = url.parse().unwrap();
            let proxy = proxies("proxy.test:3128", exceptions).of(Origin::of(&url));
            assert_eq!(proxy.unwrap().is_some(), is_proxied, "{exceptions:?} {url}");
        }
    }

    /// This test opens no connection.
    #[tokio::test]
    async fn only_a_public_or_unknown_server_takes_the_detour() {
        for (proxy, host, expected) in [
            ("p.test", "9.0.0.1", "9.0.0.1:443"),
            ("p.test", &unknown_host(), "unknown"),
            ("p.test", "10.0.0.1", "direct"),
            ("p.test", "fd00::1", "direct"),
            ("p.test", "::ffff:9.1.0.1", "direct"),
            ("socks5://p.test", "10.0.0.1", "direct"),
            ("socks5://p.test", "9.0.0.1", "HTTPS_PROXY must"),
        ] {
            let origin = Origin {
                is_secure: true,
                host,
                port: 443,
            };
            let found = match proxies(proxy, "9.1.0.0/16").detour(origin).await {
                Ok(None) => "direct".to_owned(),
                Ok(Some(Detour { addresses, .. })) => {
                    (addresses.first()).map_or("unknown".to_owned(), ToString::to_string)
                }
                Err(error) => error.to_string(),
            };
            assert!(found.starts_with(expected), "{proxy} {host}: {found}");
        }
    }

    #[tokio::test]
    async fn pod_gets_a_login_only_with_the_proxys_address() {
        let unknown = unknown_host();
        for (host, expected) in [
            ("localhost", String::new()),
            (
                "[2001:db8::1]",
                "HTTPS_PROXY=http://u:p@[2001:db8::1]:3128/ NO_PROXY=a".to_owned(),
            ),
            (
                &unknown,
                format!("HTTPS_PROXY=http://{unknown}:3128/ NO_PROXY=a"),
            ),
        ] {
            let proxies = proxies(&format!("u:p@{host}:3128"), "a");
            assert_eq!(proxies.for_pod().await.join(" "), expected);
        }
        assert!(Proxies::default().for_pod().await.is_empty());
    }
}
