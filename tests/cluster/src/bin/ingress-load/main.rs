//! Both ends of a load through an Ingress: the pods' server, and clients that count every request.
//!
//! The example `hello` and the program `traffic` speak neither TLS nor HTTP/2. Those libraries would slow the builds of
//! the example's image and of xtask.

mod connection;
mod dialer;
mod load;
mod server;

use anyhow::Result;
use clap::Parser;

/// The pod's close frame has this reason, which no proxy could invent.
const GOODBYE: &str = "the pod ends";

#[derive(Debug, Parser)]
enum Role {
    /// Echoes HTTP and gRPC at the port 8080, and WebSocket messages at 8081, until SIGTERM.
    Serve,
    /// Sends requests until standard input ends, and prints a report as JSON.
    Send(load::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    match Role::parse() {
        Role::Serve => server::run().await,
        Role::Send(options) => {
            println!("{}", serde_json::to_string(&load::run(&options).await?)?);
            Ok(())
        }
    }
}
