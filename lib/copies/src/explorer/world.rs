//! The record, two agents and their kernels. Epochs and calls are kept only as far as they can be told apart, so the
//! states are finite.

use fairlead_api::storage::copies::{PoolVolume, Request};

use super::pair::{Calls, Pair, SIDES, Side};
use crate::{
    fixture::{self, EPOCH},
    node::{self, Link, Step, View},
    record,
};

/// A node's present call has the node's name as its id.
const NODES: [&str; 2] = ["a", "b"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The node gets the present record.
    Learn(Side),
    /// The node's last request arrives.
    Take(Side),
    Meet,
    FinishSync,
    /// The agent does its next step.
    Act(Side),
    Mount(Side),
    Write(Side),
    Cut,
    FailOver,
    HandOver,
    /// An old request of the primary arrives.
    Late(Asked),
    PowerCut(Side),
    DiskFails(Side),
    Leave(Side),
    AgentRestarts(Side),
    PodComesOrGoes(Side),
}

/// In the order in which a recovery prefers them.
pub(super) const PROGRESS: [Event; 12] = [
    Event::Learn(0),
    Event::Learn(1),
    Event::Take(0),
    Event::Take(1),
    Event::Meet,
    Event::FinishSync,
    Event::Act(0),
    Event::Act(1),
    Event::Mount(0),
    Event::Mount(1),
    Event::Write(0),
    Event::Write(1),
];

pub(super) const FAULTS: [Event; 16] = [
    Event::Cut,
    Event::FailOver,
    Event::HandOver,
    Event::Late(Asked::Alone),
    Event::Late(Asked::Rejoin),
    Event::Late(Asked::Promoted),
    Event::PowerCut(0),
    Event::PowerCut(1),
    Event::DiskFails(0),
    Event::DiskFails(1),
    Event::Leave(0),
    Event::Leave(1),
    Event::AgentRestarts(0),
    Event::AgentRestarts(1),
    Event::PodComesOrGoes(0),
    Event::PodComesOrGoes(1),
];

/// A safeguard to leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    NoFencing,
    ResumesWithoutDetaching,
    /// As with the handler's exit code 4.
    TrustsReattachedCopy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Asked {
    Alone,
    Rejoin,
    Promoted,
    Decline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Record {
    is_second_primary: bool,
    is_settled: bool,
    are_both_current: bool,
    /// Whether it shows the present call of each node.
    shows_call: [bool; 2],
    /// Whether a later epoch exists.
    is_old: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Agent {
    known: Record,
    has_call: bool,
    sent: Option<Asked>,
    is_wanted: bool,
    is_mounted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    record: Record,
    agents: [Agent; 2],
    pair: Pair,
}

/// The flaw, and each [`Record`] as the rules read it.
pub(super) struct Rules {
    flaw: Option<Flaw>,
    volumes: Vec<PoolVolume>,
}

impl Rules {
    pub(super) fn new(flaw: Option<Flaw>) -> Self {
        let volumes = (0..64_usize).map(|number| {
            let bit = |index: usize| (number >> index) & 1 == 1;
            let [own, other] = [bit(0), !bit(0)].map(|it| NODES[usize::from(it)]);
            let previous = if bit(1) { "" } else { other };
            let current = if bit(2) { "ab" } else { own };
            let mut volume = fixture::volume(&format!("{own}/{previous}/{current}"));
            if let Some(side) = SIDES.into_iter().find(|side| bit(3 + *side)) {
                NODES[side].clone_into(&mut volume.status.call);
            }
            volume.status.epoch -= u64::from(bit(5));
            volume
        });
        let volumes = volumes.collect();
        Self { flaw, volumes }
    }

    fn volume(&self, record: Record) -> &PoolVolume {
        let bits = [
            record.is_second_primary,
            record.is_settled,
            record.are_both_current,
            record.shows_call[0],
            record.shows_call[1],
            record.is_old,
        ];
        let indexed = bits.into_iter().enumerate();
        let number: usize = indexed.map(|(index, bit)| usize::from(bit) << index).sum();
        &self.volumes[number]
    }
}

impl Asked {
    fn request(self, call: &str, epoch: u64) -> Request {
        match self {
            Self::Alone => Request::Alone {
                call: call.to_owned(),
            },
            Self::Rejoin => Request::Rejoin { epoch },
            Self::Promoted => Request::Promoted { epoch },
            Self::Decline => Request::Decline { epoch },
        }
    }
}

impl World {
    /// A pod writes on side 0, and another one waits on side 1.
    pub(super) fn healthy() -> Self {
        let record = Record {
            is_second_primary: false,
            is_settled: true,
            are_both_current: true,
            shows_call: [false; 2],
            is_old: false,
        };
        let agents = [true, false].map(|is_mounted| Agent {
            known: record,
            has_call: false,
            sent: None,
            is_wanted: true,
            is_mounted,
        });
        Self {
            record,
            agents,
            pair: Pair::healthy(),
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        let agent = self.agents[self.primary()];
        let is_whole = self.record.are_both_current && self.pair.is_in_sync();
        is_whole && self.record.is_settled && agent.is_mounted == agent.is_wanted
    }

    /// How an acknowledged write is lost, if one is.
    pub(super) fn loss(&self, rules: &Rules) -> Option<&'static str> {
        let has_every_write = self.pair.0.map(|it| it.has_every_write);
        let serves_old_data = |side: Side| {
            let is_old = |source: Side| !has_every_write[source];
            let may_mount = || node::may_mount(&self.view(side, rules)).is_ok();
            self.pair.source(side).is_some_and(is_old)
                && (self.agents[side].is_mounted || may_mount())
        };
        if has_every_write == [false; 2] {
            Some("no copy has every write")
        } else if serves_old_data(0) || serves_old_data(1) {
            Some("a pod can write to a copy that lacks a write")
        } else {
            None
        }
    }

    pub(super) fn describe(&self, event: Event, rules: &Rules) -> String {
        match event {
            Event::Act(side) => format!("{event:?}: {:?}", self.step(side, rules)),
            _ => format!("{event:?}"),
        }
    }

    /// `None` if the event changes nothing.
    pub(super) fn after(&self, event: Event, rules: &Rules) -> Option<Self> {
        let mut world = *self;
        world.apply(event, rules);
        if world == *self {
            return None;
        }
        world.pair.propagate();
        for side in SIDES {
            let calls = &mut world.pair.0[side].calls;
            let is_new = *calls == Calls::New;
            let is_done = *calls == Calls::None && world.agents[side].known.shows_call[side];
            if is_new {
                *calls = Calls::Waiting;
            }
            if is_new || is_done {
                world.forget_call(side);
            }
        }
        Some(world)
    }

    fn apply(&mut self, event: Event, rules: &Rules) {
        match event {
            Event::Learn(side) => {
                self.agents[side].known = self.record;
                self.agents[side].known.shows_call[1 - side] = false;
            }
            Event::Take(side) => {
                if let Some(asked) = self.agents[side].sent.take() {
                    let request = asked.request(NODES[side], EPOCH);
                    self.change(rules, |it| record::take(it, NODES[side], &request));
                }
            }
            Event::Meet => self.pair.meet(),
            Event::FinishSync => self.pair.finish_sync(),
            Event::Act(side) => self.act(side, rules),
            Event::Mount(side) => {
                let is_due = self.agents[side].is_wanted && !self.agents[side].is_mounted;
                if is_due && self.pair.source(side).is_some() {
                    self.agents[side].is_mounted = node::may_mount(&self.view(side, rules)).is_ok();
                }
            }
            Event::Write(side) => {
                if self.agents[side].is_mounted {
                    self.pair.write(side);
                }
            }
            Event::Cut => self.pair.cut(Link::Connecting),
            Event::FailOver => self.change(rules, record::fail_over),
            Event::HandOver => self.change(rules, record::hand_over),
            Event::Late(asked) => {
                let (node, request) = (NODES[self.primary()], asked.request("late", EPOCH - 1));
                self.change(rules, |it| record::take(it, node, &request));
            }
            Event::PowerCut(side) => {
                self.pair.down(side);
                self.pair.0[side].calls = Calls::None;
                self.agents[side].is_mounted = false;
                self.forget_call(side);
            }
            Event::DiskFails(side) => {
                if self.pair.is_connected() || self.pair.0[side].kernel.is_primary {
                    self.pair.detach(side);
                }
            }
            Event::Leave(side) => self.pair.leave(side),
            Event::AgentRestarts(side) => self.forget_call(side),
            Event::PodComesOrGoes(side) => {
                let agent = &mut self.agents[side];
                (agent.is_wanted, agent.is_mounted) = (!agent.is_wanted, false);
            }
        }
    }

    fn primary(&self) -> Side {
        usize::from(self.record.is_second_primary)
    }

    fn view<'a>(&self, side: Side, rules: &'a Rules) -> View<'a> {
        let (agent, machine) = (self.agents[side], self.pair.0[side]);
        View {
            node: NODES[side],
            volume: rules.volume(agent.known),
            kernel: machine.is_up.then_some(machine.kernel),
            is_wanted: agent.is_wanted,
            is_mounted: agent.is_mounted,
            has_calls: machine.calls != Calls::None,
            call: agent.has_call.then_some(NODES[side]),
            was_refused: false,
            highest_epoch: 0,
        }
    }

    fn step(&self, side: Side, rules: &Rules) -> Step {
        let view = self.view(side, rules);
        match (node::next(&view), rules.flaw) {
            (_, Some(Flaw::NoFencing)) if view.has_calls => Step::Respond { may_go_on: true },
            (Step::Detach, Some(Flaw::ResumesWithoutDetaching)) => Step::ResumeIo,
            (step, _) => step,
        }
    }

    fn act(&mut self, side: Side, rules: &Rules) {
        let is_trusted = rules.flaw == Some(Flaw::TrustsReattachedCopy);
        match self.step(side, rules) {
            Step::Up => self.pair.0[side].is_up = true,
            Step::Attach => self.pair.attach(side, is_trusted),
            Step::Connect { discards } => self.pair.connect(side, discards),
            Step::Promote { .. } => self.pair.promote(side),
            Step::Demote => self.pair.0[side].kernel.is_primary = false,
            Step::DrawCall => {
                self.forget_call(side);
                self.agents[side].has_call = true;
            }
            Step::Respond { may_go_on } => self.pair.respond(side, may_go_on),
            Step::Detach => self.pair.detach(side),
            Step::ResumeIo => self.pair.0[side].kernel.is_frozen = false,
            Step::EndPods => self.agents[side].is_mounted = false,
            Step::Down => self.pair.down(side),
            Step::Ask(request) => {
                let asked = match request {
                    Request::Alone { .. } => Asked::Alone,
                    Request::Rejoin { .. } => Asked::Rejoin,
                    Request::Promoted { .. } => Asked::Promoted,
                    Request::Decline { .. } => Asked::Decline,
                };
                // `Event::Late` stands for those with an old epoch.
                if asked == Asked::Alone || !self.agents[side].known.is_old {
                    self.agents[side].sent = Some(asked);
                }
            }
            Step::Wait => {}
        }
    }

    fn change(&mut self, rules: &Rules, change: impl FnOnce(&mut PoolVolume) -> bool) {
        let mut volume = rules.volume(self.record).clone();
        if !change(&mut volume) {
            return;
        }
        assert!(volume.status.epoch > EPOCH && volume.is_current(&volume.status.primary));
        self.record = Record {
            is_second_primary: volume.status.primary == NODES[1],
            is_settled: volume.is_settled(),
            are_both_current: volume.status.current.len() == 2,
            shows_call: NODES.map(|node| volume.status.call == node),
            is_old: false,
        };
        for agent in &mut self.agents {
            agent.known.is_old = true;
            agent.sent.take_if(|asked| *asked != Asked::Alone);
        }
    }

    /// From now on, the call is just some old one.
    fn forget_call(&mut self, side: Side) {
        self.record.shows_call[side] = false;
        let agent = &mut self.agents[side];
        (agent.has_call, agent.known.shows_call[side]) = (false, false);
        agent.sent.take_if(|asked| *asked == Asked::Alone);
    }
}
