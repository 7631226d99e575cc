//! `fairlead-agent run`: the subsystems, wired.

use std::{
    path::Path,
    sync::{Arc, Mutex},
};

use anyhow::Context;
use fairlead_dataplane::Dataplane;
use fairlead_dns::DnsHandle;
use fairlead_pods::{Pods, Report};
use fairlead_proto_node::{CsiDriver, Event, NodeStorage, PodGone, PodStatus, VolumeStatus};
use fairlead_proxy_handle::ProxyHandle;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, mpsc, watch},
};

use crate::{
    bandwidth,
    bgp::Bgp,
    config::Layout,
    connectors::Connectors,
    cut_off,
    flow_history::FlowHistory,
    health,
    health_port::{self, Notifier},
    kubelet_dir, kubelet_port,
    log_pipelines::LogPipelines,
    members::Members,
    network::DataplaneNetwork,
    node::{self, Readiness},
    outbox::Outbox,
    paths::PathsView,
    proxy_view::ProxyView,
    session::Session,
    shutdown,
    sleepers::Sleepers,
    socket, static_pods,
    tokens::SessionTokens,
    udev,
    work::Node,
};

/// Updates that wait while others are applied; they are taken all at once, so one more than this
/// waits in the session.
const UPDATES_MAX: usize = 64;

pub(crate) async fn run(data_dir: &Path) -> anyhow::Result<()> {
    let layout = Layout::new(data_dir);
    let mut config = layout.load_config()?;
    let own_addresses = config.follow_addresses(&layout).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let dataplane = Arc::new(
        Dataplane::open(config.dataplane(&layout))
            .await
            .context("cannot open the dataplane")?,
    );
    own_addresses.record();
    if let Some(external) = config.external_address {
        dataplane.set_external_address(external);
    }
    tokio::spawn(fairlead_dataplane::return_unused_memory());
    let dns = Arc::new(DnsHandle::start(
        // The link follows the running binary even when an upgrade has replaced the file.
        "/proc/self/exe".into(),
        config.dns(&layout),
    ));
    let addresses = config.addresses().collect();
    let bgp = Bgp::open(config.bgp_folder(), addresses, Arc::clone(&dataplane));
    let proxy = config.proxy(&layout)?;
    let connectors = Connectors::adopt(
        &config.node_name,
        &config.run_dir,
        proxy.state.clone(),
        Arc::clone(&dataplane),
    )
    .await
    .context("cannot adopt the proxy's VPC connectors")?;
    let proxy = Arc::new(ProxyHandle::start(proxy));
    let proxy_view = ProxyView::new(Arc::clone(&proxy), config.node_name.to_string());
    let (acknowledgements, unacknowledged) = mpsc::unbounded_channel();
    let (reports, reported) = mpsc::channel(256);
    let network = Arc::new(DataplaneNetwork::new(
        Arc::clone(&dataplane),
        Arc::clone(&dns),
    ));
    let (connection, connected) = watch::channel(None);
    let issuer = Arc::new(SessionTokens(connected));
    // Before any pod, whose `hostPath` would make a directory there.
    kubelet_dir::link(data_dir);
    udev::hide_volumes(data_dir);
    let pods = Pods::start(config.pods(&layout), network, issuer, reports)
        .await
        .context("cannot adopt the pods")?;
    let (path, ports) = (dataplane.replication_path(), dataplane.replication_path());
    pods.guard_replication(
        move |peer| path.check(peer),
        move |port| ports.release(port),
    );
    let log_pipelines = LogPipelines::open(config.log_pipelines(&layout)?, &pods);
    let listener = socket::bind(&layout.socket()).context("cannot bind the agent's socket")?;
    let node = Arc::new(Node {
        data_dir: data_dir.to_owned(),
        dataplane: Arc::clone(&dataplane),
        bgp: Arc::new(bgp),
        dns,
        proxy,
        proxy_view: Arc::new(proxy_view),
        connectors,
        log_pipelines,
        flow_history: FlowHistory::new(&config, &layout, Arc::clone(&dataplane)),
        sleepers: Sleepers::default(),
        acknowledgements,
        images: watch::Sender::default(),
        pods: Arc::new(pods),
        outbox: Mutex::new(Outbox::default()),
        told: Notify::new(),
        readiness: Mutex::new(Readiness::of_adopted(dataplane.generation())),
        trouble: Mutex::default(),
        closed: watch::Sender::default(),
        paths: Arc::new(PathsView::new(&config, Arc::clone(&dataplane))),
        rejected: Mutex::default(),
        is_shutting_down: false.into(),
        mirrors: watch::Sender::default(),
        config,
    });
    node.tell(|outbox| outbox.put_event(node::starting(&node.config)));
    for message in own_addresses.changes("agent.toml") {
        tracing::warn!("{message}");
        node.tell(|outbox| outbox.put_event(node::address_changed(&node.config, message)));
    }
    let (updates, received) = mpsc::channel(UPDATES_MAX);
    let members = Arc::new(Members::load(
        &node.config.control_endpoints,
        layout.members(),
    ));
    let session = Session::new(
        Arc::clone(&node),
        Arc::clone(&members),
        layout.clone(),
        updates,
        connection,
    )?;
    let teller = Arc::clone(&node);
    let tell: Notifier = Arc::new(move |event| teller.tell(|outbox| outbox.put_event(event)));
    let tell_health = Arc::clone(&tell);
    let record = layout.state().join("unhealthy");
    let servers = health::follow(
        Arc::clone(&dataplane),
        record,
        node.bgp.judged(),
        move |event| tell_health(event),
    );
    let not_limited = bandwidth::report(dataplane.not_limited(), Arc::clone(&tell));
    let cut_off = cut_off::follow(dataplane.cut_off(), Arc::clone(&tell));
    let ports = health_port::follow(
        Arc::clone(&dataplane),
        node.config.addresses().collect(),
        tell,
    );
    let (static_pods, following) = static_pods::follow(&node, layout.manifests());
    tracing::info!(node = %node.config.node_name, "running");

    let mut outcome = Ok(());
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        new = own_addresses.late_successor() => outcome = Err(node::must_restart(new)),
        () = session.run() => {}
        () = node.work(received, static_pods) => {}
        () = node.acknowledge(unacknowledged) => {}
        () = node.watch_proxy() => {}
        () = node.watch_encryption() => {}
        () = node.watch_uplinks() => {}
        () = node.watch_source_filter() => {}
        () = node.keep_sleepers() => {}
        () = node.bgp.keep() => {}
        () = node.keep_log_pipelines() => {}
        () = node.proxy_view.keep_rates() => {}
        () = node.flow_history.keep() => {}
        () = following => {}
        () = node.watch_offer() => {}
        () = node.watch_images() => {}
        () = node.pods.monitor() => {}
        () = node.pods.serve_sockets() => {}
        () = shutdown::guard(&node) => {}
        () = cut_off => {}
        () = not_limited => {}
        () = node.watch_network() => {}
        () = node.watch_firewall(Arc::clone(&members)) => {}
        () = node.paths.keep() => {}
        () = node.watch_source_ports() => {}
        () = node.watch_egress_names() => {}
        () = forward(&node, reported) => {}
        () = servers => {}
        () = ports => {}
        () = kubelet_port::serve(&node, members, layout.clone()) => {}
        () = socket::serve(listener, node.views()) => {}
    }
    node.flow_history.flush();
    node.bgp.close().await;
    tracing::info!("stopped; pods and traffic go on");
    outcome
}

/// Puts what the pods report into the outbox.
async fn forward(node: &Node, mut reported: mpsc::Receiver<Report>) {
    while let Some(report) = reported.recv().await {
        match report {
            Report::Status {
                namespace,
                name,
                uid,
                status,
                network_status,
            } => match serde_json::to_vec(&status) {
                Ok(json) => {
                    let status_json = json.into();
                    let status = PodStatus {
                        namespace,
                        name,
                        uid,
                        status_json,
                        network_status,
                    };
                    node.tell(|outbox| outbox.put_status(status));
                }
                Err(error) => tracing::error!(namespace, name, %error, "a status is no JSON"),
            },
            Report::Gone {
                namespace,
                name,
                uid,
            } => {
                node.tell(|outbox| {
                    outbox.put_gone(PodGone {
                        namespace,
                        name,
                        uid,
                    })
                });
            }
            Report::Volume { name, uid, outcome } => {
                let status = VolumeStatus {
                    name,
                    uid,
                    size_bytes: outcome.clone().unwrap_or_default(),
                    error: outcome.err().unwrap_or_default(),
                };
                node.tell(|outbox| outbox.put_volume(status));
            }
            Report::Storage {
                drivers,
                volumes_in_use,
            } => {
                let drivers = drivers.into_iter().map(|driver| CsiDriver {
                    name: driver.name,
                    node_id: driver.node_id,
                    volumes_max: driver.volumes_max,
                    topology: driver.topology.into_iter().collect(),
                });
                let storage = NodeStorage {
                    drivers: drivers.collect(),
                    volumes_in_use,
                };
                node.tell(|outbox| outbox.put_node_storage(storage));
            }
            Report::DeviceDriversGone(names) => node.tell(|outbox| outbox.put_gone_drivers(names)),
            Report::Pool(report) => node.tell(|outbox| outbox.put_pool_report(&report)),
            Report::Event(event) => {
                let event = Event {
                    kind: "Pod".to_owned(),
                    namespace: event.namespace,
                    name: event.name,
                    uid: event.uid,
                    r#type: event.event_type.to_owned(),
                    reason: event.reason.to_owned(),
                    message: event.message,
                    container: event.container,
                };
                node.tell(|outbox| outbox.put_event(event));
            }
        }
    }
}
