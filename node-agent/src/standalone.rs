//! Runs a balancer without a control plane. It puts one file in force, and reads it again when it changes.
//! [`fairlead_standalone`] says what the file means.

mod metrics_port;
mod watch;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context;
use fairlead_api::{Generation, error_chain};
use fairlead_bgp::Speaker;
use fairlead_dataplane::{Dataplane, OwnAddresses};
use fairlead_plan::desired::Changes;
use fairlead_standalone::{CheckedFile, Invalid, Seed};
use fairlead_vrrp::{Failover, RouterSettings};
use tokio::signal::unix::{SignalKind, signal};

use self::{metrics_port::MetricsPort, watch::Watch};
use crate::{
    bgp::{Bgp, Wanted},
    health, socket,
    view::Views,
};

/// Balances as the file at `path` says until told to stop. Traffic outlives it.
pub(crate) async fn run(path: &Path) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hang_up = signal(SignalKind::hangup())?;

    let written = CheckedFile::read(path)?;
    let node = written.node();
    let configured = Vec::from_iter([node.address].into_iter().chain(node.other_address));
    let own_addresses = OwnAddresses::find(&node.state_dir, configured).await;
    let own_addresses = own_addresses.context("cannot read the machine's addresses")?;
    for message in own_addresses.changes(&path.display().to_string()) {
        tracing::warn!("{message}");
    }
    let file = Arc::new(read(path, &own_addresses)?);
    let node = file.node();
    fairlead_config::create_private(std::slice::from_ref(&node.state_dir))?;
    own_addresses.record();
    let seed = node.seed()?;
    let dataplane = Dataplane::open(node.dataplane()).await;
    let dataplane = Arc::new(dataplane.context("cannot open the dataplane")?);
    tokio::spawn(fairlead_dataplane::return_unused_memory());
    let listener = socket::bind(&node.socket()).context("cannot bind the agent's socket")?;
    let watch = Watch::new(path).with_context(|| format!("cannot watch {}", path.display()))?;
    let failover = Failover::new(Arc::clone(&dataplane), node.name.clone());
    let failover = failover.context("cannot open the sockets for virtual routers")?;
    let addresses = [node.address].into_iter().chain(node.other_address);
    let bgp = Arc::new(Bgp::open(
        node.bgp_folder(),
        addresses.collect(),
        Arc::clone(&dataplane),
    ));
    let mut balancer = Balancer {
        bgp: Arc::clone(&bgp),
        path: path.to_owned(),
        own_addresses: own_addresses.clone(),
        dataplane: Arc::clone(&dataplane),
        metrics_port: MetricsPort::new(
            Arc::clone(&dataplane),
            failover.metrics(),
            Arc::clone(&bgp),
        ),
        failover,
        watch,
        seed,
        in_force: Arc::clone(&file),
    };
    balancer.take(&file).await?;
    // Who announces what is the file's to say: nobody else knows better.
    dataplane.set_in_session(true);
    tracing::info!(
        node = node.name,
        services = file.service_count(),
        "balancing"
    );
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!(%error, "cannot tell systemd that the balancer has started");
    }

    // Logged, and there is nobody else to be told.
    let tell = |_event| {};
    let record = node.state_dir.join("unhealthy");
    let health = health::follow(Arc::clone(&dataplane), record, bgp.judged(), tell);
    let views = Views {
        dataplane: Arc::clone(&dataplane),
        bgp: Arc::clone(&bgp),
        dns: None,
        flow_history: None,
        images: None,
        proxy: None,
        paths: None,
        failover: Some(balancer.failover.metrics()),
    };
    let serving = socket::serve(listener, views);
    let announcing = bgp.keep();
    let successor = own_addresses.late_successor();
    tokio::pin!(serving, health, announcing, successor);
    let (mut trouble, mut outcome) = (dataplane.trouble(), Ok(()));
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            new = &mut successor => {
                outcome = Err(crate::node::must_restart(new));
                break;
            }
            Ok(()) = trouble.changed() => match &*trouble.borrow() {
                Some(why) => tracing::error!(why, "the machine's network has a fault"),
                None => tracing::info!("the machine's network has no fault any more"),
            },
            () = &mut serving => break,
            () = &mut health => break,
            () = balancer.failover.changed() => balancer.failover.follow().await,
            () = &mut announcing => break,
            _ = hang_up.recv() => balancer.reload().await,
            changed = balancer.watch.changed() => {
                changed.with_context(|| format!("cannot watch {} any more", path.display()))?;
                balancer.reload().await;
            }
        }
    }
    balancer.failover.hand_over().await;
    bgp.follow_hand_over().await;
    bgp.close().await;
    balancer.failover.stop().await;
    tracing::info!("stopped; traffic goes on");
    outcome
}

/// Reads the file as if it named the machine's present addresses.
fn read(path: &Path, own_addresses: &OwnAddresses) -> anyhow::Result<CheckedFile> {
    CheckedFile::read_with(path, &|address| own_addresses.current(address))
}

/// Says whether the file at `path` would be taken.
pub(crate) fn try_out(path: &Path) -> anyhow::Result<()> {
    let file = CheckedFile::read(path)?;
    file.try_plan()?;
    for lack in file.try_machine()? {
        eprintln!("warning: {lack}");
    }
    println!(
        "{}: fine, {} services",
        path.display(),
        file.service_count()
    );
    Ok(())
}

/// Removes everything that a balancer with the file at `path` made, but for its state directory.
pub(crate) async fn cleanup(path: &Path) -> anyhow::Result<()> {
    let file = CheckedFile::read(path)?;
    Speaker::stop(&file.node().bgp_folder())
        .await
        .context("cannot stop the BGP speaker")?;
    Dataplane::destroy(&file.node().dataplane())
        .await
        .context("cannot remove the dataplane")?;
    fairlead_vrrp::remove_addresses()
        .await
        .context("cannot remove the virtual routers' addresses")?;
    eprintln!("The machine is clean: no program, map or route of ours is left.");
    Ok(())
}

/// A file in force, and what it is compared with when it changes.
struct Balancer {
    path: PathBuf,
    own_addresses: OwnAddresses,
    dataplane: Arc<Dataplane>,
    bgp: Arc<Bgp>,
    metrics_port: MetricsPort,
    failover: Failover,
    watch: Watch,
    seed: Seed,
    in_force: Arc<CheckedFile>,
}

impl Balancer {
    /// Puts the file in force as it is now. If it cannot be, the one before stays in force.
    async fn reload(&mut self) {
        let file = match read(&self.path, &self.own_addresses) {
            Ok(file) => file,
            Err(error) => {
                tracing::error!(
                    error = format!("{error:#}"),
                    "the file is refused, what was in force stays so"
                );
                return;
            }
        };
        if file.is_same(&self.in_force) {
            return;
        }
        if let Err(error) = self.take(&file).await {
            tracing::error!(
                error = format!("{error:#}"),
                "the file is refused, what was in force stays so"
            );
            return;
        }
        self.in_force = Arc::new(file);
    }

    async fn take(&mut self, file: &CheckedFile) -> anyhow::Result<()> {
        for named in file.named_files() {
            let watched = self.watch.add(&named);
            watched.with_context(|| format!("cannot watch {}", named.display()))?;
        }
        if file.node() != self.in_force.node() {
            let problem = "changes take a restart, which costs no packet".to_owned();
            return Err(file.invalid_node(problem).into());
        }
        file.try_scripts()?;
        for lack in file.unlisted_uplinks() {
            tracing::warn!(%lack, "clients of these servers get no answer");
        }
        let before = self.metrics_port.address();
        let taken = match self.move_metrics_port(file).await {
            Ok(()) => self.apply(file).await,
            Err(invalid) => Err(invalid.into()),
        };
        if taken.is_err()
            && let Err(error) = self.metrics_port.move_to(before).await
        {
            tracing::error!(%error, "metrics: the previous address is lost too; name a free one");
        }
        taken
    }

    async fn move_metrics_port(&mut self, file: &CheckedFile) -> Result<(), Invalid> {
        let address = file.metrics();
        match (self.metrics_port.move_to(address).await, address) {
            (Err(error), Some(address)) => Err(file.invalid_metrics(format!(
                "cannot listen at {address}: {error}; name a free port at an address of this machine"
            ))),
            // Closing cannot fail.
            (Ok(()), _) | (_, None) => Ok(()),
        }
    }

    async fn apply(&mut self, file: &CheckedFile) -> anyhow::Result<()> {
        let routers = file.routers();
        let routes = Wanted {
            failover_vips: routers.iter().flat_map(|it| it.announced.clone()).collect(),
            ..Wanted::of(&file.bgp()?, &[])
        };
        let mut state = file.state(self.seed);
        state
            .announcements
            .extend(self.failover.announcements(&routers));
        let changes = Arc::new(Changes::whole(state));
        self.dataplane.set_has_partner(!routers.is_empty());
        let next = Generation(self.dataplane.generation().0 + 1);
        let open = routers.iter().flat_map(RouterSettings::open_vips);
        let formerly_open = self.dataplane.set_open_vips(open.collect());
        let applied = self.dataplane.apply(changes, next).await.map_err(|error| {
            self.dataplane.set_open_vips(formerly_open);
            // What the file's own check lets pass and the dataplane does not has no line.
            anyhow::anyhow!("{}: {}", self.path.display(), error_chain(&error))
        })?;
        self.bgp.follow(routes);
        let sync = file.sync(self.seed);
        let configured = self.failover.configure(routers, sync).await;
        configured.context("cannot start the virtual routers")?;
        let (services, actions) = (file.service_count(), applied.actions);
        tracing::info!(generation = %next, services, actions, "the file is in force");
        Ok(())
    }
}
