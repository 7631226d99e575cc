//! A syslog server on the client's host, which proves that a system ships its pods' logs.

use std::io::{self, BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::Result;
use testbed::cluster::{CLIENT, Cluster, Host};

/// Part of the one line that the example's program prints.
const GREETING: &str = "listens on";

pub(crate) struct Receiver {
    pub(crate) address: SocketAddr,
    greetings: Arc<AtomicUsize>,
}

impl Receiver {
    /// It listens until the benchmark ends.
    pub(crate) fn start(cluster: &Cluster) -> Result<Self> {
        let client = cluster.netns(Host::Client)?;
        let listener = client.run(|| TcpListener::bind((CLIENT, 0)))??;
        let (address, greetings) = (listener.local_addr()?, Arc::<AtomicUsize>::default());
        let counter = Arc::clone(&greetings);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(io::Result::ok) {
                let counter = Arc::clone(&counter);
                thread::spawn(move || {
                    for line in BufReader::new(stream).lines().map_while(io::Result::ok) {
                        counter.fetch_add(line.matches(GREETING).count(), Ordering::Relaxed);
                    }
                });
            }
        });
        Ok(Self { address, greetings })
    }

    /// The number of pods whose line has arrived.
    pub(crate) fn pods_heard(&self) -> usize {
        self.greetings.load(Ordering::Relaxed)
    }
}
