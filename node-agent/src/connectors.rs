//! Keeps the proxy's [VPC connectors](fairlead_api::connectors): for each a network namespace, its link, and a process
//! that hands out its sockets. All three outlive the agent.

mod folder;
pub(crate) mod process;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fairlead_api::{NodeName, connectors, error_chain};
use fairlead_dataplane::{Dataplane, kernel::netns};
use fairlead_plan::desired::Changes;
use fairlead_proto::from_octets;
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use tokio::{
    sync::{Mutex, oneshot},
    task::JoinHandle,
};

pub(crate) use self::folder::Folder;

/// The longest pause before another attempt to connect a connector.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The addresses of connectors, by VPC.
type Addresses = BTreeMap<u32, Vec<IpAddr>>;

/// The connectors of this node. Dropping this value leaves them in place.
pub(crate) struct Connectors {
    node: String,
    dataplane: Arc<Dataplane>,
    folder: Folder,
    /// It exists while the node runs a proxy.
    proxy_state: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    wanted: Addresses,
    /// By VPC.
    kept: BTreeMap<u32, Kept>,
}

/// A connector, and the task that keeps it working.
struct Kept {
    addresses: Vec<IpAddr>,
    /// Dropping it ends the task between two attempts, so that no process is left half started.
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Connectors {
    /// Takes over the connectors that an earlier agent left, and removes those that have lost their link. It also makes the
    /// folder that a proxy needs at its start.
    pub(crate) async fn adopt(
        node: &NodeName,
        run_dir: &Path,
        proxy_state: PathBuf,
        dataplane: Arc<Dataplane>,
    ) -> io::Result<Self> {
        let connectors = Self {
            node: node.to_string(),
            dataplane,
            folder: Folder::new(run_dir),
            proxy_state,
            state: Mutex::default(),
        };
        connectors.folder.create()?;
        for vpc in connectors.folder.vpcs()? {
            if let Some(addresses) = connectors.dataplane.connector_addresses(vpc) {
                connectors.state.lock().await.wanted.insert(vpc, addresses);
            } else {
                connectors.remove(vpc).await;
            }
        }
        connectors.settle().await;
        Ok(connectors)
    }

    /// Takes `changes` in, and [settles](Self::settle).
    pub(crate) async fn follow(&self, changes: &Changes) {
        plan(&mut self.state.lock().await.wanted, changes, &self.node);
        self.settle().await;
    }

    /// Adds and removes connectors. Returns when each new one works, or has failed once.
    ///
    /// The connector in the default VPC stays until the proxy has ended. A proxy serves for a moment after its last listener
    /// has gone, and indefinitely under a leader that knows neither proxies nor connectors.
    pub(crate) async fn settle(&self) {
        let mut state = self.state.lock().await;
        let State { wanted, kept } = &mut *state;
        for (vpc, connector) in std::mem::take(kept) {
            let stays = match wanted.get(&vpc) {
                Some(addresses) => *addresses == connector.addresses,
                None => vpc == 0 && self.proxy_state.exists(),
            };
            if stays {
                kept.insert(vpc, connector);
            } else {
                drop(connector.stop);
                let _panic_was_printed = connector.task.await;
                self.remove(vpc).await;
            }
        }
        for (vpc, addresses) in &*wanted {
            if let Entry::Vacant(vacant) = kept.entry(*vpc) {
                vacant.insert(self.start(*vpc, addresses.clone()).await);
            }
        }
    }

    async fn start(&self, vpc: u32, addresses: Vec<IpAddr>) -> Kept {
        let connector = Connector {
            vpc,
            addresses: addresses.clone(),
            dataplane: Arc::clone(&self.dataplane),
            folder: self.folder.clone(),
        };
        let (stop, stopped) = oneshot::channel();
        let (tried, first_attempt) = oneshot::channel();
        let task = tokio::spawn(connector.keep(tried, stopped));
        let _ends_by_a_drop = first_attempt.await;
        Kept {
            addresses,
            stop,
            task,
        }
    }

    async fn remove(&self, vpc: u32) {
        if let Err(error) = self.folder.stop_process(vpc).await {
            tracing::warn!(vpc, %error, "the process of the proxy's VPC connector does not end");
        }
        let namespace = self.folder.namespace(vpc);
        if let Err(error) = self.dataplane.detach_connector(vpc, &namespace).await {
            let error = error_chain(&error);
            tracing::warn!(vpc, error, "the proxy's VPC connector cannot be removed");
        }
    }
}

/// Applies `changes` to the connectors that `node` should have.
fn plan(wanted: &mut Addresses, changes: &Changes, node: &str) {
    if changes.is_whole {
        wanted.clear();
    }
    let first = (
        connectors::NAMESPACE.to_owned(),
        connectors::name_prefix(node),
    );
    let own = changes.endpoints.range(first.clone()..);
    let own = own.map_while(|((namespace, name), endpoint)| {
        let vpc = name.strip_prefix(first.1.as_str())?;
        (*namespace == first.0).then_some((vpc, endpoint))
    });
    for (vpc, endpoint) in own {
        let Ok(vpc) = vpc.parse::<u32>() else {
            continue;
        };
        let addresses = endpoint.iter().flat_map(|endpoint| &endpoint.addresses);
        let addresses = Vec::from_iter(addresses.filter_map(|octets| from_octets(octets)));
        if addresses.is_empty() {
            wanted.remove(&vpc);
        } else {
            wanted.insert(vpc, addresses);
        }
    }
}

struct Connector {
    vpc: u32,
    addresses: Vec<IpAddr>,
    dataplane: Arc<Dataplane>,
    folder: Folder,
}

impl Connector {
    /// Connects the connector, and does so again whenever its process ends. Drops `tried` after the first attempt.
    async fn keep(self, tried: oneshot::Sender<()>, mut stopped: oneshot::Receiver<()>) {
        let mut supervisor = Supervisor::new(Daemon {
            name: "a VPC connector of the proxy",
            // The link follows the running binary even when an upgrade has replaced the file.
            program: "/proc/self/exe".into(),
            arguments: process::arguments(&self.folder, self.vpc),
            socket: self.folder.control(self.vpc),
            pause_max: PAUSE_MAX,
        });
        let mut tried = Some(tried);
        loop {
            let attached = self.attach().await;
            let is_attached = attached.is_ok();
            let connected = match attached {
                Ok(()) => run_process(&mut supervisor).await,
                Err(error) => Err(error),
            };
            drop(tried.take());
            let error = match connected {
                Ok(mut connection) => tokio::select! {
                    error = connection.closed() => error,
                    _ = &mut stopped => return,
                },
                Err(error) => error,
            };
            let pause = async {
                if is_attached {
                    supervisor.back_off(&error).await;
                } else {
                    tracing::warn!(vpc = self.vpc, %error, "the proxy's VPC connector cannot be connected");
                    tokio::time::sleep(PAUSE_MAX).await;
                }
            };
            tokio::select! {
                () = pause => {}
                _ = &mut stopped => return,
            }
        }
    }

    async fn attach(&self) -> io::Result<()> {
        let namespace = self.folder.namespace(self.vpc);
        if !netns::is_pinned(&namespace).map_err(io::Error::other)? {
            // A process that still runs is in a namespace that has lost its pin.
            self.folder.stop_process(self.vpc).await?;
        }
        let attached = self
            .dataplane
            .attach_connector(self.vpc, &self.addresses, &namespace)
            .await;
        attached.map_err(|error| io::Error::other(error_chain(&error)))
    }
}

async fn run_process(supervisor: &mut Supervisor) -> io::Result<Connection> {
    let connection = supervisor.connect().await?;
    supervisor.retire_predecessor().await?;
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use fairlead_proto::octets;
    use fairlead_proto_node::Endpoint;

    use super::*;

    /// "0=1 7=2": VPCs, and the last octets of their connectors' addresses.
    fn addresses(text: &str) -> Addresses {
        let connector = |word: &str| {
            let (vpc, octet) = word.split_once('=').unwrap();
            let address = IpAddr::from([10, 0, 0, octet.parse::<u8>().unwrap()]);
            (vpc.parse().unwrap(), vec![address])
        };
        text.split_whitespace().map(connector).collect()
    }

    #[test]
    fn node_keeps_the_connectors_that_bear_its_name() {
        type Sent<'a> = &'a [(&'a str, &'a str, Option<u8>)];
        let own = "kube-system";
        let cases: [(&str, bool, Sent<'_>, &str); 7] = [
            ("", false, &[(own, "fairlead-proxy:n1:7", Some(2))], "7=2"),
            ("0=1", false, &[], "0=1"),
            (
                "0=1 7=2",
                false,
                &[(own, "fairlead-proxy:n1:7", None)],
                "0=1",
            ),
            (
                "0=1",
                false,
                &[(own, "fairlead-proxy:n1:0", Some(3))],
                "0=3",
            ),
            (
                "0=1 7=2",
                true,
                &[(own, "fairlead-proxy:n1:7", Some(2))],
                "7=2",
            ),
            ("", false, &[("shop", "fairlead-proxy:n1:7", Some(2))], ""),
            (
                "",
                true,
                &[
                    (own, "fairlead-proxy", Some(1)),
                    (own, "fairlead-proxy:n10:7", Some(2)),
                    (own, "fairlead-proxy:n1:0", Some(3)),
                    (own, "fairlead-proxy:n2:8", Some(4)),
                ],
                "0=3",
            ),
        ];
        for (held, is_whole, sent, expected) in cases {
            let mut changes = Changes {
                is_whole,
                ..Changes::default()
            };
            for (namespace, name, octet) in sent {
                let endpoint = octet.map(|octet| Endpoint {
                    addresses: vec![octets([10, 0, 0, octet].into())],
                    ..Endpoint::default()
                });
                let key = ((*namespace).to_owned(), (*name).to_owned());
                changes.endpoints.insert(key, endpoint);
            }
            let mut planned = addresses(held);
            plan(&mut planned, &changes, "n1");
            assert_eq!(planned, addresses(expected), "{held:?} {sent:?}");
        }
    }
}
