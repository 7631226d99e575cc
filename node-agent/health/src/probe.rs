use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use tokio::time::timeout;

use crate::{
    DnsCheck, HttpCheck, ScriptCheck, UdpCheck, datagram, failure::Failure, http, ping, script,
    tcp::connect,
};

/// What a server is asked.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Probe {
    /// For a connection.
    Tcp {
        /// At this port.
        port: u16,
    },
    /// For a document (RFC 9110).
    Http {
        /// At this port.
        port: u16,
        /// The request and the expected reply.
        check: HttpCheck,
    },
    /// To take a datagram.
    Udp {
        /// At this port.
        port: u16,
        /// The datagram and the expected reply.
        check: UdpCheck,
    },
    /// For a DNS record (RFC 1035).
    Dns {
        /// At this port.
        port: u16,
        /// The question and the expected answer.
        check: DnsCheck,
    },
    /// Whatever a program asks.
    Script {
        /// The value of `{port}`.
        port: u16,
        /// The program.
        check: ScriptCheck,
    },
    /// For an echo (RFC 792, RFC 4443 §4.1).
    Ping,
}

/// Names the probe on one line, such as "tcp port 80". Different probes have different names.
impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = match self {
            Self::Tcp { port } => return write!(f, "tcp port {port}"),
            Self::Ping => return f.write_str("ping"),
            Self::Script { port, check } => {
                write!(f, "script {:?} port {port}", check.command)?;
                return check
                    .user
                    .iter()
                    .try_for_each(|user| write!(f, " as {user:?}"));
            }
            Self::Http { port, check } => {
                let scheme = if check.is_tls { "https" } else { "http" };
                let host = check.host.as_deref().unwrap_or_default();
                write!(f, "{scheme} port {port} {host}{}", check.path)?;
                for (first, last) in &check.statuses {
                    write!(f, " {first}-{last}")?;
                }
                &check.body
            }
            Self::Udp { port, check } => {
                write!(f, "udp port {port} \"{}\"", check.send.escape_ascii())?;
                &check.body
            }
            Self::Dns { port, check } => {
                write!(f, "dns port {port} {} {}", check.name, check.record)?;
                &check.body
            }
        };
        body.iter()
            .try_for_each(|body| write!(f, " matching {body:?}"))
    }
}

impl Probe {
    /// Asks once.
    ///
    /// # Errors
    /// The server did not answer as it should within `limit`.
    pub async fn ask(&self, address: IpAddr, limit: Duration) -> Result<(), Failure> {
        let at = |port: &u16| SocketAddr::new(address, *port);
        let asked = async {
            match self {
                Self::Tcp { port } => drop(connect(at(port)).await?),
                Self::Http { port, check } => http::get(at(port), check).await?,
                Self::Udp { port, check } => datagram::send(at(port), check).await?,
                Self::Dns { port, check } => datagram::resolve(at(port), check).await?,
                Self::Script { port, check } => script::run(at(port), check).await?,
                Self::Ping => ping::ask(address).await?,
            }
            Ok(())
        };
        // Boxed, or the task of every TCP check would hold the buffers of TLS and DNS.
        match timeout(limit, Box::pin(asked)).await {
            Ok(outcome) => outcome,
            Err(_) if matches!(self, Self::Udp { check, .. } if check.body.is_none()) => Ok(()),
            Err(_) => Err(Failure::Silent(limit)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use testkit::Listener;
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);
    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn get(port: u16, path: &str) -> Probe {
        let check = HttpCheck {
            path: path.to_owned(),
            ..HttpCheck::default()
        };
        Probe::Http { port, check }
    }

    #[test]
    fn plain_probes_keep_the_names_that_older_agents_recorded() {
        assert_eq!(get(80, "/healthz").to_string(), "http port 80 /healthz");
        assert_eq!(Probe::Tcp { port: 22 }.to_string(), "tcp port 22");
        assert_eq!(Probe::Ping.to_string(), "ping");
    }

    #[tokio::test]
    async fn http_status_decides() {
        let cases = [
            ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok", "fine"),
            ("HTTP/1.0 302 Found\r\nlocation: /there\r\n\r\n", "fine"),
            ("HTTP/1.1 404 Not Found\r\n\r\n", "HTTP status 404"),
            (
                "HTTP/1.1 503 Service Unavailable\r\n\r\n",
                "HTTP status 503",
            ),
            ("HTTP/1.1 101 Switching\r\n\r\n", "HTTP status 101"),
            ("SSH-2.0-OpenSSH_9.2\r\n", "an answer that is no HTTP"),
            ("HTTP/1.1 2000 OK\r\n", "an answer that is no HTTP"),
            ("", "an answer that is no HTTP"),
        ];
        for (text, expected) in cases {
            let server = Listener::loopback().serve_raw(move |_| text.to_owned());
            let port = server.port();
            let outcome = get(port, "/healthz?full").ask(HERE, LIMIT).await;
            let told = outcome.map_or_else(|failure| failure.to_string(), |()| "fine".to_owned());
            assert_eq!(told, expected, "{text}");
            let request = server.take().unwrap();
            let first = request.lines().next();
            assert_eq!(first, Some("GET /healthz?full HTTP/1.1"));
            assert!(
                request.contains(&format!("\r\nHost: 127.0.0.1:{port}\r\n")),
                "{request}"
            );
        }
    }

    #[tokio::test]
    async fn connection_is_enough_for_tcp() {
        let listener = TcpListener::bind((HERE, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        Probe::Tcp { port }.ask(HERE, LIMIT).await.unwrap();
        drop(listener);
        let refused = Probe::Tcp { port }.ask(HERE, LIMIT).await.unwrap_err();
        assert!(refused.to_string().contains("refused"), "{refused}");
    }

    #[tokio::test]
    async fn server_that_says_nothing_fails_by_its_time_limit() {
        let listener = TcpListener::bind((HERE, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let limit = Duration::from_millis(20);
        let failure = get(port, "/").ask(HERE, limit).await.unwrap_err();
        assert!(matches!(failure, Failure::Silent(_)), "{failure}");
    }
}
