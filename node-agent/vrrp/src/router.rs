//! Runs one virtual router: feeds its machine with packets, timers, the state of what it tracks, and
//! that of its sync group.

use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep_until};

use crate::advertisement::{self, GROUP_V4, GROUP_V6, Packet};
use crate::checks::Results;
use crate::eligibility::Eligibility;
use crate::machine::{Action, Flows, Machine, State};
use crate::settings::{Role, RouterSettings, Tracked};
use crate::socket::{Interfaces, Origin, Socket};
use crate::status::{Siblings, Status, Statuses};
use crate::sync::Completions;

/// The time between two looks at the interfaces.
const INTERFACES_PERIOD: Duration = Duration::from_millis(250);
/// The least time between two warnings about packets. Any host of the segment can cause them.
const WARNING_PAUSE: Duration = Duration::from_secs(60);
/// The most packets that are read before the timer gets its turn.
const BURST_MAX: usize = 256;

pub(crate) enum Command {
    Change(Box<RouterSettings>),
    Leave,
}

pub(crate) struct Router {
    machine: Machine,
    socket: Option<Socket>,
    status: Status,
    statuses: watch::Sender<Statuses>,
    completions: watch::Receiver<Completions>,
    results: watch::Receiver<Results>,
    /// The last eligibility that was known.
    eligibility: Eligibility,
    /// The state in the log's last line.
    logged: State,
    warned_at: Option<Instant>,
}

impl Router {
    pub(crate) fn new(
        settings: RouterSettings,
        holds: bool,
        statuses: watch::Sender<Statuses>,
        completions: watch::Receiver<Completions>,
        results: watch::Receiver<Results>,
    ) -> Self {
        Self {
            machine: Machine::new(settings, holds, Instant::now()),
            socket: None,
            status: Status::default(),
            statuses,
            completions,
            results,
            eligibility: Eligibility::Unknown,
            logged: State::Fault,
            warned_at: None,
        }
    }

    /// Returns after [`Command::Leave`] has been carried out, or at once when `commands` closes.
    pub(crate) async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut turn = interval(INTERFACES_PERIOD);
        turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut statuses = self.statuses.subscribe();
        while self.machine.state() != State::Left {
            let deadline = self.machine.deadline();
            tokio::select! {
                command = commands.recv() => match command {
                    Some(Command::Change(settings)) => self.machine.settings = *settings,
                    Some(Command::Leave) => self.step(Machine::leave),
                    None => return self.step(Machine::leave),
                },
                Ok(packet) = receive(self.socket.as_ref()) => self.hear(&packet),
                _ = turn.tick() => self.examine(),
                Ok(()) = self.results.changed() => self.examine(),
                Ok(()) = statuses.changed(), if self.machine.settings.group.is_some() => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now).into()), if deadline.is_some() => {}
            }
            // After a stall of this thread, the master's advertisements wait in the socket.
            for _ in 0..BURST_MAX {
                match self.socket.as_ref().map(Socket::try_receive) {
                    Some(Ok(packet)) => self.hear(&packet),
                    Some(Err(_)) | None => break,
                }
            }
            let has_fault = self.follow_eligibility_and_group();
            self.step(Machine::tick);
            self.publish(has_fault);
        }
    }

    /// Finds the router's eligibility. While a new check has no result, the former eligibility holds.
    fn examine(&mut self) {
        let eligibility = match self.keep_socket() {
            Ok(interfaces) => Eligibility::of(&self.machine.settings, |subject| match subject {
                Tracked::Interface(name) => Some(interfaces.is_up(name) == Some(true)),
                Tracked::Check(check) => self.results.borrow().get(check).copied(),
            }),
            Err(fault) => {
                // The resignation needs the old socket.
                self.step(|machine, _| machine.fail());
                self.socket = None;
                Eligibility::Fault(fault)
            }
        };
        let router = self.machine.settings.id;
        match &eligibility {
            Eligibility::Unknown => return,
            same if *same == self.eligibility => return,
            Eligibility::Fault(fault) => {
                tracing::warn!(router, fault, "this machine cannot be the master");
            }
            &Eligibility::Priority(priority) => {
                if std::mem::replace(&mut self.machine.priority, priority) != priority {
                    tracing::info!(router, priority, "the priority has changed");
                }
            }
        }
        self.eligibility = eligibility;
    }

    /// Returns whether the router or its group has a fault.
    fn follow_eligibility_and_group(&mut self) -> bool {
        let settings = &self.machine.settings;
        let (key, group) = (settings.key(), settings.group_name());
        let siblings = Siblings::of(&self.statuses.borrow(), &key, group);
        let has_fault = siblings.have_fault || matches!(self.eligibility, Eligibility::Fault(_));
        if has_fault {
            self.step(|machine, _| machine.fail());
        } else if self.eligibility != Eligibility::Unknown {
            self.machine.recover(Instant::now());
        }
        self.step(|machine, now| machine.allow(siblings.are_ready, now));
        has_fault
    }

    fn keep_socket(&mut self) -> Result<Interfaces, String> {
        let settings = &self.machine.settings;
        let interfaces = Interfaces::read()?;
        let origin = Origin::find(settings, &interfaces)?;
        if self.socket.as_ref().map(|socket| socket.origin) != Some(origin) {
            let opened = Socket::open(&settings.interface, origin);
            self.socket = Some(opened.map_err(|error| format!("no socket for VRRP: {error}"))?);
        }
        Ok(interfaces)
    }

    fn hear(&mut self, packet: &Packet) {
        let source = packet.source;
        let own = self.socket.as_ref().map(|socket| socket.origin.address);
        let Some(own) = own.filter(|own| *own != source) else {
            return;
        };
        match advertisement::decode(&self.machine.settings, packet) {
            Ok(None) => {}
            Ok(Some(heard)) => {
                if !heard.has_same_vips {
                    self.warn(
                        source,
                        "it lists other addresses; give all machines the same `vips`",
                    );
                }
                let flows = flows(&self.completions.borrow());
                self.step(|machine, now| machine.hear(heard, source > own, flows, now));
            }
            Err(refusal) => {
                self.status.refusals += 1;
                self.warn(source, &format!("it is ignored: {refusal}"));
            }
        }
    }

    /// Gives the machine an event, and carries out its actions.
    fn step(&mut self, event: impl FnOnce(&mut Machine, Instant) -> Vec<Action>) {
        for action in event(&mut self.machine, Instant::now()) {
            match action {
                Action::Advertise(priority) => self.advertise(priority),
                Action::Announce => self.status.announcements += 1,
            }
        }
    }

    fn advertise(&self, priority: u8) {
        let (settings, Some(socket)) = (&self.machine.settings, &self.socket) else {
            return;
        };
        let group: IpAddr = if settings.is_v4() {
            GROUP_V4.into()
        } else {
            GROUP_V6.into()
        };
        let group = settings.peers.is_empty().then_some(group);
        for to in settings.peers.iter().copied().chain(group) {
            let message = advertisement::encode(settings, priority, socket.origin.address, to);
            if let Err(error) = socket.send(to, &message) {
                // A dead peer or a link that has just failed causes this.
                tracing::debug!(router = settings.id, %to, %error, "an advertisement was not sent");
            }
        }
    }

    fn warn(&mut self, sender: IpAddr, problem: &str) {
        if self
            .warned_at
            .is_none_or(|at| at.elapsed() >= WARNING_PAUSE)
        {
            self.warned_at = Some(Instant::now());
            let router = self.machine.settings.id;
            tracing::warn!(router, %sender, problem, "an advertisement does not fit this router");
        }
    }

    fn publish(&mut self, has_fault: bool) {
        let (machine, status) = (&self.machine, &mut self.status);
        let state = machine.state();
        if std::mem::replace(&mut self.logged, state) != state {
            status.takeovers += u64::from(state == State::Master);
            log_role(machine);
        }
        (status.role, status.is_ready) = match state {
            State::Fault => (has_fault.then_some(Role::Fault), false),
            State::Backup => (Some(Role::Backup), false),
            State::Ready => (Some(Role::Backup), true),
            State::Master => (Some(Role::Master), true),
            // Its siblings are about to leave too, and must keep their roles until then.
            State::Leaving | State::Left => (None, status.is_ready),
        };
        status.priority = machine.priority;
        status.holds = machine.holds();
        status.group = machine.settings.group_name().map(str::to_owned);
        status.has_fault = matches!(self.eligibility, Eligibility::Fault(_));
        let key = machine.settings.key();
        self.statuses.send_if_modified(|statuses| {
            let old = statuses.get_mut(&key);
            old.is_some_and(|old| status.is_news(&std::mem::replace(old, status.clone())))
        });
    }
}

/// Routers can share an id, so the line also has the interface and the VIPs.
fn log_role(machine: &Machine) {
    let settings = &machine.settings;
    let role = match machine.state() {
        State::Master => "is the master",
        State::Backup => "is a backup",
        State::Leaving => "has resigned",
        State::Ready => "waits for the other routers of its group",
        State::Fault | State::Left => return,
    };
    tracing::info!(
        router = settings.id,
        interface = settings.interface.as_str(),
        priority = machine.priority,
        vips = ?settings.vips,
        "this machine {role}"
    );
}

async fn receive(socket: Option<&Socket>) -> io::Result<Packet> {
    match socket {
        Some(socket) => socket.receive().await,
        None => pending().await,
    }
}

fn flows(completions: &Completions) -> Flows {
    if completions.is_empty() {
        return Flows::NotSynced;
    }
    let starts = completions.values().flatten().map(|round| round.start);
    Flows::CompleteAt(starts.max())
}
