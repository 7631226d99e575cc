//! A model of DRBD 8.4 on two machines, with protocol C and `fencing resource-and-stonith`.
//!
//! A handshake and the end of a resync happen on both sides at once. A disk fails only while it can be written, and
//! keeps its content. Source: `drivers/block/drbd/drbd_{state,receiver,nl}.c` in Linux.

use fairlead_api::storage::copies::Disk;

use crate::node::{Kernel, Link};

/// 0 or 1.
pub(super) type Side = usize;
pub(super) const SIDES: [Side; 2] = [0, 1];

const UNATTACHED: Kernel = Kernel {
    is_primary: false,
    disk: Disk::Diskless,
    peer_disk: None,
    is_peer_primary: false,
    link: Link::StandAlone,
    is_frozen: false,
};

/// The calls of `fence-peer` that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Calls {
    None,
    /// The agent has not noticed the last one yet.
    New,
    Waiting,
    /// The kernel will ignore their response, because it has met its peer since.
    Ignored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Machine {
    pub(super) is_up: bool,
    pub(super) kernel: Kernel,
    pub(super) calls: Calls,
    discards: bool,
    /// The disk's state in the metadata.
    stored: Disk,
    /// The metadata says that the peer is old.
    has_outdated_peer: bool,
    /// The metadata has a generation that the peer lacks.
    is_ahead: bool,
    /// The truth, which nobody knows.
    pub(super) has_every_write: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pair(pub(super) [Machine; 2]);

impl Machine {
    pub(super) fn is_attached(&self) -> bool {
        self.kernel.disk != Disk::Diskless
    }

    pub(super) fn is_good(&self) -> bool {
        self.kernel.disk == Disk::UpToDate
    }

    fn knows_peer_is_old(&self) -> bool {
        matches!(
            self.kernel.peer_disk,
            Some(Disk::Inconsistent | Disk::Outdated)
        )
    }

    fn ignore_calls(&mut self) {
        if self.calls != Calls::None {
            self.calls = Calls::Ignored;
        }
    }
}

impl Pair {
    /// Connected and equal. Side 0 is primary.
    pub(super) fn healthy() -> Self {
        let kernel = Kernel {
            disk: Disk::UpToDate,
            link: Link::Connected,
            ..UNATTACHED
        };
        let machine = Machine {
            is_up: true,
            kernel,
            calls: Calls::None,
            discards: false,
            stored: Disk::UpToDate,
            has_outdated_peer: false,
            is_ahead: false,
            has_every_write: true,
        };
        let mut pair = Self([machine; 2]);
        pair.0[0].kernel.is_primary = true;
        pair.propagate();
        pair
    }

    pub(super) fn is_connected(&self) -> bool {
        self.0[0].kernel.is_connected()
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.is_connected() && self.0.iter().all(Machine::is_good)
    }

    /// The side whose data a primary reads and changes; `None` if it can acknowledge nothing.
    pub(super) fn source(&self, side: Side) -> Option<Side> {
        let kernel = self.0[side].kernel;
        let reachable = [Some(side), self.is_connected().then_some(1 - side)];
        let mut reachable = reachable.into_iter().flatten();
        let source = reachable.find(|it| self.0[*it].is_good());
        source.filter(|_| kernel.is_primary && !kernel.is_frozen)
    }

    /// Tells each side of the other, and writes the metadata. It follows every event.
    pub(super) fn propagate(&mut self) {
        for side in SIDES {
            if self.is_connected() {
                let peer = self.0[1 - side].kernel;
                self.0[side].kernel.peer_disk = Some(peer.disk);
                self.0[side].kernel.is_peer_primary = peer.is_primary;
            }
            if let Some(source) = self.source(side).filter(|_| !self.is_in_sync()) {
                self.0[source].is_ahead = true;
            }
            let machine = &mut self.0[side];
            if machine.is_attached() {
                machine.has_outdated_peer = machine.knows_peer_is_old();
                machine.stored = match machine.kernel.disk {
                    Disk::Consistent => Disk::UpToDate,
                    disk => disk,
                };
            }
        }
    }

    pub(super) fn write(&mut self, side: Side) {
        let is_connected = self.is_connected();
        if self.source(side).is_some() {
            for (index, machine) in self.0.iter_mut().enumerate() {
                machine.has_every_write &= machine.is_attached() && (index == side || is_connected);
            }
        }
    }

    /// A copy that has not met its peer is only `Consistent`, unless it knows that the peer is old.
    pub(super) fn attach(&mut self, side: Side, is_trusted: bool) {
        let machine = &mut self.0[side];
        machine.kernel.disk = match machine.stored {
            Disk::UpToDate if !machine.has_outdated_peer && !is_trusted => Disk::Consistent,
            disk => disk,
        };
        machine.kernel.peer_disk = machine.has_outdated_peer.then_some(Disk::Outdated);
        if self.is_connected() && !self.shake_hands(Some(side)) {
            self.cut(Link::StandAlone);
        }
    }

    pub(super) fn connect(&mut self, side: Side, discards: bool) {
        self.0[side].kernel.link = Link::Connecting;
        self.0[side].discards = discards;
    }

    pub(super) fn promote(&mut self, side: Side) {
        let machine = &mut self.0[side];
        if machine.kernel.is_connected() || machine.knows_peer_is_old() {
            machine.kernel.is_primary = !machine.kernel.is_peer_primary;
            machine.discards = false;
        } else {
            machine.calls = Calls::New;
        }
    }

    /// Exit code 5, or 1.
    pub(super) fn respond(&mut self, side: Side, may_go_on: bool) {
        let machine = &mut self.0[side];
        if may_go_on && machine.calls == Calls::Waiting && machine.is_good() {
            machine.kernel.peer_disk = Some(Disk::Outdated);
            machine.kernel.is_frozen = false;
        }
        machine.calls = Calls::None;
    }

    /// No handler runs, and writes go on with the other copy.
    pub(super) fn detach(&mut self, side: Side) {
        self.0[side].kernel.disk = Disk::Diskless;
        if self.is_connected() {
            self.set_link(Link::Connected);
        }
    }

    pub(super) fn down(&mut self, side: Side) {
        self.0[side].kernel.is_primary = false;
        self.cut(Link::Connecting);
        let machine = &mut self.0[side];
        (machine.is_up, machine.kernel, machine.discards) = (false, UNATTACHED, false);
        machine.ignore_calls();
    }

    /// A secondary that disconnects in good order outdates itself, and its primary goes on without a call.
    pub(super) fn leave(&mut self, side: Side) {
        if self.is_in_sync() && self.0[1 - side].kernel.is_primary {
            self.0[side].kernel.disk = Disk::Outdated;
            self.propagate();
            self.cut(Link::Connecting);
            self.0[side].kernel.link = Link::StandAlone;
        }
    }

    pub(super) fn cut(&mut self, link: Link) {
        if !self.is_connected() {
            return;
        }
        self.set_link(link);
        for machine in &mut self.0 {
            machine.kernel.is_peer_primary = false;
            if !machine.knows_peer_is_old() {
                machine.kernel.peer_disk = None;
                if machine.kernel.is_primary && machine.is_good() {
                    (machine.kernel.is_frozen, machine.calls) = (true, Calls::New);
                }
            }
        }
    }

    /// A new connection releases frozen writes, even if the peer has no disk.
    pub(super) fn meet(&mut self) {
        if self.0.iter().any(|it| it.kernel.link != Link::Connecting) {
            return;
        }
        let is_blind = |it: &Machine| it.kernel.is_primary && !it.is_attached();
        let are_rivals = self.0.iter().all(|it| it.kernel.is_primary);
        let is_refused = are_rivals || self.0.iter().any(is_blind);
        self.set_link(Link::Connected);
        let have_disks = self.0.iter().all(Machine::is_attached);
        if is_refused || (have_disks && !self.shake_hands(None)) {
            self.set_link(Link::StandAlone);
        }
        for machine in &mut self.0 {
            machine.discards = false;
            if machine.kernel.is_connected() {
                machine.kernel.is_frozen = false;
                machine.ignore_calls();
            }
        }
    }

    pub(super) fn finish_sync(&mut self) {
        if self.0[0].kernel.link == Link::Syncing {
            let has_every_write = self.0.iter().any(|it| it.has_every_write);
            self.set_link(Link::Connected);
            for machine in &mut self.0 {
                (machine.kernel.disk, machine.is_ahead) = (Disk::UpToDate, false);
                machine.has_every_write = has_every_write;
            }
        }
    }

    /// Compares the generations, and begins a resync if they differ. Returns whether the connection may stay.
    fn shake_hands(&mut self, attaching: Option<Side>) -> bool {
        let is_mixed = self.0.map(|it| it.kernel.disk == Disk::Inconsistent);
        let (is_ahead, discards) = (self.0.map(|it| it.is_ahead), self.0.map(|it| it.discards));
        let target = match (is_mixed, is_ahead, discards) {
            ([true, _], _, _) => 0,
            ([_, true], _, _) => 1,
            (_, [false, true], _) | (_, [true, true], [true, false]) => 0,
            (_, [true, false], _) | (_, [true, true], [false, true]) => 1,
            (_, [true, true], _) => return false,
            (_, [false, false], _) => {
                for machine in &mut self.0 {
                    machine.kernel.disk = Disk::UpToDate;
                }
                return true;
            }
        };
        if self.0[target].kernel.is_primary && !is_mixed[target] && attaching != Some(target) {
            return false;
        }
        for (side, machine) in self.0.iter_mut().enumerate() {
            machine.is_ahead = side != target;
            machine.has_every_write &= side != target;
            machine.kernel.disk = Disk::UpToDate;
        }
        self.0[target].kernel.disk = Disk::Inconsistent;
        self.set_link(Link::Syncing);
        true
    }

    fn set_link(&mut self, link: Link) {
        for machine in &mut self.0 {
            machine.kernel.link = link;
        }
    }
}
