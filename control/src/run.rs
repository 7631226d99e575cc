//! `fairlead-control run`: starts the parts of a member and connects them.

use std::{
    io::ErrorKind,
    net::{IpAddr, TcpListener},
    path::Path,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use fairlead_api::cluster_dns;
use fairlead_controllers::QueueMetrics;
use fairlead_credentials::{Caller, Gate, Holder, Trust};
use fairlead_doctor::{Doctor, NodeFacts};
use fairlead_objects::Informer;
use fairlead_outbound::Outbound;
use fairlead_proto_node::{ClusterDns, Parameters};
use fairlead_registry::Registry;
use fairlead_scheduler::SchedulerMetrics;
use fairlead_store::{Limits, MemberId, Store, Timing};
use fairlead_stream::tunnel;
use fairlead_upgrade::relay::Relay;
use tokio::{
    net::TcpSocket,
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinHandle,
};
use tonic::transport::Server;

use crate::{
    api_address, backup,
    config::{API_PORT, Cluster, Config, Layout, NODE_PORT, PEER_PORT},
    credentials::{Credentials, revocation},
    enrollment::Enroller,
    membership,
    nodes::ConnectedNodes,
    options::Options,
    releases, upgrades, vitals,
    workers::Workers,
};

/// An agent or another member is pinged after this much silence.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long it may take to answer the ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// When a leader dies, all nodes connect to the other members at once.
const BACKLOG: u32 = 4096;
/// An agent needs one, and a few more while it looks for the leader.
const NODE_CONNECTIONS_MAX: usize = 8;
/// What a caller without a node's certificate may send in one call. A request to join takes about 1 KiB.
const NEWCOMER_BYTES_MAX: u16 = 16 << 10;
const NEWCOMER_CALLS_MAX: u32 = 4;
/// Its connection is asked to end after this time, and is ended after as much again.
const NEWCOMER_AGE_MAX: Duration = Duration::from_secs(30);
/// RFC 7348 §5.
const VXLAN_PORT: u32 = 4789;

/// `reached` is the path by which the member's user gets into `data_dir`.
pub(crate) async fn run(data_dir: &Path, reached: &Path, flags: Options) -> anyhow::Result<()> {
    let layout = Layout::new(reached);
    let config = layout.load_config()?;
    let options = flags.or(config.options.clone());
    let (audit, oidc) = (options.audit_log()?, options.oidc_provider()?);
    let metric_labels = options.exported_labels()?;
    let profiles = options.scheduler_profiles()?;
    let keys = options.encryption_keys(&layout.store())?;
    let encrypts_store = keys.encrypts();
    let backup_settings = backup::Settings::of(&options, &config.member, data_dir)?;
    let mut in_force = config.clone();
    in_force.options = options.clone();
    let credentials = Credentials::load(&layout, in_force.clone())?;
    // Bind every port before anything starts, so that a port in use is the first error.
    let api = api_listeners(&config)?;
    let nodes = bind(&config, NODE_PORT)?;
    let peers = bind(&config, PEER_PORT)?;
    let signal = stop_signal()?;

    let mut store = store_config(&layout, &config, &credentials)?;
    store.limits = options.store_limits()?;
    let store = Store::open_with(store, keys)
        .await
        .map_err(|error| membership::explain_open(error, &layout))?;
    let mut keeper = tokio::spawn(Arc::clone(&credentials).keep(store.clone()));
    let is_member = |caller: &Caller| caller.holder().is_some();
    let peers = credentials.peer_gate.incoming(adopt(peers)?, is_member);
    let mut peer_server = tokio::spawn(
        server()
            .add_service(store.raft_service())
            .serve_with_incoming(store.serve_links(peers)),
    );
    // Clients now wait in the ports' queues. To enter may take for ever, and must not hold up the machine's boot.
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!(%error, "cannot tell systemd that the member has started");
    }
    tokio::select! {
        entered = membership::enter(&store, &layout, &config, &credentials) => entered?,
        () = stopped(signal.clone()) => {
            store.shutdown().await;
            return Ok(());
        }
    }
    let (stop, staying) = membership::stay(store.clone(), &config, signal);

    let api_addresses = api_address::follow(store.clone());
    let backups = backup::Service::new(
        backup_settings,
        in_force,
        Arc::clone(&credentials),
        store.clone(),
    )?;
    let backups = backup::start(backups, data_dir)?;
    let relay = Arc::new(Relay::new(&layout.store()));
    let refusals = Arc::new(fairlead_apiserver::Refusals::default());
    let own_vitals = vitals::source(
        &layout.store(),
        Arc::clone(&credentials),
        Arc::clone(&backups),
        encrypts_store,
        Arc::clone(&relay),
        Arc::clone(&refusals),
    );
    store.respond_to_vitals_with(own_vitals);
    let registry = Registry::new(&fairlead_rules::RULES);
    let version_gate = releases::guard(&store, registry.clone());
    let informer = Informer::new(store.clone(), registry.clone());
    let following = informer.clone();
    let mut informer_task = tokio::spawn(async move { following.run().await });
    let enroller = Enroller {
        store: store.clone(),
        credentials: Arc::clone(&credentials),
        cluster: config.cluster.clone(),
        peer_endpoint: config.member.peer_endpoint(),
        version_gate: Arc::clone(&version_gate),
    };
    let publisher = fairlead_publisher::Publisher::new(
        store.clone(),
        informer.clone(),
        publisher_config(&config, api_addresses)?,
        Arc::new(enroller),
    );
    let gate = credentials.api_gate.clone();
    let mut revoker = tokio::spawn(revocation::run(gate.clone(), store.clone()));
    let mut node_server = serve_nodes(&gate, adopt(nodes)?, store.clone(), &publisher, &stop);
    let publishing = publisher.clone();
    let until_stopped = stopped(stop.clone());
    let mut publisher_task = tokio::spawn(async move { publishing.run(until_stopped).await });
    let sessions = publisher.clone();
    let node_facts = Arc::new(move || NodeFacts {
        progress: sessions.status(),
        readings: sessions.vitals(),
    });
    let connected = Arc::new(ConnectedNodes(publisher.clone()));
    let outbound = Outbound::new(
        store.clone(),
        fairlead_outbound::Config {
            nodes: Some(connected.clone()),
            front_proxy: Some(credentials.front_proxy()),
            aggregator: Some(credentials.aggregator()),
            ranges: (config.cluster.cluster_cidr.iter())
                .chain(config.cluster.service_cidr.iter())
                .collect(),
            proxies: fairlead_http::Proxies::from_environment(),
        },
    );
    let scheduler_metrics = Arc::new(SchedulerMetrics::default());
    let workers = Workers::start().context("cannot start the controllers' threads")?;
    let mut scheduler = workers.spawn(fairlead_scheduler::run(
        store.clone(),
        informer.clone(),
        outbound.clone(),
        fairlead_scheduler::Config {
            profiles,
            metrics: Arc::clone(&scheduler_metrics),
        },
        stopped(stop.clone()),
    ));
    let (queues, cluster) = (QueueMetrics::default(), config.cluster.clone());
    let shown = queues.clone();
    let doctor = Doctor::default();
    // The member serves on if the doctor fails. netctl then says that nothing was examined.
    workers.spawn(doctor.run(informer.clone(), node_facts, stopped(stop.clone())));
    workers.spawn(fairlead_notifier::run(
        informer.clone(),
        outbound.clone(),
        doctor.findings(),
        stopped(stop.clone()),
    ));
    workers.spawn(fairlead_trigger::run(
        informer.clone(),
        outbound.clone(),
        config.cluster.service_cidr,
        stopped(stop.clone()),
    ));
    let upgrader = upgrades::config(
        &config.member,
        Arc::clone(&credentials),
        publisher.clone(),
        Arc::clone(&backups),
        &doctor,
    );
    workers.spawn(fairlead_upgrader::run(
        informer.clone(),
        upgrader,
        stopped(stop.clone()),
    ));
    let own_name = config.member.name.clone();
    workers.spawn(fairlead_upgrader::pass_own_orders(
        store.clone(),
        own_name,
        relay,
    ));
    let (asked, verdicts) = (doctor.clone(), doctor.verdicts());
    let mut controllers = workers.spawn(run_controllers(
        store.clone(),
        registry.clone(),
        informer.clone(),
        outbound.clone(),
        move |trust| fairlead_controllers::Config {
            verdicts: verdicts.clone(),
            ..controllers_config(cluster.clone(), trust, shown.clone())
        },
        credentials.trust(),
        stop.clone(),
    ));
    let api_config = fairlead_apiserver::Config {
        listeners: api,
        gate,
        trust: Some(Arc::clone(&credentials.authorities().trust)),
        registry,
        version_gate,
        service_cidr: config.cluster.service_cidr,
        version: fairlead_api::node::VERSION.to_owned(),
        forecaster: Some(Arc::new(ConnectedNodes(publisher.clone()))),
        write_metrics: Box::new(move |page| {
            scheduler_metrics.write(page);
            queues.write(page);
            publisher.write_metrics(page);
            backups.write_metrics(page);
            credentials.write_metrics(page);
            doctor.write_metrics(page);
        }),
        informer: Some(informer),
        findings: Box::new(move |namespace| asked.respond(namespace)),
        refusals,
        connections_max: fairlead_apiserver::CONNECTIONS_MAX,
        metric_labels,
        kind_in_list_items: options.has_kind_in_list_items(),
        audit,
        oidc,
        join: Some(fairlead_apiserver::JoinTarget {
            server: config.member.advertise,
            ranges: (config.cluster.cluster_cidr.iter())
                .chain(config.cluster.service_cidr.iter())
                .collect(),
        }),
        outbound,
    };
    let mut api_server = tokio::spawn(fairlead_apiserver::serve(
        api_config,
        store.clone(),
        connected,
        stopped(stop.clone()),
    ));
    tokio::spawn(api_address::set_first(Layout::new(reached)));
    tracing::info!(member = config.member.name, "running");

    // These end before the stop signal only if they fail. The member must not run on without one of them.
    tokio::select! {
        () = stopped(stop.clone()) => {}
        () = store.stopped() => {}
        ended = &mut api_server => ended?.context("the API server ended")?,
        ended = &mut node_server => ended?.context("the agents' server ended")?,
        ended = &mut peer_server => ended?.context("the members' server ended")?,
        Err(error) = &mut keeper => return Err(error).context("the renewal of certificates ended"),
        Err(error) = &mut revoker => return Err(error).context("the watch for deleted nodes ended"),
        ended = &mut informer_task => ended.context("the informer ended")?,
        ended = &mut publisher_task => ended.context("the publisher ended")?,
        ended = &mut controllers => ended.context("the controllers ended")?,
        ended = &mut scheduler => ended.context("the scheduler ended")?,
    }
    // Other parts end with the store, and may be noticed first.
    anyhow::ensure!(
        *stop.borrow() || store.leadership().has_changed().is_ok(),
        "the store stopped: its disk failed (see the log above)"
    );
    anyhow::ensure!(*stop.borrow(), "a part of this member ended by itself");
    if !api_server.is_finished() {
        // The requests under way need the store. The server bounds their time.
        let _stopping_anyway = api_server.await;
    }
    store.shutdown().await;
    tracing::info!(member = config.member.name, "stopped");
    staying.await?
}

/// Runs the controllers, and starts them again at each step of a rotation: they publish the authorities.
async fn run_controllers(
    store: Store,
    registry: Registry,
    informer: Informer,
    outbound: Outbound,
    configure: impl Fn(&Trust) -> fairlead_controllers::Config,
    mut trust: watch::Receiver<Arc<Trust>>,
    stop: watch::Receiver<bool>,
) {
    loop {
        let config = configure(&trust.borrow_and_update());
        let running = fairlead_controllers::run(
            store.clone(),
            registry.clone(),
            informer.clone(),
            outbound.clone(),
            config,
            stopped(stop.clone()),
        );
        tokio::select! {
            () = running => return,
            Ok(()) = trust.changed() => {}
        }
    }
}

/// Reads the settings as [`run`] does. It leaves the audit log out, because opening that would make its file.
pub(crate) fn check(data_dir: &Path) -> anyhow::Result<()> {
    let layout = Layout::new(data_dir);
    let config = layout.load_config()?;
    let options = &config.options;
    options.tls_names()?;
    options.oidc_provider()?;
    options.exported_labels()?;
    options.scheduler_profiles()?;
    options.encryption_keys(&layout.store())?;
    options.store_limits()?;
    backup::Settings::of(options, &config.member, data_dir).map(drop)
}

/// The API's own port, and any sockets from the service manager (`sd_listen_fds(3)`). Such a socket can serve the
/// API in another network namespace.
fn api_listeners(config: &Config) -> anyhow::Result<Vec<TcpListener>> {
    let mut listeners = vec![bind(config, API_PORT)?];
    let mut passed = listenfd::ListenFd::from_env();
    for index in 0..passed.len() {
        let listener = passed
            .take_tcp_listener(index)
            .with_context(|| format!("the socket passed in as number {index} is not TCP"))?;
        listeners.extend(listener);
    }
    for listener in &listeners {
        listener
            .set_nonblocking(true)
            .context("cannot make the API's socket non-blocking")?;
    }
    Ok(listeners)
}

fn bind(config: &Config, port: u16) -> anyhow::Result<TcpListener> {
    let address = config.member.listen(port);
    let listen = || {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)?.into_std()
    };
    listen().map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AddrInUse => "this member runs already, or another program has the port",
            _ => "member.advertise must be an address of this host",
        };
        anyhow::Error::new(error).context(format!("cannot listen on {address} ({advice})"))
    })
}

fn adopt(listener: TcpListener) -> anyhow::Result<tokio::net::TcpListener> {
    Ok(tokio::net::TcpListener::from_std(listener)?)
}

/// Serves the agents' port. Anybody can ask to join there, so callers that are no nodes get a server with tight limits.
fn serve_nodes(
    gate: &Gate,
    listener: tokio::net::TcpListener,
    store: Store,
    publisher: &fairlead_publisher::Publisher,
    stop: &watch::Receiver<bool>,
) -> JoinHandle<Result<(), tonic::transport::Error>> {
    let account =
        move |holder: &Holder| fairlead_credentials::nodes::account(&store.snapshot(), holder);
    let (nodes, newcomers) = gate.incoming_apart(listener, account, NODE_CONNECTIONS_MAX);
    let service = publisher.node_service();
    // It ends with the other server, which feeds it.
    tokio::spawn(
        server()
            .max_concurrent_streams(NEWCOMER_CALLS_MAX)
            .initial_stream_window_size(u32::from(NEWCOMER_BYTES_MAX))
            .max_connection_age(NEWCOMER_AGE_MAX)
            .max_connection_age_grace(NEWCOMER_AGE_MAX)
            .add_service(service.with_message_bytes_max(NEWCOMER_BYTES_MAX.into()))
            .serve_with_incoming(newcomers),
    );
    tokio::spawn(
        server()
            .max_concurrent_streams(fairlead_publisher::STREAMS_MAX)
            .initial_connection_window_size(tunnel::CONNECTION_WINDOW_BYTES)
            .add_service(publisher.node_service())
            .serve_with_incoming_shutdown(nodes, stopped(stop.clone())),
    )
}

/// A server that gives up connections whose other end is gone.
fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

pub(crate) fn store_config(
    layout: &Layout,
    config: &Config,
    credentials: &Credentials,
) -> anyhow::Result<fairlead_store::Config> {
    Ok(fairlead_store::Config {
        data_dir: layout.store(),
        member: MemberId(config.member.id),
        cluster_id: config.cluster.id.clone(),
        endpoint: config.member.peer_endpoint(),
        tls: Some(credentials.peer_tls()?),
        timing: Timing::default(),
        limits: Limits::default(),
    })
}

fn publisher_config(
    config: &Config,
    api_addresses: watch::Receiver<Vec<IpAddr>>,
) -> anyhow::Result<fairlead_publisher::Config> {
    let parameters = Parameters {
        hash_seed: config.cluster.hash_seed_bytes()?.into(),
        cluster_cidrs: config
            .cluster
            .cluster_cidr
            .iter()
            .map(|range| range.to_string())
            .collect(),
        vxlan_port: VXLAN_PORT,
        dns: Some(cluster_dns(config)),
        encryption: None,
    };
    Ok(fairlead_publisher::Config {
        node_port: NODE_PORT,
        api_addresses,
        ..fairlead_publisher::Config::new(parameters)
    })
}

fn cluster_dns(config: &Config) -> ClusterDns {
    let ranges = config.cluster.service_cidr;
    let addresses = ranges.iter().filter_map(cluster_dns::address);
    ClusterDns {
        domain: cluster_dns::DOMAIN.to_owned(),
        addresses: addresses.map(fairlead_proto::octets).collect(),
        service_cidrs: ranges.iter().map(|range| range.to_string()).collect(),
    }
}

fn controllers_config(
    cluster: Cluster,
    trust: &Trust,
    queues: QueueMetrics,
) -> fairlead_controllers::Config {
    let Cluster {
        cluster_cidr,
        service_cidr,
        vip_pools,
        ..
    } = cluster;
    let root_ca = trust.cluster.trusted_pem();
    fairlead_controllers::Config {
        api_port: API_PORT,
        aggregator_ca_pem: Some(trust.peers.trusted_pem()),
        // The member has loaded it before.
        client_authority: trust.cluster.signer().ok().map(Arc::new),
        queues,
        ..fairlead_controllers::Config::new(cluster_cidr, service_cidr, vip_pools, root_ca)
    }
}

/// Turns true once SIGTERM or SIGINT has come.
fn stop_signal() -> anyhow::Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        sender.send_replace(true);
    });
    Ok(receiver)
}

fn stopped(mut stop: watch::Receiver<bool>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        // An error means that the sender is gone, and it goes only after the signal.
        let _sender_gone = stop.wait_for(|stopped| *stopped).await;
    })
}
