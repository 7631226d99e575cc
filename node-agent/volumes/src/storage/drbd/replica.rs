//! The node's copy of one volume: observes it, asks the rules, and does what they say.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::storage::copies::{Assignment, CopyStatus, Disk};
use fairlead_copies::node::{self, Kernel, Link, Step, View};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use super::memory::Memory;
use super::plan::{self, Beginning, Connection};
use super::resource::{self, Refusal, Resource};
use super::status::Status;
use super::{NO_FENCING_FILE, Replication, Tended, Usage};

const RANDOM_ID: &str = "/proc/sys/kernel/random/uuid";
/// A pass ends after so many steps, so that its caller can report.
const STEPS_MAX: usize = 12;
/// Without an event, the kernel is read again after this long.
const STATUS_AGE_MAX: Duration = Duration::from_secs(15);
/// The pause before an attachment, a connection or a promotion is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The same for a disk that has failed while it was attached, as in a full pool.
const FAILED_DISK_PAUSE: Duration = Duration::from_secs(30);
/// The same for differences that a resync has left.
const FIX_PAUSE: Duration = Duration::from_secs(600);
/// How long a freeze may last without a call. The kernel does not repeat one that has failed.
const UNASKED_MAX: Duration = Duration::from_secs(5);
/// A longer freeze ends the pods. They could serve what they have read, while another node has taken over.
const FROZEN_MAX: Duration = Duration::from_secs(20);
/// How long steps may fail before that is a `problem`. A new volume with a problem is given up.
const FAILING_MAX: Duration = Duration::from_secs(10);
/// The same for a peer that does not answer.
const APART_MAX: Duration = Duration::from_secs(60);

pub(super) struct Replica {
    resource: Resource,
    assignment: Assignment,
    usage: Usage,
    memory: Memory,
    /// What its file holds.
    saved: Option<Memory>,
    /// `None` while the resource is down.
    status: Option<Status>,
    /// When that was read, and in which epoch. `None` after a command.
    read: Option<(Instant, u64)>,
    calls: BTreeSet<String>,
    /// Drawn after all `calls` had begun.
    call: Option<String>,
    /// Yields the outcome of a running promotion.
    promotion: Option<oneshot::Receiver<Result<(), Refusal>>>,
    /// Why the last promotion has failed.
    refusal: Option<String>,
    /// Why the last attachment has failed.
    disk_error: Option<String>,
    /// The last epoch in which the kernel has refused the disk.
    refused_in: Option<u64>,
    /// The epoch in which a running comparison has begun.
    verifying_in: Option<u64>,
    last: Attempts,
    since: Spells,
}

/// When each of these has last happened.
#[derive(Default)]
struct Attempts {
    attach: Timer,
    connect: Timer,
    refusal: Timer,
    fix: Timer,
    /// The response to a promotion of a former agent, which may call again.
    inherited: Timer,
}

/// Since when each of these has held.
#[derive(Default)]
struct Spells {
    unasked: Timer,
    frozen: Timer,
    failing: Timer,
    apart: Timer,
}

#[derive(Default)]
struct Timer(Option<Instant>);

impl Timer {
    fn start(&mut self) {
        self.0 = Some(Instant::now());
    }

    fn is_within(&self, span: Duration) -> bool {
        self.0.is_some_and(|start| start.elapsed() < span)
    }

    /// Whether a condition has held at every call for `span`.
    fn has_held(&mut self, holds: bool, span: Duration) -> bool {
        self.0 = holds.then(|| self.0.unwrap_or_else(Instant::now));
        holds && !self.is_within(span)
    }
}

impl Replica {
    pub(super) fn new(root: &Path, assignment: &Assignment) -> Self {
        let resource = Resource::of(assignment);
        let uid = assignment.volume.metadata.uid.as_deref();
        Self {
            memory: Memory::load(root, &resource.name, uid.unwrap_or_default()),
            resource,
            assignment: assignment.clone(),
            usage: Usage::default(),
            saved: None,
            status: None,
            read: None,
            calls: BTreeSet::new(),
            call: None,
            promotion: None,
            refusal: None,
            disk_error: None,
            refused_in: None,
            verifying_in: None,
            last: Attempts::default(),
            since: Spells::default(),
        }
    }

    pub(super) async fn tend(
        &mut self,
        host: &Replication,
        assignment: &Assignment,
        usage: Usage,
        copy: &mut CopyStatus,
    ) -> Tended {
        if assignment.volume.metadata.uid != self.assignment.volume.metadata.uid {
            *self = Self::new(&host.root, assignment);
        }
        self.assignment.clone_from(assignment);
        self.usage = usage;
        self.memory.epoch = self.memory.epoch.max(self.epoch());
        // A full disk must not keep a volume frozen.
        let saved = self.save(host).await;
        let (mut tended, error) = match self.pass(host, copy).await {
            Ok(tended) => (tended, saved.err()),
            Err(error) => (Tended::default(), Some(error)),
        };
        let is_frozen = self.kernel().is_some_and(|kernel| kernel.is_frozen);
        tended.ends_pods |= self.since.frozen.has_held(is_frozen, FROZEN_MAX);
        self.describe(copy);
        copy.problem = self.problem(host, error).unwrap_or_default();
        tended
    }

    pub(super) async fn may_mount(
        &mut self,
        host: &Replication,
        asked: &Assignment,
    ) -> Result<(), String> {
        if self.epoch() < asked.volume.status.epoch {
            return Err("the node has not followed the volume's record yet".to_owned());
        }
        host.prepare().await?;
        self.observe(host).await?;
        node::may_mount(&self.view(&host.node))
    }

    /// Takes steps until the copy must wait for something.
    async fn pass(&mut self, host: &Replication, copy: &mut CopyStatus) -> Result<Tended, String> {
        host.prepare().await?;
        let mut tended = Tended::default();
        for _ in 0..STEPS_MAX {
            self.observe(host).await?;
            self.follow_verify(copy);
            // Before the rules, because such a peer can keep them busy for ever.
            if let Some(stale) = self.stale_connection(&host.node) {
                let Err(error) = resource::disconnect(&stale, true).await else {
                    self.read = None;
                    continue;
                };
                tracing::warn!(
                    volume = self.resource.name,
                    error,
                    "cannot end a connection"
                );
            }
            let step = self.next(host);
            if !self.perform(host, step, copy, &mut tended).await? {
                break;
            }
        }
        Ok(tended)
    }

    /// Lists the calls, and only then reads the kernel, so that its state is not older than any of them.
    async fn observe(&mut self, host: &Replication) -> Result<(), String> {
        self.follow_promotion();
        let calls = host.calls.of(&self.resource.name);
        if !calls.is_subset(&self.calls) {
            self.call = None;
        }
        self.calls = calls;
        let has_changed = host.events.take(&self.resource.name) || !self.calls.is_empty();
        let is_busy = |it: Kernel| matches!(it.link, Link::Syncing | Link::Verifying);
        let epoch = self.epoch();
        let is_fresh =
            |(time, then): (Instant, u64)| then == epoch && time.elapsed() < STATUS_AGE_MAX;
        if has_changed || self.kernel().is_some_and(is_busy) || !self.read.is_some_and(is_fresh) {
            self.read = None;
            self.status = self.resource.status().await?;
            self.read = Some((Instant::now(), epoch));
        }
        Ok(())
    }

    /// The connection to end now. Calls come first, because a command may wait for their responses.
    fn stale_connection(&self, node: &str) -> Option<Connection> {
        let (held, link) = (self.memory.connection.as_ref()?, self.kernel()?.link);
        let is_free = self.calls.is_empty() && !self.is_promoting() && !self.is_rolled_back();
        (is_free && held.is_stale(&self.assignment, node, link)).then(|| held.clone())
    }

    fn is_promoting(&self) -> bool {
        self.promotion.is_some() || self.last.inherited.is_within(RETRY_PAUSE)
    }

    fn next(&self, host: &Replication) -> Step {
        if !self.calls.is_empty() && host.root.join(NO_FENCING_FILE).exists() {
            return Step::Respond { may_go_on: true };
        }
        let mut view = self.view(&host.node);
        let step = node::next(&view);
        let may_connect = || !self.last.connect.is_within(RETRY_PAUSE) && self.route(host).is_ok();
        if !matches!(step, Step::Connect { .. }) || may_connect() {
            return step;
        }
        // The later steps must not wait for a connection that cannot be tried now.
        if let Some(kernel) = &mut view.kernel {
            kernel.link = Link::Connecting;
        }
        node::next(&view)
    }

    /// Returns whether another step may follow at once.
    async fn perform(
        &mut self,
        host: &Replication,
        step: Step,
        copy: &CopyStatus,
        tended: &mut Tended,
    ) -> Result<bool, String> {
        let attach_pause = match self.disk_error {
            Some(_) => RETRY_PAUSE,
            None => FAILED_DISK_PAUSE,
        };
        let done = match step {
            Step::Ask(request) => {
                tended.request = Some(request);
                return Ok(false);
            }
            Step::EndPods => {
                tended.ends_pods = true;
                return Ok(false);
            }
            Step::DrawCall => self.draw_call(),
            Step::Respond { may_go_on } => self.respond(host, may_go_on),
            Step::Promote { by_force } => return self.promote(host, by_force),
            // A command would wait for the promotion, and that may wait for this task's response.
            _ if self.is_promoting() => return Ok(false),
            Step::Wait => return self.keep_up(host, copy).await,
            Step::Up => self.resource.up().await,
            Step::Attach if self.last.attach.is_within(attach_pause) => {
                let lost = "DRBD has given up the thin volume after an error: see `netctl volume pools`, and the node's `dmesg`";
                return Err(self.disk_error.clone().unwrap_or_else(|| lost.to_owned()));
            }
            Step::Attach => {
                self.attach(host).await;
                Ok(())
            }
            Step::Connect { discards } => self.connect(host, discards).await,
            Step::Demote => self.resource.demote().await,
            Step::Detach => self.resource.detach().await,
            Step::ResumeIo => self.resource.resume().await,
            Step::Down => {
                self.last.attach = Timer::default();
                host.take_down(&self.resource.name).await
            }
        };
        self.read = None;
        let (volume, epoch) = (self.resource.name.as_str(), self.epoch());
        let error = done.as_ref().err();
        tracing::info!(volume, epoch, ?step, error, "a copy has taken a step");
        done.map(|()| true)
    }

    fn draw_call(&mut self) -> Result<(), String> {
        let id = fs::read_to_string(RANDOM_ID);
        let id = id.map_err(|error| format!("cannot read {RANDOM_ID}: {error}"))?;
        self.call = Some(id.trim().to_owned());
        Ok(())
    }

    fn respond(&mut self, host: &Replication, may_go_on: bool) -> Result<(), String> {
        if self.promotion.is_none() && self.kernel().is_some_and(|it| !it.is_primary) {
            self.last.inherited.start();
        }
        (self.call, self.since.unasked) = (None, Timer::default());
        host.calls.respond(&self.calls, may_go_on)
    }

    /// The rules decide what follows from a failure.
    async fn attach(&mut self, host: &Replication) {
        let size_bytes = self.assignment.volume.spec.size_bytes;
        let attached = match self.resource.fit_metadata(&host.lvm, size_bytes).await {
            Ok(()) => self.resource.attach().await,
            failed => failed,
        };
        self.last.attach.start();
        self.disk_error = attached.err();
        if let Some(error) = &self.disk_error {
            tracing::warn!(volume = self.resource.name, error, "cannot attach a copy");
            self.refused_in = Some(self.epoch());
        }
    }

    async fn connect(&mut self, host: &Replication, discards: bool) -> Result<(), String> {
        let connection = self.route(host)?;
        // First, or a restarted agent could not name the connection that it must end.
        self.memory.connection = Some(connection.clone());
        let _reported_by_the_next_pass = self.save(host).await;
        self.last.connect.start();
        let secret = &self.assignment.secret;
        self.resource.connect(&connection, secret, discards).await
    }

    /// Begins a promotion, unless one runs. It runs beside the passes, because it waits for their responses.
    fn promote(&mut self, host: &Replication, by_force: bool) -> Result<bool, String> {
        if self.promotion.is_none() && !self.last.refusal.is_within(RETRY_PAUSE) {
            let (resource, events) = (self.resource.clone(), Arc::clone(&host.events));
            let (sender, receiver) = oneshot::channel();
            tracing::info!(volume = resource.name, by_force, "promoting a copy");
            tokio::spawn(async move {
                let _may_be_removed = sender.send(resource.promote(by_force).await);
                events.note(&resource.name);
            });
            self.promotion = Some(receiver);
        }
        self.refusal.clone().map_or(Ok(false), Err)
    }

    fn follow_promotion(&mut self) {
        self.refusal = match self.promotion.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(Ok(Ok(())) | Err(TryRecvError::Closed)) => None,
            Some(Ok(Err(Refusal::Other(error)))) => Some(error),
            Some(Ok(Err(Refusal::Disk))) => {
                self.refused_in = Some(self.epoch());
                Some("the copy may lack writes: bring the other node back, or see `netctl volume promote`".to_owned())
            }
        };
        (self.promotion, self.read) = (None, None);
        if let Some(error) = &self.refusal {
            tracing::warn!(volume = self.resource.name, error, "cannot promote a copy");
            self.last.refusal.start();
        }
    }

    /// The work that waits until the rules want nothing. Returns whether it has done any.
    async fn keep_up(&mut self, host: &Replication, copy: &CopyStatus) -> Result<bool, String> {
        let Some(status) = self.status.filter(|_| !self.is_rolled_back()) else {
            return Ok(false);
        };
        let (kernel, volume) = (status.kernel, &self.assignment.volume);
        let is_chosen = volume.status.primary == host.node;
        let is_unasked = kernel.is_frozen && self.calls.is_empty() && is_chosen;
        let must_call = self.since.unasked.has_held(is_unasked, UNASKED_MAX);
        let held = self.memory.connection.as_ref();
        let held = held.filter(|_| kernel.link != Link::StandAlone);
        let beginning = plan::beginning(volume, &host.node, &kernel);
        let may_verify = self.leads_at_rest(&host.node) && volume.confirmed_bytes() > 0;
        let done = if let Some(held) = held.filter(|_| must_call) {
            self.since.unasked = Timer::default();
            resource::disconnect(held, true).await
        } else if beginning == Some(Beginning::Own) {
            return self.promote(host, true);
        } else if beginning == Some(Beginning::Equal) {
            self.resource.skip_first_sync().await
        } else if let Some(held) = held.filter(|_| kernel.is_primary && self.must_fix(&host.node)) {
            // The next connection copies the blocks that differ from the primary.
            self.last.fix.start();
            resource::disconnect(held, false).await
        } else if may_verify && plan::is_verify_due(volume, copy, Timestamp::now()) {
            let begun = self.resource.verify().await;
            self.verifying_in = begun.is_ok().then_some(volume.status.epoch);
            begun
        } else {
            // The primary grows only as far as this copy's metadata reaches.
            if kernel.is_connected() {
                let size_bytes = volume.spec.size_bytes;
                self.resource.fit_metadata(&host.lvm, size_bytes).await?;
            }
            return Ok(false);
        };
        self.read = None;
        done.map(|()| true)
    }

    /// Notes the result of a comparison that nothing has interrupted.
    fn follow_verify(&mut self, copy: &mut CopyStatus) {
        let epoch = self.epoch();
        if self.status.is_some_and(|status| status.is_verifier) {
            self.verifying_in.get_or_insert(epoch);
        } else if self.verifying_in.take() == Some(epoch)
            && let Some(status) = self.status.filter(Status::is_at_rest)
        {
            // The record keeps whole seconds.
            let now = Timestamp::from_second(Timestamp::now().as_second());
            copy.verified_time = now.ok().map(Time);
            copy.out_of_sync_bytes = status.out_of_sync_bytes;
        }
    }

    fn describe(&self, copy: &mut CopyStatus) {
        let kernel = self.kernel();
        copy.epoch = self.memory.epoch;
        copy.disk = kernel.map_or(Disk::Diskless, |kernel| kernel.disk);
        copy.is_primary = kernel.is_some_and(|kernel| kernel.is_primary);
        copy.is_connected = kernel.is_some_and(|kernel| kernel.is_connected());
        copy.synced_percent = self.status.and_then(|status| status.synced_percent());
        let verifier = self.status.filter(|status| status.is_verifier);
        copy.verified_percent = verifier.map(|_| self.resource.verified_percent());
        let own = copy.verified_time.as_ref().map(|time| time.0);
        if own < plan::verified_time(&self.assignment.volume, copy) {
            copy.out_of_sync_bytes = 0;
        }
    }

    /// `error` is that of this pass.
    fn problem(&mut self, host: &Replication, error: Option<String>) -> Option<String> {
        if self.is_rolled_back() {
            return Some(format!(
                "the node has seen epoch {}, so the control plane was restored: choose the copy that goes on by `netctl volume promote`",
                self.memory.epoch
            ));
        }
        // Also while it is connected, so that the network knows of the volume before encryption begins.
        let route = self.route(host);
        let is_apart = self.kernel().is_some_and(|kernel| !kernel.is_connected());
        let is_lost = self.since.apart.has_held(is_apart, APART_MAX);
        let error = error.or_else(|| route.clone().err().filter(|_| is_apart));
        if self.since.failing.has_held(error.is_some(), FAILING_MAX) {
            return error;
        }
        let peer = route.ok().filter(|_| is_lost)?.peer;
        Some(format!(
            "no connection to the other copy at {peer}: if its node runs, open TCP port {} on both nodes",
            peer.port()
        ))
    }

    /// The connection that may be made now.
    fn route(&self, host: &Replication) -> Result<Connection, String> {
        let connection = Connection::of(&self.assignment, &host.node)?;
        if let Some(check) = host.path_check.get() {
            check(connection.peer)?;
        }
        Ok(connection)
    }

    async fn save(&mut self, host: &Replication) -> Result<(), String> {
        if self.saved.as_ref() != Some(&self.memory) {
            self.memory.save(&host.root, &self.resource.name).await?;
            self.saved = Some(self.memory.clone());
        }
        Ok(())
    }

    fn view<'a>(&'a self, node: &'a str) -> View<'a> {
        let is_wanted = self.assignment.is_wanted || self.usage.needs_device;
        View {
            node,
            volume: &self.assignment.volume,
            kernel: self.kernel(),
            is_wanted: is_wanted || self.must_fix(node),
            is_mounted: self.usage.is_mounted,
            has_calls: !self.calls.is_empty(),
            call: self.call.as_deref(),
            was_refused: self.refused_in == Some(self.epoch()),
            highest_epoch: self.memory.epoch,
        }
    }

    fn leads_at_rest(&self, node: &str) -> bool {
        let volume = &self.assignment.volume;
        let is_at_rest = self.status.is_some_and(|status| status.is_at_rest());
        is_at_rest && volume.status.primary == node && volume.is_settled()
    }

    /// Whether a comparison has found differences. Only a promoted copy can overwrite them.
    fn must_fix(&self, node: &str) -> bool {
        let differs = self.status.is_some_and(|it| it.out_of_sync_bytes > 0);
        differs && self.leads_at_rest(node) && !self.last.fix.is_within(FIX_PAUSE)
    }

    fn is_rolled_back(&self) -> bool {
        self.epoch() < self.memory.epoch
    }

    fn epoch(&self) -> u64 {
        self.assignment.volume.status.epoch
    }

    fn kernel(&self) -> Option<Kernel> {
        self.status.map(|status| status.kernel)
    }
}

#[cfg(test)]
mod tests;
