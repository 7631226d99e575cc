//! What a node does next about its copy. The agent performs one [`Step`], reads the kernel again, and repeats.

use fairlead_api::storage::copies::{Disk, PoolVolume, Request};

use crate::record;

/// The connection between the copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Link {
    /// None is tried.
    StandAlone,
    /// The peer is awaited.
    Connecting,
    /// Each write goes to both nodes.
    Connected,
    /// One copy catches up too.
    Syncing,
    /// The copies are compared too.
    Verifying,
}

/// The state of a DRBD resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Kernel {
    /// Whether the device can be opened here.
    pub is_primary: bool,
    /// This node's copy.
    pub disk: Disk,
    /// The other copy, if the kernel knows its state.
    pub peer_disk: Option<Disk>,
    /// Whether the connected peer is primary.
    pub is_peer_primary: bool,
    /// The connection.
    pub link: Link,
    /// Whether writes wait for the response to a call.
    pub is_frozen: bool,
}

/// All that a node knows about a volume.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// Its own name.
    pub node: &'a str,
    /// The record, which may be old.
    pub volume: &'a PoolVolume,
    /// Read after the record has arrived. `None` if the resource is down.
    pub kernel: Option<Kernel>,
    /// Whether a pod needs the device, or it must be formatted or grown.
    pub is_wanted: bool,
    /// Whether the device is mounted or open.
    pub is_mounted: bool,
    /// Whether calls of the kernel's `fence-peer` handler wait.
    pub has_calls: bool,
    /// The id that was drawn after the last of these calls had begun.
    pub call: Option<&'a str>,
    /// Whether [`Step::Attach`] or [`Step::Promote`] has failed for the disk in this epoch.
    pub was_refused: bool,
    /// The highest epoch that the node has ever seen.
    pub highest_epoch: u64,
}

/// One action of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the resource. It must not connect yet.
    Up,
    /// Attach the copy.
    Attach,
    /// Await the peer.
    Connect {
        /// Whether this copy gives way if both have changed.
        discards: bool,
    },
    /// Become primary. The kernel may call the handler for that.
    Promote {
        /// Whether to declare the copy up to date.
        by_force: bool,
    },
    /// Become secondary.
    Demote,
    /// Draw a new [`View::call`].
    DrawCall,
    /// End the calls that the view has counted.
    Respond {
        /// Whether the kernel may go on without its peer.
        may_go_on: bool,
    },
    /// Give up the copy by force, so that no frozen write can succeed.
    Detach,
    /// Release the frozen writes, which then fail.
    ResumeIo,
    /// End the pods that use the device, and unmount it.
    EndPods,
    /// Remove the resource. The data stays.
    Down,
    /// Ask the control plane.
    Ask(Request),
    /// Nothing, until the record or the kernel changes.
    Wait,
}

impl Kernel {
    /// Whether the peer is there.
    pub fn is_connected(&self) -> bool {
        !matches!(self.link, Link::StandAlone | Link::Connecting)
    }

    fn is_attached(&self) -> bool {
        self.disk > Disk::Diskless
    }

    fn is_good(&self) -> bool {
        self.disk == Disk::UpToDate
    }

    fn has_good_peer(&self) -> bool {
        self.is_connected() && self.peer_disk == Some(Disk::UpToDate)
    }
}

impl View<'_> {
    fn is_chosen(&self) -> bool {
        self.volume.status.primary == self.node
    }

    fn is_peer_current(&self) -> bool {
        let peer = self.volume.peer_of(self.node);
        peer.is_some_and(|peer| self.volume.is_current(peer))
    }

    fn is_rolled_back(&self) -> bool {
        self.volume.status.epoch < self.highest_epoch
    }
}

/// The next step.
pub fn next(view: &View<'_>) -> Step {
    if view.is_rolled_back() {
        return Step::Wait;
    }
    let spec = &view.volume.spec;
    let is_kept = !spec.is_deleted && spec.nodes.iter().any(|node| node == view.node);
    if let Some(step) = respond(view) {
        return step;
    }
    let Some(kernel) = view.kernel else {
        return if is_kept { Step::Up } else { Step::Wait };
    };
    if !is_kept || is_stranded(kernel) {
        return withdraw(view, kernel);
    }
    let step = if kernel.is_primary && !view.is_chosen() {
        step_down(view, kernel)
    } else if !kernel.is_attached() {
        let has_failed = kernel.is_primary || view.was_refused;
        let declined = decline(view, kernel).filter(|_| has_failed);
        declined.or(Some(Step::Attach))
    } else {
        lead(view, kernel)
    };
    let step = step.or_else(|| connect(view, kernel));
    let step = step.or_else(|| give_way(view, kernel));
    step.unwrap_or(Step::Wait)
}

/// Whether a pod may begin to use the device.
///
/// # Errors
/// What it waits for.
pub fn may_mount(view: &View<'_>) -> Result<(), String> {
    let status = &view.volume.status;
    let is_usable =
        |it: Kernel| it.is_primary && !it.is_frozen && (it.is_good() || it.has_good_peer());
    if view.is_rolled_back() {
        let why =
            "the volume's record is older than its data: choose a copy by `netctl volume promote`";
        Err(why.to_owned())
    } else if !view.is_chosen() {
        Err(format!("the volume is in use on node {}", status.primary))
    } else if !view.volume.is_settled() {
        Err(format!(
            "the volume is moving from node {}",
            status.previous
        ))
    } else if view.kernel.is_some_and(is_usable) {
        Ok(())
    } else {
        Err("the copy on this node is not ready: see `netctl volume copies`".to_owned())
    }
}

/// Works towards the end of the waiting calls.
fn respond(view: &View<'_>) -> Option<Step> {
    if !view.has_calls {
        return None;
    }
    let Some(kernel) = view.kernel.filter(Kernel::is_good) else {
        return Some(Step::Respond { may_go_on: false });
    };
    if !view.is_chosen() {
        // The record may yet return to a deposed primary, and only its call can release its writes then.
        return (!kernel.is_primary).then_some(Step::Respond { may_go_on: false });
    }
    let is_granted = view.call == Some(view.volume.status.call.as_str()) && !view.is_peer_current();
    Some(if kernel.is_primary && !view.volume.is_settled() {
        promoted(view)
    } else if is_granted {
        Step::Respond { may_go_on: true }
    } else {
        ask_alone(view)
    })
}

fn ask_alone(view: &View<'_>) -> Step {
    match view.call.filter(|call| *call != view.volume.status.call) {
        Some(call) => Step::Ask(Request::Alone {
            call: call.to_owned(),
        }),
        None => Step::DrawCall,
    }
}

fn promoted(view: &View<'_>) -> Step {
    let epoch = view.volume.status.epoch;
    Step::Ask(Request::Promoted { epoch })
}

/// Whether the resource must begin anew. One without a disk must not await its peer: the kernel would take it as proof
/// that the peer's copy is the newest, and release the writes of a deposed primary.
fn is_stranded(kernel: Kernel) -> bool {
    let has_data = kernel.is_good() || kernel.has_good_peer();
    let is_exposed = !kernel.is_attached() && kernel.link != Link::StandAlone;
    !has_data && (kernel.is_primary || is_exposed)
}

/// Takes the resource down. Frozen writes would succeed if they were released while the disk is attached.
fn withdraw(view: &View<'_>, kernel: Kernel) -> Step {
    match (kernel.is_frozen, kernel.is_attached()) {
        (true, true) => Step::Detach,
        (true, false) => Step::ResumeIo,
        (false, _) if view.is_mounted => Step::EndPods,
        (false, _) => Step::Down,
    }
}

/// For a primary that the record has deposed. While it is cut off and the change is not settled, it keeps its copy
/// attached, which may be the only good one.
fn step_down(view: &View<'_>, kernel: Kernel) -> Option<Step> {
    if !kernel.is_frozen && !view.is_mounted {
        Some(Step::Demote)
    } else if !kernel.is_frozen && kernel.is_connected() {
        Some(Step::EndPods)
    } else {
        view.volume.is_settled().then_some(Step::Detach)
    }
}

/// The work of the record's primary.
fn lead(view: &View<'_>, kernel: Kernel) -> Option<Step> {
    let (volume, epoch) = (view.volume, view.volume.status.epoch);
    if !view.is_chosen() {
        return None;
    }
    if !kernel.is_good() {
        let is_forced = volume.status.is_forced && !kernel.is_connected();
        return is_forced.then_some(Step::Promote { by_force: true });
    }
    let (is_settled, is_peer_current) = (volume.is_settled(), view.is_peer_current());
    // The kernel calls no handler if the peer loses only its disk.
    let is_peer_behind = kernel.peer_disk.is_some_and(|disk| disk != Disk::UpToDate);
    // A promotion makes the kernel note that the peer is old, so that this copy works alone after a boot too.
    let is_peer_away = is_peer_current && !kernel.is_connected();
    let must_lead = view.is_wanted || view.is_mounted || !is_settled || is_peer_away;
    let are_equal = kernel.has_good_peer() && kernel.link != Link::Syncing;
    if kernel.is_primary && !is_settled {
        Some(promoted(view))
    } else if is_peer_current && is_peer_behind && volume.confirmed_bytes() > 0 {
        Some(ask_alone(view))
    } else if must_lead && !kernel.is_primary && !kernel.is_peer_primary {
        Some(Step::Promote { by_force: false })
    } else if !must_lead && kernel.is_primary && !kernel.is_frozen {
        Some(Step::Demote)
    } else if is_settled && !is_peer_current && are_equal {
        Some(Step::Ask(Request::Rejoin { epoch }))
    } else {
        None
    }
}

fn connect(view: &View<'_>, kernel: Kernel) -> Option<Step> {
    let is_old = view.volume.is_settled() && !view.volume.is_current(view.node);
    let discards = is_old && !kernel.is_primary;
    (kernel.link == Link::StandAlone).then_some(Step::Connect { discards })
}

/// The kernel would not promote a copy that is cut off and not up to date.
fn give_way(view: &View<'_>, kernel: Kernel) -> Option<Step> {
    let is_needed = view.is_wanted || !view.volume.is_settled();
    let is_stuck = is_needed && !kernel.is_good() && !kernel.is_connected();
    decline(view, kernel).filter(|_| is_stuck)
}

fn decline(view: &View<'_>, kernel: Kernel) -> Option<Step> {
    let (volume, epoch) = (view.volume, view.volume.status.epoch);
    let peer = record::successor(volume).filter(|_| view.is_chosen())?;
    // A peer that reports a connection which does not exist is down too, as after a power cut.
    let is_report_old = volume.copy(peer)?.is_connected && !kernel.is_connected();
    (!is_report_old || !volume.is_settled()).then_some(Step::Ask(Request::Decline { epoch }))
}

#[cfg(test)]
mod tests;
