//! The agent's side of the DNS process: keeps it running, and sends it the names as they change.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use fairlead_config::ResolvConf;
use fairlead_metrics::{Page, Type};
use fairlead_privileges::is_open_to_all;
use fairlead_proto_node::DnsName;
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use fairlead_views::vitals::UnknownName;
use serde_json::Value;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{sleep, timeout},
};

use crate::{
    Changes, ClusterDns, Invalid, NamePatterns, check,
    config::Config,
    keeper::Keeper,
    map_source,
    process::PROCESS_ARGUMENT,
    protocol::{self, Command, Response},
};

/// Pods find no names while the process is away, so the pause before a restart does not grow.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Repeats the configuration's addresses for the supervisor, which replaces a process that listens at others.
const LISTEN_FLAG: &str = "--listen";
/// How long a view may take. It may have to ask an upstream server.
const VIEW_MAX: Duration = Duration::from_secs(6);
/// How long a scrape waits for the process. Scrapers wait for 10 s.
const METRICS_MAX: Duration = Duration::from_secs(2);
/// How long new rules wait for the process to learn their names.
const PATTERNS_MAX: Duration = Duration::from_secs(1);
/// How often the agent looks for a map that was missing.
const MAP_PERIOD: Duration = Duration::from_secs(1);
const AWAY: &str = "the DNS of this node does not run: the agent's log says why";
/// The most views and scrapes that wait for the process.
const VIEWS_MAX: usize = 16;

/// The agent's handle to the DNS process. A task keeps the process running until this is dropped.
pub struct DnsHandle {
    held: Arc<Held>,
    views: mpsc::Sender<Asked>,
}

struct Held {
    names: Mutex<Names>,
    changed: Notify,
    keeper: Keeper,
}

#[derive(Default)]
struct Names {
    /// All of them, once the control plane has told them.
    whole: Option<Changes>,
    /// What the process has not been told.
    untold: Changes,
    cluster: Option<ClusterDns>,
    /// Once the agent knows them.
    clients: Option<BTreeMap<IpAddr, u32>>,
    /// Once the agent knows them.
    client_namespaces: Option<BTreeMap<IpAddr, String>>,
    /// Once the agent knows them. Until then the process goes by those that it has kept.
    patterns: Option<NamePatterns>,
}

struct Asked {
    command: Command,
    responder: oneshot::Sender<Response>,
}

impl DnsHandle {
    /// Starts or adopts the process. `program` calls [`process::main`](crate::process::main) when its first
    /// argument is [`PROCESS_ARGUMENT`]. Must be called in a runtime.
    pub fn start(program: OsString, config: Config) -> Self {
        let kept = protocol::kept(&config.state).ok().flatten();
        let kept = kept.unwrap_or_default();
        let parameters = kept.parameters.as_ref();
        let settings = parameters.and_then(|known| check::settings(known).ok().flatten());
        let names = Names {
            cluster: settings.map(|settings| settings.cluster),
            ..Names::default()
        };
        let held = Arc::new(Held {
            names: Mutex::new(names),
            changed: Notify::new(),
            keeper: Keeper::start(config.state.clone(), kept),
        });
        let (views, asked) = mpsc::channel(VIEWS_MAX);
        tokio::spawn(supervise(Arc::clone(&held), program, config, asked));
        Self { held, views }
    }

    /// Takes changes in; the process is told as soon as there is one.
    ///
    /// # Errors
    /// The first field that cannot be; then nothing has changed.
    pub fn update(&self, changes: Changes) -> Result<(), Invalid> {
        changes.check()?;
        let mut names = self.held.names();
        if let Some(parameters) = &changes.parameters {
            let settings = check::settings(parameters)?;
            names.cluster = settings.map(|settings| settings.cluster);
        }
        if changes.is_whole {
            names.whole = Some(Changes::default());
        }
        if let Some(whole) = &mut names.whole {
            whole.merge(changes.clone());
            whole.forget_removed();
        }
        names.untold.merge(changes);
        drop(names);
        self.held.changed.notify_one();
        Ok(())
    }

    /// Says which clients are in which VPC, but for those in the default one: all of them, by the
    /// addresses that the node knows them by. Each is answered with the names of its own.
    pub fn set_clients(&self, clients: BTreeMap<IpAddr, u32>) {
        let mut names = self.held.names();
        if names.clients.as_ref() == Some(&clients) {
            return;
        }
        names.untold.clients = Some(clients.clone());
        names.clients = Some(clients);
        drop(names);
        self.held.changed.notify_one();
    }

    /// Says which namespace each pod of the node is in, by the same addresses. A namespace's pods have one share of
    /// the forwarded questions and of the connections.
    pub fn set_client_namespaces(&self, namespaces: BTreeMap<IpAddr, String>) {
        let mut names = self.held.names();
        if names.client_namespaces.as_ref() == Some(&namespaces) {
            return;
        }
        names.untold.client_namespaces = Some(namespaces.clone());
        names.client_namespaces = Some(namespaces);
        drop(names);
        self.held.changed.notify_one();
    }

    /// Replaces the name patterns of the node's egress rules. If one is new, this waits up to a second until the
    /// process has opened its known addresses.
    pub async fn set_patterns(&self, patterns: NamePatterns) {
        let has_new = {
            let mut names = self.held.names();
            let before = names.patterns.replace(patterns.clone());
            if before.as_ref() == Some(&patterns) {
                return;
            }
            let before = before.unwrap_or_default().ids;
            let has_new = patterns.ids.keys().any(|text| !before.contains_key(text));
            names.untold.patterns = Some(patterns);
            has_new
        };
        self.held.changed.notify_one();
        if has_new {
            // A process that is away gets the patterns when it is back.
            self.ask(Command::default(), PATTERNS_MAX).await;
        }
    }

    /// The view `policy-names`: the patterns, and the addresses that are open for them.
    ///
    /// # Errors
    /// A sentence for people.
    pub async fn policy_names(&self) -> Result<Value, String> {
        let command = Command {
            policy_names: true,
            ..Command::default()
        };
        read(&self.ask(command, VIEW_MAX).await.ok_or(AWAY)?)
    }

    /// Describes the last address of a pattern that found no space since the previous call.
    pub async fn shortage(&self) -> Option<String> {
        if self.held.names().patterns.as_ref()?.ids.is_empty() {
            return None;
        }
        let command = Command {
            shortage: true,
            ..Command::default()
        };
        self.ask(command, VIEW_MAX).await?.shortage
    }

    /// How names of the cluster are resolved, as far as anybody has said.
    pub fn cluster(&self) -> Option<ClusterDns> {
        self.held.names().cluster.clone()
    }

    /// The names of a namespace in a VPC, and that of the API, which every VPC knows. `None` until the control
    /// plane has told them.
    pub fn names(&self, vpc: u32, namespace: &str) -> Option<Vec<DnsName>> {
        let names = self.held.names();
        let known = &names.whole.as_ref()?.names;
        let first = (vpc, namespace.to_owned(), String::new());
        let own = known
            .range(first..)
            .take_while(|((of, name, _), _)| *of == vpc && name == namespace)
            .filter_map(|(_, name)| name.clone());
        let api = (vpc, "default".to_owned(), "kubernetes".to_owned());
        let api = known.get(&api).cloned().flatten();
        let api = api.filter(|_| namespace != "default");
        Some(own.chain(api).collect())
    }

    /// The process's state, or its response to `name` (of `type`, in `vpc`).
    ///
    /// # Errors
    /// A sentence for people.
    pub async fn view(&self, parameters: &Value) -> Result<Value, String> {
        let command = Command {
            view: Some(Bytes::from(parameters.to_string())),
            ..Command::default()
        };
        read(&self.ask(command, VIEW_MAX).await.ok_or(AWAY)?)
    }

    /// The Services that pods keep looking up in vain, with the pods' addresses.
    pub async fn unknown_names(&self) -> Vec<(IpAddr, UnknownName)> {
        let command = Command {
            view: Some(Bytes::from_static(br#"{"misses":true}"#)),
            ..Command::default()
        };
        let response = self.ask(command, METRICS_MAX).await.unwrap_or_default();
        serde_json::from_slice(&response.view).unwrap_or_default()
    }

    /// The process's metrics in Prometheus' format, and whether it answered.
    pub async fn metrics(&self) -> String {
        let command = Command {
            metrics: true,
            ..Command::default()
        };
        let response = self.ask(command, METRICS_MAX).await;
        let mut page = Page::default();
        let help = "Whether the DNS process answered the agent.";
        page.family("fairlead_dns_up", Type::Gauge, help)
            .sample(&[], response.is_some());
        page.finish() + &response.unwrap_or_default().metrics
    }

    async fn ask(&self, command: Command, wait_max: Duration) -> Option<Response> {
        let (responder, answered) = oneshot::channel();
        self.views.try_send(Asked { command, responder }).ok()?;
        timeout(wait_max, answered).await.ok()?.ok()
    }

    /// Ends the process that is found at this socket, if there is one, and waits until it has ended.
    ///
    /// # Errors
    /// It does not end.
    pub async fn stop(socket: &Path) -> io::Result<()> {
        fairlead_supervisor::stop(socket).await
    }
}

impl Held {
    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The process follows the changes of `resolv_conf` if its user may read the file. Otherwise it gets the present servers.
fn with_readable_upstreams(mut config: Config) -> Config {
    if config.upstreams.is_empty() && !is_open_to_all(&config.resolv_conf) {
        let servers = ResolvConf::read(&config.resolv_conf)
            .unwrap_or_default()
            .nameservers;
        config.upstreams.extend(
            servers
                .into_iter()
                .map(|server| SocketAddr::new(server, 53)),
        );
        tracing::warn!(
            file = %config.resolv_conf.display(),
            "the DNS sees changes of this file only after a restart of the agent: let all users read it"
        );
    }
    config
}

async fn supervise(
    held: Arc<Held>,
    program: OsString,
    config: Config,
    mut asked: mpsc::Receiver<Asked>,
) {
    let config = with_readable_upstreams(config);
    let argument = match serde_json::to_string(&config) {
        Ok(argument) => argument,
        Err(error) => return tracing::error!(%error, "the DNS of this node cannot be started"),
    };
    let mut arguments: Vec<OsString> = vec![PROCESS_ARGUMENT.into(), argument.as_str().into()];
    for listen in &config.listen {
        arguments.extend([LISTEN_FLAG.into(), listen.address.to_string().into()]);
    }
    let mut supervisor = Supervisor::new(Daemon {
        name: "the DNS of this node",
        program: program.into(),
        arguments,
        socket: config.socket.clone(),
        pause_max: RESTART_PAUSE,
    })
    .minding(LISTEN_FLAG);
    // Once the `DnsHandle` is dropped, a process that ends has been stopped on purpose.
    while let Err(error) = talk(&held, &config, &argument, &mut supervisor, &mut asked).await
        && !asked.is_closed()
    {
        supervisor.back_off(&error).await;
    }
}

/// Sends one process the names and the requests for views, until it is gone. `Ok` once the [`DnsHandle`] is dropped.
async fn talk(
    held: &Held,
    config: &Config,
    config_json: &str,
    supervisor: &mut Supervisor,
    asked: &mut mpsc::Receiver<Asked>,
) -> io::Result<()> {
    let connection = &mut supervisor.connect().await?;
    let mut has_map = map_source::send(config).is_ok();
    // An adopted process was started with an earlier configuration.
    let command = Command {
        config: Some(config_json.to_owned().into()),
        ..Command::default()
    };
    let _: Response = connection.request(&command).await?;
    let known = {
        let mut names = held.names();
        names.untold = Changes::default();
        Changes {
            clients: names.clients.clone(),
            client_namespaces: names.client_namespaces.clone(),
            patterns: names.patterns.clone(),
            ..names.whole.clone().unwrap_or_default()
        }
    };
    if !known.is_empty() {
        tell(held, connection, known).await?;
    }
    supervisor.retire_predecessor().await?;
    // The configuration makes the process read its map, to which a predecessor has written until now.
    let _: Response = connection.request(&command).await?;
    loop {
        has_map = has_map || map_source::send(config).is_ok();
        tell_untold(held, connection).await?;
        tokio::select! {
            () = held.changed.notified() => {}
            () = sleep(MAP_PERIOD), if !has_map => {}
            question = asked.recv() => {
                let Some(question) = question else {
                    return Ok(());
                };
                has_map = has_map || map_source::send(config).is_ok();
                // A reply covers all changes from before its question.
                tell_untold(held, connection).await?;
                let response = connection.request(&question.command).await?;
                // Whoever asked may be gone.
                let _nobody_waits = question.responder.send(response);
            }
            error = connection.closed() => return Err(error),
        }
    }
}

fn read(view: &Response) -> Result<Value, String> {
    if !view.error.is_empty() {
        return Err(view.error.clone());
    }
    serde_json::from_slice(&view.view).map_err(|error| error.to_string())
}

async fn tell_untold(held: &Held, connection: &mut Connection) -> io::Result<()> {
    let untold = std::mem::take(&mut held.names().untold);
    if untold.is_empty() {
        return Ok(());
    }
    tell(held, connection, untold).await
}

async fn tell(held: &Held, connection: &mut Connection, changes: Changes) -> io::Result<()> {
    let command = Command {
        update: Some(changes.clone().into()),
        ..Command::default()
    };
    let response: Response = connection.request(&command).await?;
    if response.error.is_empty() {
        held.keeper.add(changes);
    } else {
        // What the agent has checked an older process may refuse.
        tracing::error!(
            error = response.error,
            "the DNS of this node refuses the names"
        );
    }
    Ok(())
}
