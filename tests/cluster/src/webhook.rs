//! A receiver of alerts on a host.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use testbed::cluster::{Cluster, Host};

/// Takes POSTs of JSON.
pub struct Webhook(TcpListener);

impl Webhook {
    /// Listens at an address of `host`.
    ///
    /// # Errors
    /// The address is taken.
    pub fn on(cluster: &Cluster, host: Host, address: SocketAddr) -> Result<Self> {
        let listener = cluster
            .netns(host)?
            .run(move || TcpListener::bind(address))??;
        listener.set_nonblocking(true)?;
        Ok(Self(listener))
    }

    /// Its URL.
    ///
    /// # Errors
    /// The socket has no address.
    pub fn url(&self) -> Result<String> {
        Ok(format!("http://{}/", self.0.local_addr()?))
    }

    /// Answers the request that waits, and returns its body.
    ///
    /// # Errors
    /// None waits, or it is malformed.
    pub fn receive(&self) -> Result<Value> {
        let (mut stream, _) = self.0.accept()?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut reader = BufReader::new(&stream);
        let mut length = 0;
        for line in reader.by_ref().lines() {
            let line = line?.to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.parse()?;
            }
        }
        let body = serde_json::from_reader(reader.take(length))?;
        stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
        Ok(body)
    }
}
