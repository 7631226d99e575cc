//! Tracks when each node was last heard, and decides whether it is silent.
//!
//! A new leader has heard no node yet, and must not take that for silence. Each node reconnects as soon as it
//! notices that the old leader is gone. So a node that is still missing a while after *most* are back is dead; it
//! may have shared a machine with the old leader. If most nodes do not come back, they probably cannot reach the
//! leader, and all get the whole grace period.
//!
//! An election can be over before the nodes have dialled anybody, so nobody is judged just after it. And while a
//! thousand nodes register and repeat their reports, the leader reads their heartbeats late. Its first timeouts
//! therefore grow with the number of nodes.
//!
//! A leader that was [paused](Pauses) counts none of that time, and lets the nodes dial again before it judges them.

mod congestion;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_store::{Pause, Pauses};
use tokio::time::Instant;

use self::congestion::Congestion;

/// The shortest time between two checks for silent nodes. It delays a takeover by as much.
pub(crate) const LOOK_PERIOD: Duration = Duration::from_millis(50);
/// A check covers all nodes. This keeps its share of the CPU the same in a cluster of any size.
const LOOK_PERIOD_PER_NODE: Duration = Duration::from_micros(150);

/// The timeouts that decide a node's liveness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// A node that is not heard for longer is silent.
    pub(crate) silence_max: Duration,
    /// How long a new leader waits for nodes that it has not heard of, and a congested one for any node.
    pub(crate) grace: Duration,
    /// How long it waits for a further node once more than half of the nodes are back.
    pub(crate) return_max: Duration,
    /// No node is silent before this time has passed since the last word of the leader before.
    pub(crate) return_min: Duration,
    /// What each node adds to a new leader's `silence_max`, `grace` and `return_max`.
    pub(crate) slack_per_node: Duration,
    /// How long an agent that ended its session may be away. A closed session shows that its machine was alive.
    pub(crate) restart_max: Duration,
    /// Heard without a break for so long, a node is steady.
    pub(crate) steady_min: Duration,
}

/// A node's liveness, as this leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeLiveness {
    /// It was heard just now.
    Live,
    /// This leader is new and has not heard of it yet.
    Unheard,
    /// It has not been heard for too long.
    Silent,
}

/// Whether a node's machine is alive, judged by its agent's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// It has been heard for a while without a break.
    Steady,
    /// Too early to say: it is back, or its agent is away, or this leader is new.
    Unsure,
    /// It fell silent, and its connection was not even closed.
    Lost,
}

/// When each node was heard last.
pub(crate) struct Liveness {
    limits: Limits,
    pauses: Pauses,
    heard: Mutex<Heard>,
}

struct Heard {
    /// Since when this member leads.
    since: Instant,
    /// No node is silent before then.
    judges_from: Instant,
    /// When the latest node came back; `None` until more than half of them are back.
    most_since: Option<Instant>,
    /// The nodes there are.
    known: BTreeSet<String>,
    nodes: HashMap<String, Run>,
    congestion: Congestion,
    /// The pauses up to this time are taken out of all other times.
    skipped_until: Instant,
}

impl Heard {
    /// Whether a node that was not heard of yet may still come.
    fn is_new(&self, limits: &Limits) -> bool {
        let Some(slack) = self.slack(limits) else {
            return false;
        };
        let is_waiting = |most: Instant| most.elapsed() < limits.return_max + slack;
        Instant::now() < self.judges_from || self.most_since.is_none_or(is_waiting)
    }

    /// What this leader adds to its timeouts. `None` once its grace period is over.
    fn slack(&self, limits: &Limits) -> Option<Duration> {
        let slack = limits.slack_per_node * u32::try_from(self.known.len()).unwrap_or(u32::MAX);
        (self.since.elapsed() < limits.grace + slack).then_some(slack)
    }

    /// How long a node that this leader has heard may be quiet now.
    fn silence_max(&self, limits: &Limits) -> Duration {
        let usual = match self.slack(limits) {
            Some(_) if Instant::now() < self.judges_from => Duration::MAX,
            slack => limits.silence_max + slack.unwrap_or_default(),
        };
        match self.congestion.lasts() {
            true => usual.max(limits.grace),
            false => usual,
        }
    }

    /// Takes a pause of the leader out of all times. The nodes may have ended their sessions meanwhile, and dial the
    /// more rarely the longer it lasted. So those that were live stay so for about as long again.
    fn skip(&mut self, pause: &Pause, limits: &Limits) {
        let timeout = pause.length.max(pause.wall_length);
        let timeout = timeout.max(limits.return_min).min(limits.grace);
        let excused = pause.ended + timeout.saturating_sub(limits.silence_max);
        let skip = |time: Instant| (time + pause.length).min(pause.ended).max(time);
        for run in self.nodes.values_mut() {
            (run.began, run.last) = (skip(run.began), skip(run.last));
            if pause.ended - run.last <= limits.silence_max {
                run.last = run.last.max(excused);
            }
        }
        self.since = skip(self.since);
        self.judges_from += pause.length;
        self.most_since = self.most_since.map(skip);
        self.skipped_until = pause.ended;
    }

    /// Records the time if most nodes are back.
    fn count(&mut self) {
        let back = self
            .known
            .iter()
            .filter(|node| self.nodes.contains_key(*node));
        let is_most = |count: usize| count * 2 > self.known.len();
        // Counting at each arrival would take quadratic time.
        if self.most_since.is_none() && is_most(self.nodes.len()) && is_most(back.count()) {
            self.most_since = Some(Instant::now());
        }
    }

    /// Records a node that is heard for the first time. A thousand nodes take longer to come back than three, so
    /// each arrival extends the wait.
    fn welcome(&mut self, node: &str, run: Run, limits: &Limits) {
        self.nodes.insert(node.to_owned(), run);
        if self.most_since.is_some() && self.is_new(limits) {
            self.most_since = Some(run.began);
        }
        self.count();
    }
}

/// A time in which a node was heard without a break.
#[derive(Clone, Copy)]
struct Run {
    began: Instant,
    /// After a pause of the leader, it lies ahead.
    last: Instant,
    /// Whether its agent ended the session, and has not been heard since.
    has_left: bool,
    /// When it was last heard late, also in an earlier run.
    was_late: Option<Instant>,
}

impl Liveness {
    pub(crate) fn new(limits: Limits, pauses: Pauses) -> Self {
        let heard = Heard {
            since: Instant::now(),
            judges_from: Instant::now(),
            most_since: None,
            known: BTreeSet::new(),
            nodes: HashMap::new(),
            congestion: Congestion::new(limits.grace),
            skipped_until: Instant::now(),
        };
        Self {
            limits,
            pauses,
            heard: Mutex::new(heard),
        }
    }

    /// Starts a term as the leader, and forgets what was heard before.
    pub(crate) fn begin(&self, predecessor_heard: Option<Instant>) {
        let mut heard = self.heard();
        heard.since = Instant::now();
        heard.judges_from =
            predecessor_heard.map_or(heard.since, |last| last + self.limits.return_min);
        heard.most_since = None;
        heard.known.clear();
        heard.nodes.clear();
        heard.congestion = Congestion::new(self.limits.grace);
    }

    /// Sets the nodes to expect, without those that were declared dead. Their number defines "most nodes".
    pub(crate) fn expect(&self, nodes: BTreeSet<String>) {
        let mut heard = self.heard();
        if heard.known != nodes {
            heard.known = nodes;
            heard.count();
        }
    }

    /// A node said something.
    pub(crate) fn heard_of(&self, node: &str) {
        let now = Instant::now();
        let fresh = Run {
            began: now,
            last: now,
            has_left: false,
            was_late: None,
        };
        let (heard, limits) = (&mut *self.heard(), &self.limits);
        let Some(run) = heard.nodes.get_mut(node) else {
            return heard.welcome(node, fresh, limits);
        };
        let quiet = now.saturating_duration_since(run.last);
        // This is twice the time between two heartbeats of a large cluster. After a longer pause, the node was away.
        if !run.has_left && (limits.silence_max * 2 / 3..limits.grace).contains(&quiet) {
            let was_late = run.was_late.replace(now);
            heard.congestion.note_late(was_late, heard.known.len());
        }
        if quiet > limits.silence_max {
            run.began = now;
        }
        (run.last, run.has_left) = (run.last.max(now), false);
    }

    /// Records that a node's agent, or its kernel, closed the session. A dead machine closes nothing.
    pub(crate) fn left(&self, node: &str) {
        if let Some(run) = self.heard().nodes.get_mut(node) {
            run.has_left = true;
        }
    }

    /// The liveness of these nodes. The end of a session does not count: only the time until a restarted agent is
    /// back does.
    pub(crate) fn node_states<'a>(
        &self,
        nodes: impl Iterator<Item = &'a String>,
    ) -> BTreeMap<String, NodeLiveness> {
        let heard = self.heard();
        let (is_new, silence_max) = (heard.is_new(&self.limits), heard.silence_max(&self.limits));
        nodes
            .map(|node| {
                let node_liveness = match heard.nodes.get(node) {
                    Some(run) if run.last.elapsed() <= silence_max => NodeLiveness::Live,
                    None if is_new => NodeLiveness::Unheard,
                    Some(_) | None => NodeLiveness::Silent,
                };
                (node.clone(), node_liveness)
            })
            .collect()
    }

    /// The time to look at these nodes again. If all are steady, that is when the first could fall silent.
    pub(crate) fn next_look<'a>(&self, nodes: impl Iterator<Item = &'a String>) -> Instant {
        let (heard, now) = (self.heard(), Instant::now());
        let quiet_max = self.limits.silence_max.min(self.limits.restart_max);
        let steady_until = |node: &String| match heard.nodes.get(node) {
            Some(run) if now - run.began >= self.limits.steady_min => run.last + quiet_max,
            Some(_) | None => now,
        };
        // A node that joins meanwhile cannot fall silent earlier either.
        let mut count = 0;
        let times = nodes.inspect(|_| count += 1).map(steady_until);
        let first = times.fold(now + quiet_max, Instant::min);
        first.max(now + LOOK_PERIOD.max(LOOK_PERIOD_PER_NODE * count))
    }

    /// Whether a node's machine lives.
    pub(crate) fn contact(&self, node: &str) -> Contact {
        let heard = self.heard();
        let Some(run) = heard.nodes.get(node) else {
            return if heard.is_new(&self.limits) {
                Contact::Unsure
            } else {
                Contact::Lost
            };
        };
        let quiet = run.last.elapsed();
        let quiet_max = if run.has_left {
            self.limits.restart_max
        } else {
            heard.silence_max(&self.limits)
        };
        if quiet > quiet_max {
            Contact::Lost
        } else if quiet <= self.limits.silence_max && run.began.elapsed() >= self.limits.steady_min
        {
            Contact::Steady
        } else {
            Contact::Unsure
        }
    }

    /// Whether a node's machine may live although it is not heard: a stalled agent gets as long as a restarting one.
    pub(crate) fn may_live(&self, node: &str) -> bool {
        let last = self.heard().nodes.get(node).map(|run| run.last);
        last.is_some_and(|last| last.elapsed() <= self.limits.restart_max)
            || self.contact(node) != Contact::Lost
    }

    /// Ends once a node has been silent for too long, counted from now at the earliest.
    pub(crate) async fn silence(&self, node: &str) {
        let last = || self.heard().nodes.get(node).map(|run| run.last);
        let mut since = Instant::now();
        loop {
            tokio::time::sleep_until(since + self.limits.silence_max).await;
            match last() {
                Some(last) if last > since => since = last,
                Some(_) | None => return,
            }
        }
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        for pause in self.pauses.after(heard.skipped_until) {
            heard.skip(&pause, &self.limits);
        }
        heard
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const BEAT: Duration = Duration::from_millis(250);
    const LIMITS: Limits = Limits {
        silence_max: Duration::from_millis(1_500),
        grace: Duration::from_secs(10),
        return_max: Duration::from_secs(1),
        return_min: Duration::from_secs(2),
        slack_per_node: Duration::ZERO,
        restart_max: Duration::from_secs(15),
        steady_min: Duration::from_secs(5),
    };

    fn node_liveness(liveness: &Liveness) -> NodeLiveness {
        liveness.node_states([&"n1".to_owned()].into_iter())["n1"]
    }

    async fn beat(liveness: &Liveness, times: u32) {
        for _ in 0..times {
            liveness.heard_of("n1");
            advance(BEAT).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn node_that_falls_silent_is_told_within_two_seconds() {
        let liveness = Liveness::new(LIMITS, Pauses::default());
        for _ in 0..40 {
            beat(&liveness, 1).await;
            assert_eq!(node_liveness(&liveness), NodeLiveness::Live);
        }
        assert_eq!(liveness.contact("n1"), Contact::Steady);
        let (fell_silent, mut noticed) = (Instant::now(), Duration::ZERO);
        while node_liveness(&liveness) != NodeLiveness::Silent {
            advance(LOOK_PERIOD).await;
            noticed = fell_silent.elapsed();
        }
        assert!(noticed <= Duration::from_secs(2), "{noticed:?}");
        assert_eq!(liveness.contact("n1"), Contact::Lost);
        assert!(liveness.may_live("n1"));
        advance(LIMITS.restart_max).await;
        assert!(!liveness.may_live("n1"));
        liveness.heard_of("n1");
        assert_eq!(node_liveness(&liveness), NodeLiveness::Live);
    }

    #[tokio::test(start_paused = true)]
    async fn looks_are_rare_for_steady_nodes_and_never_late() {
        let (liveness, node) = (Liveness::new(LIMITS, Pauses::default()), "n1".to_owned());
        let next_look = || liveness.next_look([&node].into_iter());
        beat(&liveness, 1).await;
        assert_eq!(next_look() - Instant::now(), LOOK_PERIOD);
        beat(&liveness, 40).await;
        assert_eq!(next_look() - Instant::now(), LIMITS.silence_max - BEAT);
        let last_word = Instant::now() - BEAT;
        while node_liveness(&liveness) != NodeLiveness::Silent {
            tokio::time::sleep_until(next_look()).await;
        }
        assert!(last_word.elapsed() <= LIMITS.silence_max + LOOK_PERIOD);
        assert_eq!(next_look() - Instant::now(), LOOK_PERIOD);
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_for_a_nodes_silence_waits_from_its_last_word() {
        let liveness = Liveness::new(LIMITS, Pauses::default());
        let begun = Instant::now();
        tokio::join!(liveness.silence("n1"), async {
            for _ in 0..40 {
                liveness.heard_of("n1");
                tokio::time::sleep(BEAT).await;
            }
        });
        assert_eq!(begun.elapsed(), BEAT * 39 + LIMITS.silence_max);
        // If it is already silent, or was never heard, the wait lasts as long as its next message may take.
        for node in ["n1", "n2"] {
            let begun = Instant::now();
            liveness.silence(node).await;
            assert_eq!(begun.elapsed(), LIMITS.silence_max);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_waits_for_nodes_it_has_not_heard() {
        let liveness = Liveness::new(LIMITS, Pauses::default());
        let both = || (node_liveness(&liveness), liveness.contact("n1"));
        advance(LIMITS.grace * 3).await;
        liveness.heard_of("n1");
        advance(Duration::from_secs(60)).await;
        liveness.begin(None);
        assert_eq!(both(), (NodeLiveness::Unheard, Contact::Unsure));
        advance(LIMITS.grace - Duration::from_millis(1)).await;
        assert_eq!(both(), (NodeLiveness::Unheard, Contact::Unsure));
        advance(Duration::from_millis(1)).await;
        assert_eq!(both(), (NodeLiveness::Silent, Contact::Lost));
        liveness.begin(None);
        liveness.heard_of("n1");
        advance(LIMITS.silence_max + Duration::from_millis(1)).await;
        assert_eq!(both(), (NodeLiveness::Silent, Contact::Lost));
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_waits_a_second_for_the_last_nodes_and_longer_while_most_are_missing() {
        const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
        // How many nodes come back at once, and how long the others are waited for.
        for (back, waits) in [
            (0, LIMITS.grace),
            (2, LIMITS.grace),
            (3, LIMITS.return_max),
            (4, LIMITS.return_max),
        ] {
            let liveness = Liveness::new(LIMITS, Pauses::default());
            advance(LIMITS.grace * 3).await;
            liveness.begin(None);
            // Nodes may be heard before it is known how many there are.
            let (first, rest) = NODES[5 - back..].split_at(back / 2);
            first.iter().for_each(|node| liveness.heard_of(node));
            liveness.expect(NODES.map(str::to_owned).into());
            rest.iter().for_each(|node| liveness.heard_of(node));
            let missing = || (node_liveness(&liveness), liveness.contact("n1"));
            advance(waits - Duration::from_millis(1)).await;
            assert_eq!(
                missing(),
                (NodeLiveness::Unheard, Contact::Unsure),
                "{back}"
            );
            advance(Duration::from_millis(1)).await;
            assert_eq!(missing(), (NodeLiveness::Silent, Contact::Lost), "{back}");
            liveness.heard_of("n1");
            assert_eq!(missing(), (NodeLiveness::Live, Contact::Unsure), "{back}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_for_the_last_nodes_begins_when_most_are_back() {
        let liveness = Liveness::new(LIMITS, Pauses::default());
        liveness.begin(None);
        liveness.expect(["n1", "n2", "n3"].map(str::to_owned).into());
        liveness.heard_of("n2");
        advance(LIMITS.return_max * 3).await;
        assert_eq!(node_liveness(&liveness), NodeLiveness::Unheard);
        liveness.heard_of("n3");
        advance(LIMITS.return_max / 2).await;
        assert_eq!(node_liveness(&liveness), NodeLiveness::Unheard);
        advance(LIMITS.return_max / 2).await;
        assert_eq!(node_liveness(&liveness), NodeLiveness::Silent);
        // Another lead begins anew.
        liveness.begin(None);
        assert_eq!(node_liveness(&liveness), NodeLiveness::Unheard);
    }

    #[tokio::test(start_paused = true)]
    async fn fast_election_or_many_nodes_give_the_nodes_more_time() {
        let limits = Limits {
            slack_per_node: Duration::from_millis(3),
            ..LIMITS
        };
        let ms = Duration::from_millis;
        // All but n1 are back at once. n1 is silent after the last two times, if it is missing and if it was back.
        for (count, election, missing, back) in [
            (3, 1_700, 1_009, 1_509),
            (3, 200, 1_800, 1_800),
            (1_000, 200, 4_000, 4_500),
        ] {
            for (is_back, waits) in [(false, missing), (true, back)] {
                let (liveness, last_word) =
                    (Liveness::new(limits, Pauses::default()), Instant::now());
                advance(ms(election)).await;
                liveness.begin(Some(last_word));
                let nodes = BTreeSet::from_iter((1..=count).map(|n| format!("n{n}")));
                liveness.expect(nodes.clone());
                let returned = nodes.iter().filter(|node| is_back || *node != "n1");
                returned.for_each(|node| liveness.heard_of(node));
                let is_dead = || {
                    let is_lost = liveness.contact("n1") == Contact::Lost;
                    (node_liveness(&liveness) == NodeLiveness::Silent, is_lost)
                };
                advance(ms(waits - 1)).await;
                assert_eq!(is_dead(), (false, false), "{count} {election} {is_back}");
                advance(ms(2)).await;
                assert_eq!(is_dead(), (true, true), "{count} {election} {is_back}");
                // An established leader has the usual limit.
                advance(limits.grace).await;
                liveness.heard_of("n1");
                advance(limits.silence_max + ms(1)).await;
                assert_eq!(is_dead(), (true, true), "{count} {election} {is_back}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_that_hears_many_nodes_late_waits_longer_for_all() {
        let ms = Duration::from_millis;
        // The nodes, those that are late twice, by how much, whether their agents restart, and the wait for a dead one.
        for (count, late, pause, restarts, waits) in [
            (100, 25, ms(1_200), false, LIMITS.grace),
            (100, 24, ms(1_200), false, LIMITS.silence_max),
            (100, 99, ms(900), false, LIMITS.silence_max),
            (100, 99, ms(1_200), true, LIMITS.silence_max),
            (100, 99, ms(11_000), false, LIMITS.silence_max),
            (9, 8, ms(3_000), false, LIMITS.grace),
            (8, 7, ms(3_000), false, LIMITS.silence_max),
        ] {
            let liveness = Liveness::new(LIMITS, Pauses::default());
            let nodes = Vec::from_iter((1..=count).rev().map(|n| format!("n{n}")));
            liveness.expect(nodes.iter().cloned().collect());
            advance(LIMITS.grace * 3).await;
            nodes.iter().for_each(|node| liveness.heard_of(node));
            for _ in 0..2 {
                if restarts {
                    nodes.iter().for_each(|node| liveness.left(node));
                }
                advance(pause).await;
                nodes[..late]
                    .iter()
                    .for_each(|node| liveness.heard_of(node));
            }
            // n1 dies now, and was not late before.
            liveness.left("n1");
            liveness.heard_of("n1");
            let case = format!("{late} of {count}, {pause:?}, {restarts}");
            advance(waits - ms(1)).await;
            assert_eq!(node_liveness(&liveness), NodeLiveness::Live, "{case}");
            assert_ne!(liveness.contact("n1"), Contact::Lost, "{case}");
            advance(ms(2)).await;
            assert_eq!(liveness.contact("n1"), Contact::Lost, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_that_was_paused_lets_the_live_nodes_dial_again() {
        let seconds = Duration::from_secs;
        for (pause, waits) in [
            (Duration::from_millis(1_400), LIMITS.return_min),
            (seconds(5), seconds(5)),
            (seconds(60), LIMITS.grace),
        ] {
            let pauses = Pauses::default();
            tokio::spawn(pauses.watch());
            let liveness = Liveness::new(LIMITS, pauses);
            liveness.heard_of("dead");
            beat(&liveness, 60).await;
            liveness.heard_of("n1");
            advance(pause).await;
            let both = || (node_liveness(&liveness), liveness.contact("n1"));
            assert_eq!(both(), (NodeLiveness::Live, Contact::Steady), "{pause:?}");
            assert_eq!(liveness.contact("dead"), Contact::Lost, "{pause:?}");
            // A heartbeat that has waited in a socket does not show that the node is back.
            liveness.heard_of("n1");
            tokio::time::sleep(waits - BEAT).await;
            assert_eq!(both(), (NodeLiveness::Live, Contact::Steady), "{pause:?}");
            tokio::time::sleep(BEAT * 2).await;
            assert_eq!(both(), (NodeLiveness::Silent, Contact::Lost), "{pause:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn node_that_is_back_is_steady_only_after_a_while_without_a_break() {
        let liveness = Liveness::new(LIMITS, Pauses::default());
        beat(&liveness, 40).await;
        for _ in 0..10 {
            advance(LIMITS.silence_max).await;
            assert_eq!(liveness.contact("n1"), Contact::Lost);
            beat(&liveness, 19).await;
            assert_eq!(liveness.contact("n1"), Contact::Unsure);
        }
        beat(&liveness, 1).await;
        assert_eq!(liveness.contact("n1"), Contact::Steady);
    }

    #[tokio::test(start_paused = true)]
    async fn agent_that_ended_its_session_has_time_to_come_back() {
        let liveness = Liveness::new(LIMITS, Pauses::default());
        beat(&liveness, 40).await;
        liveness.left("n1");
        advance(LIMITS.restart_max - BEAT).await;
        assert_eq!(node_liveness(&liveness), NodeLiveness::Silent);
        assert_eq!(liveness.contact("n1"), Contact::Unsure);
        advance(BEAT).await;
        assert_eq!(liveness.contact("n1"), Contact::Lost);
        // Back, it may go again.
        beat(&liveness, 1).await;
        advance(LIMITS.silence_max).await;
        assert_eq!(liveness.contact("n1"), Contact::Lost);
    }
}
