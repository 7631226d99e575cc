//! Decides what one Notifier sends, and when. It has no clock and no I/O.
//!
//! Findings are not queued: each message holds the difference between the present ones and those that the receiver was
//! told of. A retry is therefore never stale, and no outage loses a resolution.
//!
//! A refused message is narrowed (`allowance`) until it passes, or until the item at fault is found (`suspects`). An error
//! that an outage would cause too needs more evidence (`doubt`).

mod allowance;
mod doubt;
mod pace;
mod suspects;

use std::collections::{BTreeMap, HashMap};

use fairlead_api::{
    Revision,
    notifier::{Notifier, TEST},
    shares::sort_in_turns,
};
use fairlead_objects::{Object, annotation};
use fairlead_views::doctor::{Finding, OTHERS, PER_CHECK_MAX, Subject};
use jiff::{SignedDuration, Timestamp};

pub(crate) use self::pace::back_off;
use self::{
    allowance::Allowance,
    doubt::{Doubt, Verdict},
    pace::{Pace, REFRESH},
    suspects::{Item, Suspects},
};
use crate::{
    filter,
    message::{Blame, Event, Failure, Message, Outcome, Raised, one_line},
    record::{Record, Told},
};

/// The raised findings of one message, and its resolved ones. The rest go with the next message.
const CHANGES_MAX: usize = 20;
/// The Events that wait for a message. Beyond that, the namespace with the most loses its newest.
const EVENTS_MAX: usize = 50;
/// An Event is taken only once in this time, for one object and reason.
const QUIET: SignedDuration = SignedDuration::from_mins(10);
const QUIET_EVENTS_MAX: usize = 4096;
const TEST_CHARS_MAX: usize = 64;

pub(crate) struct Plan {
    pub record: Record,
    notifier: Notifier,
    /// The findings that the receiver should know. `None` until the doctor has spoken.
    wanted: Option<Vec<Finding>>,
    events: Vec<Event>,
    events_read: Revision,
    /// When each recent Event was taken, by its object and reason.
    taken: HashMap<(Subject, String), Timestamp>,
    left_out: u64,
    test: Option<String>,
    /// Since when there is something to send.
    waiting_since: Option<Timestamp>,
    last_attempt: Timestamp,
    failures_in_row: u32,
    retry_after: SignedDuration,
    /// Set while a refused message is tried again.
    narrowed: Option<Allowance>,
    suspects: Suspects,
    doubt: Doubt,
}

impl Plan {
    pub(crate) fn new(record: Record) -> Self {
        Self {
            notifier: Notifier::default(),
            wanted: None,
            events: Vec::new(),
            events_read: record.events_after,
            taken: HashMap::new(),
            left_out: 0,
            test: None,
            waiting_since: None,
            last_attempt: Timestamp::UNIX_EPOCH,
            failures_in_row: 0,
            retry_after: SignedDuration::ZERO,
            narrowed: None,
            suspects: Suspects::default(),
            doubt: Doubt::default(),
            record,
        }
    }

    /// Takes the Notifier as it is now. `last_test` is the last test that was accepted.
    pub(crate) fn configure(&mut self, notifier: &Notifier, last_test: &str) {
        let test = annotation(notifier, TEST).map(|value| one_line(value, TEST_CHARS_MAX));
        let test = test.filter(|value| !value.is_empty() && value != last_test);
        if test.is_some() && test != self.test {
            self.failures_in_row = 0;
        }
        self.test = test;
        self.notifier.clone_from(notifier);
        let (record, spec) = (&mut self.record, &notifier.spec);
        if record.generation == notifier.metadata.generation {
            return;
        }
        if (&record.webhook, &record.email) != (&spec.webhook, &spec.email) {
            record.told.clear();
        }
        // A wider filter must not bring up old Events after a change of leader.
        if self.events.is_empty() {
            record.events_after = self.events_read;
        }
        record.generation = notifier.metadata.generation;
        (record.webhook, record.email) = (spec.webhook.clone(), spec.email.clone());
        (record.failure, self.failures_in_row) = (None, 0);
        if spec.email.is_none() {
            record.postponed.clear();
        }
        self.forget_refusals();
    }

    /// Takes the selected Events up to the revision `read`.
    pub(crate) fn take_events(&mut self, events: Vec<Event>, read: Revision, now: Timestamp) {
        self.events_read = read;
        self.taken
            .retain(|_, at| now.duration_since(*at).abs() < QUIET);
        for event in events {
            let key = (event.subject.clone(), event.reason.clone());
            if self.taken.contains_key(&key) {
                continue;
            }
            if self.taken.len() < QUIET_EVENTS_MAX {
                self.taken.insert(key, now);
            }
            self.events.push(event);
        }
        if self.events.len() > EVENTS_MAX {
            sort_in_turns(&mut self.events, |one| (one.subject.namespace.clone(), 1));
            self.left_out += (self.events.len() - EVENTS_MAX) as u64;
            self.events.truncate(EVENTS_MAX);
            self.events.shrink_to_fit();
        }
    }

    /// Takes all of the doctor's findings, the most urgent first.
    pub(crate) fn take_findings(&mut self, findings: &[Finding], now: Timestamp) {
        let wanted = self.select(findings);
        // A finding that ends within the group's wait is not worth a word. One that was held back longer is counted.
        if self.has_waited(now) {
            let before = self.wanted.iter().flatten();
            let untold = before.filter(|one| self.told(one).is_none());
            let missed = untold.filter(|one| !wanted.iter().any(|other| is_same(one, other)));
            self.left_out += missed.count() as u64;
        }
        self.wanted = Some(wanted);
    }

    /// The message that is due, if any. Its findings count as told from now on, because a receiver can get a message
    /// whose response is lost. [`end`](Self::end) must follow.
    pub(crate) fn begin(&mut self, now: Timestamp) -> Option<Message> {
        let pace = Pace::of(&self.notifier.spec);
        let told = self
            .record
            .told
            .iter()
            .map(|told| Item::finding(&told.finding));
        self.suspects
            .keep(told.chain(self.events.iter().map(Item::event)));
        let mut message = self.changes(now, pace);
        if self.doubt.asks() {
            return Some(notice(message));
        }
        let has_news = message.left_out > 0 || message.refused > 0 || message.items() > 0;
        if !has_news {
            (self.narrowed, self.doubt) = (None, Doubt::default());
        }
        self.waiting_since = has_news.then(|| self.waiting_since.unwrap_or(now).min(now));
        self.record.rested_at = self.record.rested_at.min(pace.latest_rest(now));
        let idle = now.duration_since(self.last_attempt).abs();
        let is_stale = pace.is_refreshed
            && !self.record.told.is_empty()
            && (idle >= REFRESH || self.failures_in_row > 0);
        let is_due = self.has_waited(now) && pace.allows(self.record.rested_at, now);
        if idle < back_off(self.failures_in_row, self.retry_after)
            || !(is_due || is_stale || self.test.is_some())
        {
            return None;
        }
        if pace.is_refreshed {
            message.raised = self.open().map(|one| self.raised(one)).collect();
        }
        let whole = message.raised.clone();
        self.allowance().fit(&mut message);
        for Raised { finding, .. } in whole.iter().take(message.raised.len()) {
            let told = &mut self.record.told;
            match told.iter_mut().find(|it| is_same(&it.finding, finding)) {
                Some(told) => told.finding.clone_from(finding),
                None => told.push(Told {
                    finding: finding.clone(),
                    accepted: None,
                }),
            }
        }
        Some(message)
    }

    /// Takes the outcome of the message that [`begin`](Self::begin) has just given.
    pub(crate) fn end(&mut self, message: &Message, outcome: Outcome, now: Timestamp) {
        self.last_attempt = now;
        let complaint = match outcome {
            Ok(complaint) => complaint,
            Err(failure) => return self.take_failure(message, failure),
        };
        let was_notice = self.doubt.asks();
        self.doubt.accept();
        if was_notice {
            self.failures_in_row = 0;
            return;
        }
        self.record.failure = complaint.filter(|it| it.is_final).map(|it| it.error);
        self.remove_items(message);
        self.suspects.accept(message);
        if self.test.take().is_none() {
            let pace = Pace::of(&self.notifier.spec);
            self.record.rested_at = pace.spend(self.record.rested_at, now);
        }
        (self.left_out, self.failures_in_row) = (0, 0);
        (self.waiting_since, self.narrowed) = (None, None);
    }

    /// Whether a notice is to test the receiver. It must go at once, or else an outage could end before it.
    pub(crate) fn has_notice(&self) -> bool {
        self.doubt.asks()
    }

    fn take_failure(&mut self, message: &Message, failure: Failure) {
        let is_limit = failure.blame == Blame::Limit;
        let verdict = match (failure.blame, message.items()) {
            (blame, 0) if blame == Blame::Unclear || is_limit || self.doubt.asks() => {
                self.forget_refusals();
                Verdict::Pause
            }
            (Blame::Receiver, _) | (_, 0) => Verdict::Pause,
            (Blame::Unclear | Blame::Limit, _) => {
                self.doubt.fail(self.suspects.has_released(), is_limit)
            }
            (Blame::Message, _) => Verdict::Refusal,
        };
        match verdict {
            Verdict::Pause => {
                self.record.failure = Some(failure.error);
                self.retry_after = failure.retry_after;
                self.failures_in_row = self.failures_in_row.saturating_add(1);
            }
            Verdict::Repeat => self.failures_in_row = 0,
            Verdict::Refusal => self.take_refusal(message, failure.error),
        }
        if is_limit {
            // A narrower message must wait too.
            self.failures_in_row = self.failures_in_row.max(1);
            self.retry_after = failure.retry_after;
        }
    }

    fn forget_refusals(&mut self) {
        (self.narrowed, self.suspects, self.doubt) = Default::default();
    }

    /// The next attempt has another message, so it needs no pause.
    fn take_refusal(&mut self, message: &Message, error: String) {
        self.failures_in_row = 0;
        self.narrowed = self.allowance().after_refusal(message);
        let Some(item) = Item::all(message)
            .next()
            .filter(|_| self.narrowed.is_none())
        else {
            return;
        };
        self.record.failure = Some(error);
        if self.suspects.refuse(item) {
            self.remove_items(message);
            self.left_out += 1;
        }
    }

    /// Makes sure that no later message has the items of this one.
    fn remove_items(&mut self, message: &Message) {
        self.record.told.retain_mut(|told| {
            if message
                .raised
                .iter()
                .any(|it| is_same(&it.finding, &told.finding))
            {
                told.accepted = Some(told.finding.severity);
            }
            !message.resolved.iter().any(|it| is_same(it, &told.finding))
        });
        for sent in message.events.iter().map(Item::event) {
            if let Some(index) = self.events.iter().position(|it| Item::event(it) == sent) {
                self.events.remove(index);
            }
        }
        if !message.events.is_empty() && self.events.is_empty() {
            self.record.events_after = self.events_read;
        }
    }

    fn allowance(&self) -> Allowance {
        self.narrowed
            .unwrap_or_else(|| Allowance::of(&self.notifier.spec))
    }

    /// Filters the findings, and bounds those of each check. A finding that was told keeps its slot.
    fn select(&self, findings: &[Finding]) -> Vec<Finding> {
        let Some(filter) = &self.notifier.spec.findings else {
            return Vec::new();
        };
        let mut by_check: BTreeMap<&str, Vec<&Finding>> = BTreeMap::new();
        let heard = findings.iter().filter_map(|one| self.as_heard(one));
        for finding in heard.filter(|one| filter::passes(filter, one)) {
            by_check.entry(&finding.check).or_default().push(finding);
        }
        let mut wanted = Vec::new();
        for (check, all) in by_check {
            let told = self.record.told.iter().map(|told| &told.finding);
            let told = told.filter(|one| one.check == check && one.subject.kind != OTHERS);
            let told = Vec::from_iter(told.map(|one| &one.subject));
            let (kept, new): (Vec<&Finding>, Vec<&Finding>) = all
                .into_iter()
                .partition(|one| told.contains(&&one.subject));
            let (mut placed, mut rest) = (told, Vec::new());
            wanted.extend(kept.into_iter().map(|one| filter::shortened(filter, one)));
            for one in new {
                if has_slot(&placed, &one.subject.namespace) {
                    placed.push(&one.subject);
                    wanted.push(filter::shortened(filter, one));
                } else {
                    rest.push(one);
                }
            }
            wanted.extend(rest.first().map(|next| next.counting(rest.len())));
        }
        wanted.sort_by_key(|one| std::cmp::Reverse(one.severity));
        wanted
    }

    /// A muted finding stays as it was told, so that nobody hears that it has ended. Alertmanager would go on alerting.
    fn as_heard<'a>(&'a self, finding: &'a Finding) -> Option<&'a Finding> {
        match finding.muted {
            None => Some(finding),
            Some(_) if Pace::of(&self.notifier.spec).is_refreshed => None,
            Some(_) => self.told(finding).map(|told| &told.finding),
        }
    }

    fn changes(&self, now: Timestamp, pace: Pace) -> Message {
        let most = if pace.is_refreshed {
            usize::MAX
        } else {
            CHANGES_MAX
        };
        let is_known = |one: &Finding| {
            let known = self
                .told(one)
                .map(|told| (told.accepted, told.finding.severity));
            known == Some((Some(one.severity), one.severity))
        };
        let may_go = |one: &&Finding| !self.suspects.is_aside(&Item::finding(one));
        let events = self
            .events
            .iter()
            .filter(|one| !self.suspects.is_aside(&Item::event(one)));
        let raised = self.open().filter(|one| !is_known(one)).filter(may_go);
        let told = self.record.told.iter().map(|told| &told.finding);
        let resolved = told.filter(|one| !self.open().any(|other| is_same(one, other)));
        Message {
            notifier: self.notifier.object_name().name,
            cluster: self.notifier.spec.cluster_name.clone(),
            time: now,
            raised: raised.take(most).map(|one| self.raised(one)).collect(),
            resolved: resolved.filter(may_go).take(most).cloned().collect(),
            events: events.cloned().collect(),
            left_out: self.left_out,
            test: self.test.clone(),
            refused: self.suspects.count_aside(),
            shortened: false,
        }
    }

    /// Until the doctor has spoken, the last leader's findings count as open.
    fn open(&self) -> impl Iterator<Item = &Finding> {
        let inherited = self.record.told.iter().filter(|_| self.wanted.is_none());
        self.wanted
            .iter()
            .flatten()
            .chain(inherited.map(|told| &told.finding))
    }

    fn raised(&self, finding: &Finding) -> Raised {
        let accepted = self.told(finding).and_then(|told| told.accepted);
        Raised {
            finding: finding.clone(),
            previous_severity: accepted.filter(|before| *before != finding.severity),
        }
    }

    fn told(&self, finding: &Finding) -> Option<&Told> {
        self.record
            .told
            .iter()
            .find(|told| is_same(&told.finding, finding))
    }

    fn has_waited(&self, now: Timestamp) -> bool {
        let wait = Pace::of(&self.notifier.spec).group_wait;
        self.waiting_since
            .is_some_and(|since| now.duration_since(since) >= wait)
    }
}

/// Says only how many items of `message` wait.
fn notice(message: Message) -> Message {
    Message {
        refused: message.refused + message.items(),
        notifier: message.notifier,
        cluster: message.cluster,
        time: message.time,
        ..Message::default()
    }
}

/// Whether a check that lists `placed` can list one more finding of `namespace`.
///
/// A finding that lost its slot would look resolved. So a namespace gets only half of the slots that the others leave,
/// and the cluster's own subjects do not depend on those.
fn has_slot(placed: &[&Subject], namespace: &str) -> bool {
    let own = placed
        .iter()
        .filter(|one| one.namespace == namespace)
        .count();
    match namespace {
        "" => own < PER_CHECK_MAX,
        _ => own + placed.len() < 2 * PER_CHECK_MAX,
    }
}

fn is_same(one: &Finding, other: &Finding) -> bool {
    one.check == other.check && one.subject == other.subject
}

#[cfg(test)]
mod tests;
