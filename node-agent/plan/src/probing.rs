//! Decides when to probe each node, and which nodes direct routing (dr) is proved to reach.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use crate::Mac;

/// The interval between probes of a node, whether or not it has replied before.
const PERIOD: Duration = Duration::from_secs(5);

/// The limit on the steady probe rate. If there are too many nodes for it, the period grows. 100
/// frames of 60 bytes per second are about 50 kbit/s.
const ASKED_PER_SECOND: u32 = 100;

/// The time to wait for a reply before probing again. On one segment a reply takes under 1 ms, and
/// retries cover a node that is too loaded to reply in time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of consecutive unanswered probes after which dr is considered not to reach a node.
const MISSES_MAX: u32 = 3;

/// The shortest time between two turns. Each turn checks for replies and sends the due probes.
const TURN: Duration = Duration::from_millis(100);

/// The most probes per turn. This spreads them out even if all nodes are new.
const ASKED_PER_TURN: usize = 64;

/// The link-layer destination of frames for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The uplink's ifindex.
    pub interface: u32,
    /// The node's MAC address on that segment.
    pub mac: Mac,
}

/// Whether dr reaches another node, or why it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Packets for the node must be encrypted.
    Encrypted,
    /// The network filters source IP addresses.
    Filtered,
    /// The node is behind a router.
    Routed,
    /// The node is on the segment of an interface that is not an uplink.
    NoUplink,
    /// The node's Ethernet address is not known.
    Unresolved,
    /// No probe has a result yet.
    Unasked,
    /// The probes or their replies are lost.
    Unanswered,
    /// The node replied this many seconds ago; `None` if it replied only to the previous agent.
    Answered(Option<u64>),
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Encrypted => "packets for the node must be encrypted",
            Self::Filtered => "the network drops packets with a foreign source address",
            Self::Routed => "the node is behind a router",
            Self::NoUplink => "the node is not reached by an uplink",
            Self::Unresolved => "the node's Ethernet address is not known",
            Self::Unasked => "no probe has been answered yet",
            Self::Unanswered => {
                "no probe has been answered: the network drops frames that are forwarded by dr"
            }
            Self::Answered(Some(seconds)) => {
                return write!(f, "a probe was answered {seconds} s ago");
            }
            Self::Answered(None) => "a probe was answered before the agent restarted",
        })
    }
}

/// The probe results and the probe schedule of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Proofs {
    /// By node id.
    nodes: BTreeMap<u32, Proof>,
}

#[derive(Clone, Copy, Debug)]
struct Proof {
    /// The destination of the probes. The result holds only for this target.
    target: Target,
    /// Whether the neighbour is resolved, so that it can be probed.
    is_resolved: bool,
    is_proved: bool,
    /// The time of the last reply that this agent saw.
    answered: Option<Instant>,
    /// The send time of the outstanding probe.
    asked: Option<Instant>,
    /// The number of consecutive unanswered probes.
    missed: u32,
    /// The time of the next probe. Ignored while a probe is outstanding.
    next: Instant,
}

impl Proof {
    fn new(target: Target, is_proved: bool, now: Instant) -> Self {
        Self {
            target,
            is_resolved: true,
            is_proved,
            answered: None,
            asked: None,
            missed: 0,
            next: now,
        }
    }

    /// Records that the outstanding probe timed out, and schedules the next one.
    fn miss(&mut self, period: Duration) {
        let Some(asked) = self.asked.take() else {
            return;
        };
        self.missed = self.missed.saturating_add(1);
        if self.missed >= MISSES_MAX {
            self.is_proved = false;
            self.next = asked + period;
        } else {
            self.next = asked + REPLY_TIMEOUT;
        }
    }
}

impl Proofs {
    /// Adopts a proof from the previous agent. It holds until probes go unanswered.
    pub fn adopt(&mut self, node: u32, target: Target, now: Instant) {
        self.nodes.insert(node, Proof::new(target, true, now));
    }

    /// Replaces the set of nodes to probe, and returns the removed nodes. A new node or a changed
    /// target is due at once. A target of `None` means that the neighbour is unresolved: the node's
    /// probes pause, and it keeps its proof.
    pub fn set_targets(
        &mut self,
        targets: &BTreeMap<u32, Option<Target>>,
        now: Instant,
    ) -> Vec<u32> {
        let gone = self.nodes.keys().filter(|node| !targets.contains_key(node));
        let gone: Vec<u32> = gone.copied().collect();
        self.nodes.retain(|node, _| targets.contains_key(node));
        for (&node, &target) in targets {
            let known = self.nodes.get_mut(&node);
            match (target, known) {
                (Some(target), Some(proof)) if proof.target == target => proof.is_resolved = true,
                (Some(target), _) => {
                    self.nodes.insert(node, Proof::new(target, false, now));
                }
                (None, Some(proof)) => {
                    proof.is_resolved = false;
                    proof.asked = None;
                }
                (None, None) => {}
            }
        }
        gone
    }

    /// The nodes with an outstanding probe.
    pub fn awaited(&self) -> Vec<u32> {
        let awaited = self.nodes.iter().filter(|(_, proof)| proof.asked.is_some());
        awaited.map(|(node, _)| *node).collect()
    }

    /// Records a node's reply to its outstanding probe.
    pub fn record_reply(&mut self, node: u32, now: Instant) {
        let period = self.period();
        if let Some(proof) = self.nodes.get_mut(&node)
            && let Some(asked) = proof.asked.take()
        {
            proof.is_proved = true;
            proof.answered = Some(now);
            proof.missed = 0;
            proof.next = asked + period;
        }
    }

    /// Records the probes that timed out, and returns the nodes to probe now.
    pub fn take_due(&mut self, now: Instant) -> Vec<(u32, Target)> {
        let period = self.period();
        let mut due: Vec<(Instant, u32)> = Vec::new();
        for (node, proof) in &mut self.nodes {
            if proof
                .asked
                .is_some_and(|asked| asked + REPLY_TIMEOUT <= now)
            {
                proof.miss(period);
            }
            if proof.is_resolved && proof.asked.is_none() && proof.next <= now {
                due.push((proof.next, *node));
            }
        }
        // The most overdue nodes go first, so that none starves.
        due.sort_unstable();
        due.truncate(ASKED_PER_TURN);
        let mut asked = Vec::with_capacity(due.len());
        for (_, node) in due {
            if let Some(proof) = self.nodes.get_mut(&node) {
                proof.asked = Some(now);
                asked.push((node, proof.target));
            }
        }
        asked
    }

    /// The time to wait before the next turn.
    pub fn pause(&self, now: Instant) -> Duration {
        let nodes = self.nodes.values().filter(|proof| proof.is_resolved);
        let pauses = nodes.map(|proof| match proof.asked {
            Some(_) => TURN,
            None => proof.next.saturating_duration_since(now),
        });
        pauses.min().unwrap_or(PERIOD).clamp(TURN, PERIOD)
    }

    /// The nodes that dr is proved to reach, with their targets.
    pub fn proved(&self) -> impl Iterator<Item = (u32, Target)> {
        let proved = self.nodes.iter().filter(|(_, proof)| proof.is_proved);
        proved.map(|(node, proof)| (*node, proof.target))
    }

    /// The probe result of a node on the segment.
    pub fn reach(&self, node: u32, now: Instant) -> Reach {
        match self.nodes.get(&node) {
            Some(proof) if proof.is_proved => Reach::Answered(
                proof
                    .answered
                    .map(|at| now.saturating_duration_since(at).as_secs()),
            ),
            Some(proof) if proof.missed > 0 => Reach::Unanswered,
            Some(_) | None => Reach::Unasked,
        }
    }

    fn period(&self) -> Duration {
        let nodes = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        PERIOD.max(Duration::from_secs(1) * nodes / ASKED_PER_SECOND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: u32 = 2;

    fn target(last: u8) -> Target {
        Target {
            interface: 7,
            mac: [2, 0, 0, 0, 0, last],
        }
    }

    fn targets(nodes: impl IntoIterator<Item = u32>) -> BTreeMap<u32, Option<Target>> {
        let nodes = nodes.into_iter();
        nodes.map(|node| (node, Some(target(node as u8)))).collect()
    }

    fn milliseconds(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Simulates `end` milliseconds from `start`. A probe gets an immediate reply if `replies` is
    /// true for its send time. Returns the times when [`NODE`] was probed, and the times when it
    /// gained or lost its proof.
    fn run(
        proofs: &mut Proofs,
        start: Instant,
        end: u64,
        replies: impl Fn(u64) -> bool,
    ) -> (Vec<u64>, Vec<(u64, bool)>) {
        let (mut asked, mut turns) = (Vec::new(), Vec::new());
        let mut was_answered = false;
        let mut at = 0;
        while at <= end {
            let now = start + milliseconds(at);
            let before = proofs.proved().count() == 1;
            if was_answered && !proofs.awaited().is_empty() {
                proofs.record_reply(NODE, now);
            }
            let due = proofs.take_due(now);
            if !due.is_empty() {
                asked.push(at);
                was_answered = replies(at);
            }
            let is_proved = proofs.proved().count() == 1;
            if is_proved != before {
                turns.push((at, is_proved));
            }
            at += u64::try_from(proofs.pause(now).as_millis()).unwrap();
        }
        (asked, turns)
    }

    #[test]
    fn node_is_asked_at_once_and_proved_by_its_reply_until_three_are_missing() {
        let start = Instant::now();
        let mut proofs = Proofs::default();
        proofs.set_targets(&targets([NODE]), start);
        let (asked, turns) = run(&mut proofs, start, 30_000, |at| at <= 5_000 || at > 20_000);
        // The third to sixth probes are lost.
        let expected = [0, 5_000, 10_000, 11_000, 12_000, 17_000, 22_000, 27_000];
        assert_eq!(asked, expected);
        assert_eq!(turns, [(100, true), (13_000, false), (22_100, true)]);
    }

    #[test]
    fn single_reply_after_misses_makes_them_count_from_the_beginning() {
        let start = Instant::now();
        let mut proofs = Proofs::default();
        proofs.adopt(NODE, target(2), start);
        let (asked, turns) = run(&mut proofs, start, 9_000, |at| at == 2_000);
        assert_eq!(asked, [0, 1_000, 2_000, 7_000, 8_000, 9_000]);
        assert_eq!(turns, []);
    }

    #[test]
    fn adopted_proof_holds_until_probes_go_unanswered() {
        let start = Instant::now();
        let mut proofs = Proofs::default();
        proofs.adopt(NODE, target(2), start);
        assert_eq!(proofs.proved().collect::<Vec<_>>(), [(NODE, target(2))]);
        assert_eq!(proofs.reach(NODE, start), Reach::Answered(None));
        // The node is not probed while its path is unknown.
        proofs.set_targets(&BTreeMap::from([(NODE, None)]), start);
        assert_eq!(proofs.take_due(start), []);
        assert_eq!(proofs.pause(start), PERIOD);
        proofs.set_targets(&targets([NODE]), start);
        let (_, turns) = run(&mut proofs, start, 4_000, |_| false);
        assert_eq!(turns, [(3_000, false)]);
    }

    #[test]
    fn proof_is_of_one_path_only_and_goes_with_it() {
        let now = Instant::now();
        let mut proofs = Proofs::default();
        proofs.adopt(NODE, target(2), now);
        let moved = BTreeMap::from([(NODE, Some(target(9)))]);
        assert_eq!(proofs.set_targets(&moved, now), [0; 0]);
        assert_eq!(proofs.proved().count(), 0);
        assert_eq!(proofs.take_due(now), [(NODE, target(9))]);
        proofs.record_reply(NODE, now);
        assert_eq!(proofs.proved().count(), 1);
        assert_eq!(proofs.set_targets(&BTreeMap::new(), now), [NODE]);
        assert_eq!(proofs.proved().count(), 0);
    }

    #[test]
    fn reach_says_what_the_last_probes_have_shown() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut proofs = Proofs::default();
        assert_eq!(proofs.reach(NODE, start), Reach::Unasked);
        proofs.set_targets(&targets([NODE]), start);
        proofs.take_due(start);
        assert_eq!(proofs.reach(NODE, start), Reach::Unasked);
        proofs.take_due(after(1));
        assert_eq!(proofs.reach(NODE, after(1)), Reach::Unanswered);
        proofs.record_reply(NODE, after(1));
        assert_eq!(proofs.reach(NODE, after(4)), Reach::Answered(Some(3)));
    }

    #[test]
    fn thousands_of_nodes_are_all_asked_at_no_more_than_a_hundred_a_second() {
        const NODES: u32 = 4_000;
        let start = Instant::now();
        let mut proofs = Proofs::default();
        proofs.set_targets(&targets(1..=NODES), start);
        let mut asked: BTreeMap<u32, u32> = BTreeMap::new();
        let (mut at, mut most) = (start, 0);
        // Long enough for the faster first round and four more.
        while at < start + Duration::from_secs(170) {
            for node in proofs.awaited() {
                proofs.record_reply(node, at);
            }
            let due = proofs.take_due(at);
            most = most.max(due.len());
            for (node, _) in due {
                *asked.entry(node).or_default() += 1;
            }
            at += proofs.pause(at);
        }
        assert!(most <= ASKED_PER_TURN, "{most} at once");
        assert_eq!(asked.len() as u32, NODES);
        let total: u32 = asked.values().sum();
        assert!((4 * NODES..=6 * NODES).contains(&total), "{total} probes");
    }
}
