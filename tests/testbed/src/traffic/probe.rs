//! Many paths tried at once, each by one short exchange with `hello`.

use std::net::{IpAddr, SocketAddr};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::{Ask, Connection, get};

/// How long each packet's response may take. TCP repeats a lost packet once in this time.
const TIMEOUT: Duration = Duration::from_millis(2500);

/// An emulated processor cannot serve all probes at once. Each step of its slowness puts this time between two.
const PACE: Duration = Duration::from_millis(25);

/// Several full segments, so that a wrong MTU shows.
const ECHOED_BYTES: usize = 6000;

/// One exchange with one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The server's address and port.
    pub target: SocketAddr,
    /// The packets that the probe sends.
    pub exchange: Exchange,
}

/// The packets that a probe sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exchange {
    /// A request, and then full segments in both directions.
    Tcp,
    /// One datagram from a connected socket.
    Udp,
    /// One request for this path, as a proxy passes it on.
    Http(String),
}

/// The server's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The name of its pod or host.
    pub server: String,
    /// The source address that it saw.
    pub client: IpAddr,
}

/// The response to a probe, or what went wrong.
pub type Probed = Result<Reached, String>;

impl Probe {
    /// Sends all probes at once, and returns their outcomes in the same order.
    pub fn run_all(probes: &[Self]) -> Vec<Probed> {
        let pace = test_deadline::slowed(PACE).saturating_sub(PACE);
        thread::scope(|scope| {
            let running = Vec::from_iter(probes.iter().map(|probe| {
                thread::sleep(pace);
                scope.spawn(move || probe.run())
            }));
            let outcomes = running.into_iter().map(|thread| {
                let outcome = thread.join().expect("a probe does not panic");
                outcome.map_err(|error| format!("{error:#}"))
            });
            outcomes.collect()
        })
    }

    fn run(&self) -> Result<Reached> {
        let timeout = test_deadline::slowed(TIMEOUT);
        match &self.exchange {
            Exchange::Tcp => {
                let mut connection = Connection::open(self.target, timeout).context("connect")?;
                let response = connection.get("/").context("a request")?;
                connection.get("/echo").context("a second request")?;
                let large = "x".repeat(ECHOED_BYTES);
                connection.echo(&large).context("full segments")?;
                understand(&response.body)
            }
            Exchange::Udp => {
                let ask = Ask {
                    target: self.target,
                    bytes: b"probe".to_vec(),
                    connect: true,
                    timeout,
                };
                understand(&ask.run().context("no reply")?.bytes)
            }
            Exchange::Http(path) => {
                let response = get(self.target, path, timeout)?;
                ensure!(response.status == 200, "status {}", response.status);
                understand(&response.body)
            }
        }
    }
}

fn understand(response: &[u8]) -> Result<Reached> {
    #[derive(Deserialize)]
    struct Said {
        pod: String,
        client: SocketAddr,
    }
    let said: Said = serde_json::from_slice(response).context("understand the answer")?;
    Ok(Reached {
        server: said.pod,
        client: said.client.ip(),
    })
}
