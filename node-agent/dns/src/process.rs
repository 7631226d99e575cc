//! The process that answers. It belongs to nobody: it ends when it is told to, and its names are in
//! a file, so that it answers after a start before anybody has told it anything. It gives up root before it
//! reads a query.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    io,
    os::unix::net::UnixListener,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use fairlead_privileges::{Calls, Identity, give_up, users};
use fairlead_supervisor::Listener;
use prost::Message;

use crate::{
    Changes,
    config::{Config, Listen},
    counters::Counters,
    egress::Egress,
    port::Port,
    protocol::{self, Command, Response, Update},
    server::{Resolver, Sockets},
    upstream::{Servers, Upstream},
    view,
};

/// The first argument of a program that is to be this process.
pub const PROCESS_ARGUMENT: &str = "dns";

/// How often an address that cannot be listened at is tried again.
const OPEN_PERIOD: Duration = Duration::from_secs(1);
const THREADS: usize = 2;

/// Runs the process; `arguments` are those after [`PROCESS_ARGUMENT`]. Returns its exit code. The program must not
/// have started a thread.
pub fn main(arguments: &[OsString]) -> u8 {
    match run(arguments) {
        Ok(()) => 0,
        Err(error) => {
            tracing::error!(%error, "the DNS of this node cannot run");
            1
        }
    }
}

fn run(arguments: &[OsString]) -> io::Result<()> {
    let [config, ..] = arguments else {
        return Err(io::Error::other("the first argument is a configuration"));
    };
    let config: Config = serde_json::from_slice(config.as_encoded_bytes())?;
    fairlead_supervisor::detach();
    let opened = Opened::as_root(&config)?;
    let calls = [Calls::Network, Calls::MapEntries];
    give_up(Identity::User(users::DNS), &[], &calls)?;
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(THREADS)
        .enable_all()
        .build()?
        .block_on(serve(config, opened))
}

/// The resources that the process must open before it gives up root.
struct Opened {
    counters: Arc<Counters>,
    egress: Egress,
    kept: io::Result<Option<Changes>>,
    ports: Vec<(Listen, Port)>,
    agents: UnixListener,
}

impl Opened {
    fn as_root(config: &Config) -> io::Result<Self> {
        let counters = Arc::new(Counters::default());
        let ports = config.listen.iter().filter_map(|listen| {
            let port = Port::new(listen.address).inspect_err(|error| {
                tracing::error!(address = %listen.address, %error, "cannot listen");
            });
            Some((*listen, port.ok()?))
        });
        Ok(Self {
            egress: Egress::new(config, Arc::clone(&counters)),
            counters,
            kept: protocol::kept(&config.state),
            ports: ports.collect(),
            agents: Listener::bind_std(&config.socket)?,
        })
    }
}

/// A process at work.
struct Process {
    config: Config,
    resolver: Arc<Resolver>,
}

async fn serve(config: Config, opened: Opened) -> io::Result<()> {
    let (counters, egress) = (opened.counters, opened.egress);
    let upstream = Upstream::new(Servers::of(&config), Arc::clone(&counters));
    upstream.configure(&config);
    let process = Arc::new(Process {
        resolver: Arc::new(Resolver::new(
            upstream,
            egress,
            counters,
            config.node.clone(),
        )),
        config,
    });
    match opened.kept {
        Ok(Some(changes)) => {
            if let Err(error) = process.take(&changes) {
                tracing::error!(%error, "the names that were kept cannot be used");
            }
        }
        Ok(None) => {}
        Err(error) => tracing::error!(%error, "the names that were kept cannot be read"),
    }
    for (listen, port) in opened.ports {
        // Before the agent gets a reply, because it then ends the predecessor.
        let first = Sockets::open(listen.vpc, &port);
        tokio::spawn(serve_at(listen, port, first, Arc::clone(&process.resolver)));
    }
    let listener = Listener::from_std(opened.agents)?;
    tracing::info!(listen = ?process.config.listen, "answering for names");
    let obeying = Arc::clone(&process);
    tokio::select! {
        () = process.resolver.egress.keep_swept() => {}
        () = listener.serve(move |request| Arc::clone(&obeying).obey(request)) => {}
    }
    tracing::info!("stopped");
    Ok(())
}

async fn serve_at(
    listen: Listen,
    port: Port,
    mut opened: io::Result<Sockets>,
    resolver: Arc<Resolver>,
) {
    if let Err(error) = &opened {
        tracing::warn!(address = %listen.address, %error, "cannot listen; trying again");
    }
    loop {
        if let Ok(sockets) = opened {
            return sockets.serve(resolver).await;
        }
        tokio::time::sleep(OPEN_PERIOD).await;
        opened = Sockets::open(listen.vpc, &port);
    }
}

fn failed(error: String) -> Response {
    Response {
        error,
        ..Response::default()
    }
}

impl Process {
    async fn obey(self: Arc<Self>, request: Bytes) -> Response {
        let command = match Command::decode(request) {
            Ok(command) => command,
            Err(error) => return failed(error.to_string()),
        };
        match command.config.map(|json| serde_json::from_slice(&json)) {
            Some(Ok(config)) => {
                self.resolver.upstream.configure(&config);
                self.resolver.egress.configure(&config);
            }
            Some(Err(error)) => return failed(error.to_string()),
            None => {}
        }
        if let Some(update) = command.update
            && let Err(error) = self.update(update)
        {
            return failed(error.to_string());
        }
        if command.metrics {
            let cached = self.resolver.upstream.cached();
            return Response {
                metrics: self.resolver.counters.page(cached),
                ..Response::default()
            };
        }
        if command.shortage {
            return Response {
                shortage: self.resolver.egress.take_shortage(),
                ..Response::default()
            };
        }
        if command.policy_names {
            return match serde_json::to_vec(&self.resolver.egress.view()) {
                Ok(view) => Response {
                    view: view.into(),
                    ..Response::default()
                },
                Err(error) => failed(error.to_string()),
            };
        }
        let Some(asked) = command.view else {
            return Response::default();
        };
        match view::of(&self.resolver, &self.config, &asked).await {
            Ok(view) => Response {
                view: Bytes::from(view.to_string()),
                ..Response::default()
            },
            Err(error) => failed(error),
        }
    }

    fn update(&self, update: Update) -> Result<(), crate::Invalid> {
        self.take(&update.into())
    }

    fn take(&self, changes: &Changes) -> Result<(), crate::Invalid> {
        let own = {
            let zones = &self.resolver.zones;
            let mut zones = zones.write().unwrap_or_else(PoisonError::into_inner);
            zones.apply(changes)?;
            zones.cluster().map(|cluster| cluster.addresses.clone())
        };
        self.resolver.upstream.set_own(own.unwrap_or_default());
        if let Some(patterns) = &changes.patterns {
            let Resolver {
                egress, upstream, ..
            } = &*self.resolver;
            egress.set_patterns(patterns, &self.vpcs(), upstream);
        }
        Ok(())
    }

    /// The VPCs that have clients on this node.
    fn vpcs(&self) -> BTreeSet<u32> {
        let zones = self.resolver.zones.read();
        let zones = zones.unwrap_or_else(PoisonError::into_inner);
        let own = self.config.listen.iter().map(|listen| listen.vpc);
        own.chain(zones.clients.values().copied()).collect()
    }
}
