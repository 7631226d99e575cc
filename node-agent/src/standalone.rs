//! A balancer without a control plane: services and their real servers come from one file, which is
//! read again when it changes. What becomes of them is the same as what a control plane would send.

mod bgp;
mod check;
mod compile;
mod failover;
mod field;
mod file;
mod floods;
mod ids;
pub(crate) mod import;
mod metrics_port;
mod problem;
mod watch;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context;
use fairlead_api::{Generation, NodeName, error_chain};
use fairlead_bgp::Speaker;
use fairlead_dataplane::{Dataplane, Tc};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::desired::Changes;
use fairlead_vrrp::Failover;
use tokio::signal::unix::{SignalKind, signal};

use self::{
    check::check,
    compile::compile,
    field::Seed,
    file::{File, Invalid, Node},
    metrics_port::MetricsPort,
    watch::Watch,
};
use crate::{bgp::Bgp, health, socket, view::Views};

/// Balances as the file at `path` says until told to stop. Traffic outlives it.
pub(crate) async fn run(path: &Path) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hang_up = signal(SignalKind::hangup())?;

    let (text, file) = read(path)?;
    let node = file.node.value.clone();
    fairlead_config::create_private(std::slice::from_ref(&node.state_dir))?;
    let seed = seed(&node)?;
    let dataplane = Dataplane::open(node.dataplane()).await;
    let dataplane = Arc::new(dataplane.context("cannot open the dataplane")?);
    tokio::spawn(fairlead_dataplane::return_unused_memory());
    let listener = socket::bind(&node.socket()).context("cannot bind the agent's socket")?;
    let watch = Watch::new(path).with_context(|| format!("cannot watch {}", path.display()))?;
    let failover = Failover::new(Arc::clone(&dataplane), node.name.clone());
    let addresses = [node.address].into_iter().chain(node.other_address);
    let bgp = Arc::new(Bgp::open(
        node.bgp_folder(),
        addresses.collect(),
        Arc::clone(&dataplane),
    ));
    let mut balancer = Balancer {
        bgp: Arc::clone(&bgp),
        path: path.to_owned(),
        dataplane: Arc::clone(&dataplane),
        metrics_port: MetricsPort::new(
            Arc::clone(&dataplane),
            failover.metrics(),
            Arc::clone(&bgp),
        ),
        failover,
        watch,
        seed,
        node,
        text,
    };
    balancer.take(&file).await?;
    // Who announces what is the file's to say: nobody else knows better.
    dataplane.set_in_session(true);
    tracing::info!(
        node = balancer.node.name,
        services = file.services.len(),
        "balancing"
    );

    // Logged, and there is nobody else to be told.
    let tell = |_event| {};
    let record = balancer.node.state_dir.join("unhealthy");
    let health = health::follow(Arc::clone(&dataplane), record, bgp.judged(), tell);
    let views = Views {
        dataplane: Arc::clone(&dataplane),
        bgp: Arc::clone(&bgp),
        dns: None,
        flow_history: None,
        images: None,
        proxy: None,
        failover: Some(balancer.failover.metrics()),
    };
    let serving = socket::serve(listener, views);
    let announcing = bgp.keep();
    tokio::pin!(serving, health, announcing);
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            () = &mut serving => break,
            () = &mut health => break,
            () = balancer.failover.changed() => balancer.failover.announce().await,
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
    tracing::info!("stopped; traffic goes on");
    Ok(())
}

/// Says whether the file at `path` would be taken.
pub(crate) fn try_out(path: &Path) -> anyhow::Result<()> {
    let (_, file) = read(path)?;
    try_plan(path, &file)?;
    println!("{}: fine, {} services", path.display(), file.services.len());
    Ok(())
}

/// Applies the rules of the plan, which come after those of the file.
fn try_plan(path: &Path, file: &File) -> anyhow::Result<()> {
    bgp::wanted(path, file)?;
    let seed = Seed([0; 16]);
    let changes = Changes::whole(compile(file, seed));
    let own = NodeName::new(&file.node.value.name);
    fairlead_plan::desired::Desired::default()
        .advance(&changes, &own)
        .with_context(|| format!("{}", path.display()))?;
    Ok(())
}

/// Removes everything that a balancer with the file at `path` made, but for its state directory.
pub(crate) async fn cleanup(path: &Path) -> anyhow::Result<()> {
    let (_, file) = read(path)?;
    Speaker::stop(&file.node.value.bgp_folder())
        .await
        .context("cannot stop the BGP speaker")?;
    Dataplane::destroy(&file.node.value.dataplane())
        .await
        .context("cannot remove the dataplane")?;
    eprintln!("The machine is clean: no program, map or route of ours is left.");
    Ok(())
}

/// A file in force, and what it is compared with when it changes.
struct Balancer {
    path: PathBuf,
    dataplane: Arc<Dataplane>,
    bgp: Arc<Bgp>,
    metrics_port: MetricsPort,
    failover: Failover,
    watch: Watch,
    seed: Seed,
    node: Node,
    text: String,
}

impl Balancer {
    /// Puts the file in force as it is now. If it cannot be, the one before stays in force.
    async fn reload(&mut self) {
        let (text, file) = match read(&self.path) {
            Ok(read) => read,
            Err(error) => {
                tracing::error!(
                    error = format!("{error:#}"),
                    "the file is refused, what was in force stays so"
                );
                return;
            }
        };
        if text == self.text {
            return;
        }
        if let Err(error) = self.take(&file).await {
            tracing::error!(
                error = format!("{error:#}"),
                "the file is refused, what was in force stays so"
            );
            return;
        }
        self.text = text;
    }

    async fn take(&mut self, file: &File) -> anyhow::Result<()> {
        for named in [floods::paths(&self.path, file), bgp::password_files(file)].concat() {
            let watched = self.watch.add(&named);
            watched.with_context(|| format!("cannot watch {}", named.display()))?;
        }
        if file.node.value != self.node {
            return Err(Invalid {
                path: self.path.clone(),
                line: file.node.referenced.line(),
                column: file.node.referenced.column(),
                field: "node".to_owned(),
                problem: "changes take a restart, which costs no packet".to_owned(),
            }
            .into());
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

    async fn move_metrics_port(&mut self, file: &File) -> Result<(), Invalid> {
        let address = file.metrics.as_ref().map(|metrics| metrics.value);
        match (self.metrics_port.move_to(address).await, &file.metrics) {
            (Err(error), Some(metrics)) => Err(Invalid {
                path: self.path.clone(),
                line: metrics.referenced.line(),
                column: metrics.referenced.column(),
                field: "metrics".to_owned(),
                problem: format!(
                    "cannot listen at {}: {error}; name a free port at an address of this machine",
                    metrics.value
                ),
            }),
            // Closing cannot fail.
            (Ok(()), _) | (_, None) => Ok(()),
        }
    }

    async fn apply(&mut self, file: &File) -> anyhow::Result<()> {
        let routes = bgp::wanted(&self.path, file)?;
        let routers = failover::routers(file);
        let mut state = compile(file, self.seed);
        state
            .announcements
            .extend(self.failover.announcements(&routers));
        let changes = Arc::new(Changes::whole(state));
        self.dataplane.set_has_partner(!routers.is_empty());
        let next = Generation(self.dataplane.generation().0 + 1);
        let applied = self.dataplane.apply(changes, next).await.map_err(|error| {
            // What the file's own check lets pass and the dataplane does not has no line.
            anyhow::anyhow!("{}: {}", self.path.display(), error_chain(&error))
        })?;
        self.bgp.follow(routes);
        let sync = failover::sync(file, self.seed);
        let configured = self.failover.configure(routers, sync).await;
        configured.context("cannot start the virtual routers")?;
        let (services, actions) = (file.services.len(), applied.actions);
        tracing::info!(generation = %next, services, actions, "the file is in force");
        Ok(())
    }
}

impl Node {
    fn dataplane(&self) -> fairlead_dataplane::Config {
        fairlead_dataplane::Config {
            node_name: NodeName::new(&self.name),
            address: self.address,
            other_address: self.other_address,
            shared_addresses: self.shared_addresses.clone(),
            uplinks: self.uplinks.clone(),
            bpffs: self.bpffs.clone(),
            cgroup: self.cgroup.clone(),
            tc: Tc::of_kernel(),
            xdp: self.xdp,
            state_dir: self.state_dir.clone(),
            capacities: self.flows.capacities(Capacities {
                // A balancer has no pods.
                has_history: false,
                ..fairlead_dataplane::default_capacities()
            }),
            flow_limits: self.flows.limits(),
            tunnel_sources: Vec::new(),
        }
    }

    /// The BGP speaker's socket and settings. They must not survive a reboot, so they are not in `state_dir`.
    fn bgp_folder(&self) -> PathBuf {
        let owner = self.state_dir.to_string_lossy();
        format!("/run/fairlead-bgp-{}", ids::assign([&*owner])[&*owner]).into()
    }

    /// Where `netctl --socket` finds this agent.
    fn socket(&self) -> PathBuf {
        self.state_dir.join("agent.sock")
    }
}

/// The file at `path`, and a text that changes whenever that file, a list or a password does.
fn read(path: &Path) -> anyhow::Result<(String, File)> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut file = File::parse(path, &text)?;
    check(path, &file)?;
    let lists = floods::load(path, &mut file)?;
    let passwords = bgp::password_files(&file).into_iter();
    let passwords = Vec::from_iter(passwords.map(|path| fs::read(path).ok()));
    Ok((format!("{text}{lists}{passwords:?}"), file))
}

/// The seed that the file gives, else one of this balancer's own, made once.
fn seed(node: &Node) -> anyhow::Result<Seed> {
    if let Some(seed) = node.hash_seed {
        return Ok(seed);
    }
    let path = node.state_dir.join("hash-seed");
    if path.exists() {
        let text = fairlead_config::read(&path)?;
        return Seed::parse(text.trim())
            .with_context(|| format!("{} is damaged: remove it", path.display()));
    }
    let seed = Seed(rand::random());
    fairlead_config::write_private(&path, &format!("{}\n", seed.to_text()))?;
    Ok(seed)
}
