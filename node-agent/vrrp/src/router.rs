//! Runs one virtual router: feeds its machine with packets, timers and the interfaces' state.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep_until};

use crate::advertisement::{self, GROUP_V4, GROUP_V6, Packet};
use crate::machine::{Action, Flows, Machine, State};
use crate::settings::{RouterKey, RouterSettings};
use crate::socket::{Origin, Socket};
use crate::sync::Completions;

/// The time between two looks at the interfaces.
const INTERFACES_PERIOD: Duration = Duration::from_millis(250);
/// The least time between two warnings about packets. Any host of the segment can cause them.
const WARNING_PAUSE: Duration = Duration::from_secs(60);
/// The most packets that are read before the timer gets its turn.
const BURST_MAX: usize = 256;

pub(crate) type Statuses = BTreeMap<RouterKey, Status>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    /// Whether this machine should answer for the addresses.
    pub(crate) holds: bool,
    pub(crate) is_master: bool,
    pub(crate) is_faulty: bool,
    /// Counts [`Action::Announce`].
    pub(crate) announcements: u64,
    pub(crate) takeovers: u64,
    pub(crate) refusals: u64,
}

pub(crate) enum Command {
    Change(RouterSettings),
    Leave,
}

pub(crate) struct Router {
    machine: Machine,
    socket: Option<Socket>,
    status: Status,
    statuses: watch::Sender<Statuses>,
    completions: watch::Receiver<Completions>,
    /// The state and the fault in the log's last lines.
    logged: State,
    fault: Option<String>,
    warned_at: Option<Instant>,
}

impl Router {
    pub(crate) fn new(
        settings: RouterSettings,
        holds: bool,
        statuses: watch::Sender<Statuses>,
        completions: watch::Receiver<Completions>,
    ) -> Self {
        Self {
            machine: Machine::new(settings, holds, Instant::now()),
            socket: None,
            status: Status::default(),
            statuses,
            completions,
            logged: State::Fault,
            fault: None,
            warned_at: None,
        }
    }

    /// Returns after [`Command::Leave`] has been carried out, or at once when `commands` closes.
    pub(crate) async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut turn = interval(INTERFACES_PERIOD);
        turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.machine.state() != State::Left {
            let deadline = self.machine.deadline();
            tokio::select! {
                command = commands.recv() => match command {
                    Some(Command::Change(settings)) => self.machine.settings = settings,
                    Some(Command::Leave) => self.step(Machine::leave),
                    None => return self.step(Machine::leave),
                },
                Ok(packet) = receive(self.socket.as_ref()) => self.hear(&packet),
                _ = turn.tick() => self.follow_interfaces(),
                () = sleep_until(deadline.unwrap_or_else(Instant::now).into()), if deadline.is_some() => {}
            }
            // After a stall of this thread, the master's advertisements wait in the socket.
            for _ in 0..BURST_MAX {
                match self.socket.as_ref().map(Socket::try_receive) {
                    Some(Ok(packet)) => self.hear(&packet),
                    Some(Err(_)) | None => break,
                }
            }
            self.step(Machine::tick);
            self.publish();
        }
    }

    fn follow_interfaces(&mut self) {
        match self.keep_socket() {
            Ok(()) => {
                self.fault = None;
                self.machine.link_up(Instant::now());
            }
            Err(fault) => {
                if self.fault.as_ref() != Some(&fault) {
                    let router = self.machine.settings.id;
                    tracing::warn!(router, fault, "this machine cannot be the master");
                }
                self.fault = Some(fault);
                self.step(|machine, _| machine.link_down());
                self.socket = None;
            }
        }
    }

    fn keep_socket(&mut self) -> Result<(), String> {
        let settings = &self.machine.settings;
        let origin = Origin::find(settings)?;
        if self.socket.as_ref().map(|socket| socket.origin) != Some(origin) {
            let opened = Socket::open(&settings.interface, origin);
            self.socket = Some(opened.map_err(|error| format!("no socket for VRRP: {error}"))?);
        }
        Ok(())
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

    fn publish(&mut self) {
        let state = self.machine.state();
        if std::mem::replace(&mut self.logged, state) != state {
            self.status.takeovers += u64::from(state == State::Master);
            log_role(&self.machine.settings, state);
        }
        let new = Status {
            holds: self.machine.holds(),
            is_master: state == State::Master,
            is_faulty: self.fault.is_some(),
            ..self.status
        };
        let key = self.machine.settings.key();
        // Only changes that concern the dataplane wake the agent.
        self.statuses.send_if_modified(|statuses| {
            statuses.get_mut(&key).is_some_and(|status| {
                let old = std::mem::replace(status, new);
                (old.holds, old.announcements) != (new.holds, new.announcements)
            })
        });
    }
}

/// Routers can share an id, so the line also has the interface and the VIPs.
fn log_role(settings: &RouterSettings, state: State) {
    let role = match state {
        State::Master => "is the master",
        State::Backup => "is a backup",
        State::Leaving => "has resigned",
        State::Fault | State::Left => return,
    };
    tracing::info!(
        router = settings.id,
        interface = settings.interface.as_str(),
        priority = settings.priority,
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
