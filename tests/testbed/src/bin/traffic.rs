//! Sends and counts requests from wherever it is run: `cargo xtask exec client -- traffic http …`.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use testbed::traffic::{
    Ask, Datagrams, Flood, Kept, Load, Mixed, Ping, Probe, Sink, Transfer, echo, relay, send_marked,
};

/// Sends traffic and prints what became of it, as JSON.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    kind: Kind,
}

#[derive(Debug, Subcommand)]
enum Kind {
    /// HTTP requests, each response counted by pod, node and client address.
    Http {
        /// Where to, as ADDRESS:PORT.
        target: SocketAddr,
        /// The path to ask for.
        #[arg(long, default_value = "/")]
        path: String,
        /// How many requests.
        #[arg(long, default_value_t = 100)]
        requests: u64,
        /// How many clients at once.
        #[arg(long, default_value_t = 4)]
        clients: u32,
        /// Keep one connection for each client instead of a new one for each request.
        #[arg(long)]
        keep_alive: bool,
        /// How many requests a second in all; as many as possible if not given.
        #[arg(long)]
        per_second: Option<u32>,
        /// How long a request may take, in seconds.
        #[arg(long, default_value_t = 5)]
        timeout: u64,
        /// Print the number of requests done on standard error, in a hundred steps.
        #[arg(long)]
        progress: bool,
    },
    /// Connections that are opened once and kept until standard input ends, and what became of each.
    Kept {
        /// Where to, as ADDRESS:PORT.
        target: SocketAddr,
        /// How many connections.
        #[arg(long, default_value_t = 64)]
        connections: u32,
        /// Milliseconds between a response and the next request.
        #[arg(long, default_value_t = 20)]
        interval: u64,
        /// How long a response may take, in seconds.
        #[arg(long, default_value_t = 10)]
        timeout: u64,
    },
    /// A constant load of short, kept and upgraded connections, until standard input ends.
    Mixed {
        /// Where to, as ADDRESS:PORT.
        target: SocketAddr,
        /// Go on until at least so many requests were sent.
        #[arg(long, default_value_t = 0)]
        requests: u64,
        /// How long an upgraded connection lasts, in seconds.
        #[arg(long, default_value_t = 3)]
        session: u64,
        /// Divide the rate of requests by this.
        #[arg(long, default_value_t = 1)]
        slower: u32,
    },
    /// Numbered UDP datagrams, whose replies by hello are looked for by number.
    Datagrams {
        /// Where to, as ADDRESS:PORT.
        target: SocketAddr,
        /// From which addresses, in turn.
        #[arg(long, value_delimiter = ',')]
        from: Vec<IpAddr>,
        /// From how many source ports.
        #[arg(long, default_value_t = 16)]
        flows: u32,
        /// How many from each; without a number, until standard input ends.
        #[arg(long)]
        each: Option<u64>,
        /// Milliseconds between a flow's datagrams.
        #[arg(long, default_value_t = 10)]
        interval: u64,
        /// How many milliseconds replies are waited for after the last datagram.
        #[arg(long, default_value_t = 5000)]
        timeout: u64,
    },
    /// One UDP datagram, given as bytes, and its reply.
    Ask {
        /// Where to, as ADDRESS:PORT.
        target: SocketAddr,
        /// What it says, as numbers.
        #[arg(value_delimiter = ',')]
        bytes: Vec<u8>,
        /// Connect the socket first, instead of naming the target with the datagram.
        #[arg(long)]
        connect: bool,
        /// How many milliseconds the reply may take.
        #[arg(long, default_value_t = 5000)]
        timeout: u64,
    },
    /// One ICMP echo request, and its reply.
    Ping {
        /// Whom to ask.
        target: IpAddr,
        /// How many milliseconds the reply may take.
        #[arg(long, default_value_t = 2000)]
        timeout: u64,
    },
    /// UDP datagrams as fast as possible.
    UdpFlood {
        /// Where to, as ADDRESS:PORT.
        target: SocketAddr,
        /// From how many source ports.
        #[arg(long, default_value_t = 64)]
        flows: u16,
        /// For how many seconds.
        #[arg(long, default_value_t = 3)]
        seconds: u64,
    },
    /// Counts datagrams until none comes for a while.
    UdpSink {
        /// The address to listen on, as ADDRESS:PORT.
        address: SocketAddr,
        /// How many milliseconds of silence end the count.
        #[arg(long, default_value_t = 1000)]
        idle: u64,
    },
    /// A large upload, which comes back as a download and is compared.
    Transfer {
        /// Where `echo` answers, as ADDRESS:PORT.
        target: SocketAddr,
        /// How many bytes each way.
        #[arg(long, default_value_t = 16 << 20)]
        bytes: u64,
        /// How many seconds nothing may arrive.
        #[arg(long, default_value_t = 10)]
        timeout: u64,
    },
    /// Recognisable payload on kept and new connections, until stopped; prints its tallies as it goes.
    Marked {
        /// Where `echo` answers, each as NAME=ADDRESS:PORT.
        #[arg(value_parser = named_target, required = true)]
        paths: Vec<(String, SocketAddr)>,
    },
    /// Send back what is sent, until stopped.
    Echo {
        /// The address to listen on, as ADDRESS:PORT.
        address: SocketAddr,
    },
    /// Many short exchanges with `hello` at once.
    Probe {
        /// The probes, as a list in JSON.
        probes: String,
    },
    /// Copy packets between two tun devices, until one is deleted.
    Relay {
        /// The device in this network namespace.
        near: String,
        /// The name of the other namespace.
        netns: String,
        /// The device there.
        far: String,
    },
}

fn named_target(text: &str) -> Result<(String, SocketAddr)> {
    let (name, target) = text.split_once('=').context("write NAME=ADDRESS:PORT")?;
    Ok((name.to_owned(), target.parse()?))
}

fn main() -> Result<()> {
    let report = match Arguments::parse().kind {
        Kind::Http {
            target,
            path,
            requests,
            clients,
            keep_alive,
            per_second,
            timeout,
            progress,
        } => {
            let load = Load {
                target,
                path,
                requests,
                clients,
                keep_alive,
                per_second,
                timeout: Duration::from_secs(timeout),
            };
            let report = if progress {
                load.run(&mut std::io::stderr())
            } else {
                load.run(&mut std::io::sink())
            };
            serde_json::to_string(&report)
        }
        Kind::Kept {
            target,
            connections,
            interval,
            timeout,
        } => {
            let kept = Kept {
                target,
                connections,
                interval: Duration::from_millis(interval),
                timeout: Duration::from_secs(timeout),
            };
            serde_json::to_string(&kept.run(std::io::stdin(), std::io::stderr())?)
        }
        Kind::Mixed {
            target,
            requests,
            session,
            slower,
        } => {
            let mixed = Mixed {
                target,
                requests_min: requests,
                session: Duration::from_secs(session),
                slower,
                timeout: Duration::from_secs(5),
            };
            serde_json::to_string(&mixed.run(std::io::stdin(), std::io::stderr())?)
        }
        Kind::Datagrams {
            target,
            from,
            flows,
            each,
            interval,
            timeout,
        } => {
            let datagrams = Datagrams {
                target,
                from,
                flows,
                each,
                interval: Duration::from_millis(interval),
                timeout: Duration::from_millis(timeout),
            };
            serde_json::to_string(&datagrams.run(std::io::stdin(), std::io::stderr())?)
        }
        Kind::Ask {
            target,
            bytes,
            connect,
            timeout,
        } => {
            let ask = Ask {
                target,
                bytes,
                connect,
                timeout: Duration::from_millis(timeout),
            };
            serde_json::to_string(&ask.run()?)
        }
        Kind::Ping { target, timeout } => {
            let timeout = Duration::from_millis(timeout);
            serde_json::to_string(&Ping { target, timeout }.run()?)
        }
        Kind::UdpFlood {
            target,
            flows,
            seconds,
        } => serde_json::to_string(
            &Flood {
                target,
                flows,
                duration: Duration::from_secs(seconds),
            }
            .run()?,
        ),
        Kind::UdpSink { address, idle } => serde_json::to_string(
            &Sink {
                address,
                idle: Duration::from_millis(idle),
            }
            .run(|| eprintln!("ready"))?,
        ),
        Kind::Transfer {
            target,
            bytes,
            timeout,
        } => {
            let timeout = Duration::from_secs(timeout);
            let transfer = Transfer {
                target,
                bytes,
                timeout,
            };
            serde_json::to_string(&transfer.run())
        }
        Kind::Marked { paths } => match send_marked(paths, std::io::stdout())? {},
        Kind::Echo { address } => {
            echo(address, || eprintln!("ready"))?;
            return Ok(());
        }
        Kind::Probe { probes } => {
            let probes: Vec<Probe> = serde_json::from_str(&probes).context("read the probes")?;
            serde_json::to_string(&Probe::run_all(&probes))
        }
        Kind::Relay { near, netns, far } => return relay(&near, &netns, &far),
    }?;
    writeln!(std::io::stdout(), "{report}")?;
    Ok(())
}
