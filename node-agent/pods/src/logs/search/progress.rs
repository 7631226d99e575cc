//! The course of one search: its tail or its past, and then the new lines. Each step blocks for a short time.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use fairlead_api::log_pattern::LogPattern;
use fairlead_api::selector::LabelSelector;
use fairlead_views::logs::{Item, Search, TAIL_LINES_MAX, Tail};
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::merge::Merge;
use super::selection::selects;
use crate::logs::record::{PodLogs, RunLog};
use crate::logs::store::LogStore;

/// A line may reach its file this long after the line's time.
const WRITE_LAG: SignedDuration = SignedDuration::from_millis(250);
/// A tail is looked for backwards, in spans of time that grow by this factor. The last one has no beginning.
const SPAN_FACTOR: i32 = 8;
const SPAN_FIRST: SignedDuration = SignedDuration::from_secs(1);
const SPAN_MAX: SignedDuration = SignedDuration::from_hours(100);

/// The pod's uid, the container and the attempt.
type RunKey = (String, String, u32);

/// When to take the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Now,
    /// After a pause: there is no new line yet.
    Later,
    Never,
}

pub(super) struct Progress {
    store: Arc<LogStore>,
    changes: watch::Receiver<()>,
    search: Search,
    selectors: Vec<LabelSelector>,
    /// The selected pods.
    pods: Vec<Arc<PodLogs>>,
    merge: Merge,
    /// The merge's lines are from `since` on and before `until`.
    since: Timestamp,
    until: Timestamp,
    /// The end of the past.
    end: Timestamp,
    tail: Option<TailSoFar>,
    has_caught_up: bool,
    /// Whether each run in the merge may grow.
    growing: HashMap<RunKey, bool>,
    /// The items to send.
    pub(super) ready: VecDeque<Item>,
}

struct TailSoFar {
    lines_max: usize,
    span: SignedDuration,
    /// The tail of the span that is being read.
    present: Tail,
    /// The tail of all later spans.
    later: Tail,
}

impl Progress {
    /// The error is a sentence for the user.
    pub(super) fn new(
        store: Arc<LogStore>,
        search: Search,
        now: Timestamp,
    ) -> Result<Self, String> {
        let pattern = search.grep.as_ref();
        let pattern = pattern.map(|source| LogPattern::new(source, search.ignore_case));
        let selectors = search
            .selectors
            .iter()
            .map(|text| LabelSelector::parse(text));
        let selectors: Result<Vec<_>, _> = selectors.collect();
        // A fast writer must not keep a search from ending.
        let end = if search.follow {
            now - WRITE_LAG
        } else {
            search.until.map_or(now, |until| until.min(now))
        };
        let mut progress = Self {
            changes: store.changes(),
            store,
            selectors: selectors.map_err(|error| error.to_string())?,
            pods: Vec::new(),
            merge: Merge::new(pattern.transpose()?),
            since: search.since.unwrap_or(Timestamp::MIN),
            until: end,
            end,
            tail: None,
            has_caught_up: false,
            growing: HashMap::new(),
            ready: VecDeque::new(),
            search,
        };
        progress.select();
        let containers = progress.pods.iter().flat_map(|pod| {
            let ran = pod.runs.iter().map(|run| &run.container);
            pod.containers.iter().chain(ran).cloned()
        });
        let found = Item::Found {
            pods: progress.pods.len(),
            containers: BTreeSet::from_iter(containers),
        };
        progress.ready.push_back(found);
        match progress.search.tail {
            Some(lines) => {
                let lines_max = lines.min(TAIL_LINES_MAX);
                progress.begin_span(end, SPAN_FIRST, lines_max, Tail::new(lines_max));
            }
            None => progress.add_runs(progress.search.follow),
        }
        Ok(progress)
    }

    pub(super) fn step(&mut self, now: Timestamp) -> Next {
        let is_through = self
            .merge
            .advance(self.until, |item| match (item, &mut self.tail) {
                (Item::Line(line), Some(tail)) => tail.present.push(line),
                (item, _) => self.ready.push_back(item),
            });
        if !is_through {
            return Next::Now;
        }
        if let Some(mut tail) = self.tail.take() {
            tail.present.append(tail.later);
            if !tail.present.is_full() && self.since > self.earliest() {
                let span = tail.span * SPAN_FACTOR;
                self.begin_span(self.since, span, tail.lines_max, tail.present);
                return Next::Now;
            }
            self.ready.extend(tail.present.into_items());
            self.restart(self.end.max(self.earliest()), self.search.follow);
        }
        if !self.search.follow {
            return Next::Never;
        }
        if !std::mem::replace(&mut self.has_caught_up, true) {
            self.ready.push_back(Item::CaughtUp);
        }
        if self.changes.has_changed().unwrap_or(false) {
            self.select();
            self.add_runs(true);
        }
        let growing = &self.growing;
        self.merge
            .wake(|pod, run| growing.get(&key(pod, run)) == Some(&true));
        self.until = now;
        Next::Later
    }

    fn earliest(&self) -> Timestamp {
        self.search.since.unwrap_or(Timestamp::MIN)
    }

    fn select(&mut self) {
        self.changes.mark_unchanged();
        self.pods = self.store.pods();
        self.pods
            .retain(|pod| selects(&self.search, &self.selectors, pod));
    }

    fn begin_span(
        &mut self,
        until: Timestamp,
        span: SignedDuration,
        lines_max: usize,
        later: Tail,
    ) {
        let since = until.checked_sub(span).ok().filter(|_| span <= SPAN_MAX);
        self.restart(since.unwrap_or(Timestamp::MIN).max(self.earliest()), false);
        self.until = until;
        self.tail = Some(TailSoFar {
            lines_max,
            span,
            present: Tail::new(lines_max),
            later,
        });
    }

    fn restart(&mut self, since: Timestamp, follows: bool) {
        self.merge.clear();
        self.growing.clear();
        self.since = since;
        self.add_runs(follows);
    }

    /// Adds the selected runs that the merge has not had.
    fn add_runs(&mut self, follows: bool) {
        let known = std::mem::take(&mut self.growing);
        let container = self.search.container.as_ref();
        for pod in &self.pods {
            let runs = pod.runs.iter();
            for run in runs.filter(|run| container.is_none_or(|name| *name == run.container)) {
                let (key, grows) = (key(pod, run), follows && !run.has_ended);
                match known.get(&key) {
                    None => self.merge.add(pod, run, self.since, grows),
                    // A static pod has returned.
                    Some(false) if grows => self.merge.add(pod, run, self.until - WRITE_LAG, true),
                    Some(_) => {}
                }
                self.growing.insert(key, grows);
            }
        }
    }
}

fn key(pod: &PodLogs, run: &RunLog) -> RunKey {
    (pod.uid.clone(), run.container.clone(), run.attempt)
}
