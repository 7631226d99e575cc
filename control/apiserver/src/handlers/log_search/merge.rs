//! Merges the nodes' lines by time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use fairlead_views::logs::{Item, Line, Search, Tail};
use futures::{StreamExt, stream::select_all};
use jiff::Timestamp;
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval},
};

use super::feed::{self, Feed};
use crate::Agents;

/// A new line waits this long for earlier ones of other nodes. So neither a slow node nor its clock holds it up.
const HOLD: Duration = Duration::from_millis(300);
const HOLD_TICK: Duration = Duration::from_millis(100);
const HELD_BYTES_MAX: usize = 4 << 20;

pub(super) struct Merge {
    pub(super) nodes: Arc<dyn Agents>,
    /// The nodes that have a feed. `None` if the search is for one node.
    pub(super) asked: Option<BTreeSet<String>>,
    pub(super) search: Search,
    pub(super) begun: Timestamp,
    pub(super) lines_left: Option<u64>,
    pub(super) sender: mpsc::Sender<Item>,
}

/// The client has all its lines, or has left.
struct Enough;

impl Merge {
    /// Sends the whole reply, beginning with `warnings`.
    pub(super) async fn run(mut self, warnings: Vec<Item>, feeds: Vec<Feed>) {
        let _enough = self.merge(warnings, feeds).await;
        let _client_gone = self.sender.send(Item::End).await;
    }

    async fn merge(&mut self, warnings: Vec<Item>, mut feeds: Vec<Feed>) -> Result<(), Enough> {
        for warning in warnings {
            self.send(warning).await?;
        }
        self.merge_past(&mut feeds).await?;
        if self.search.follow {
            self.send(Item::CaughtUp).await?;
            self.follow(feeds).await?;
        }
        Ok(())
    }

    /// Holds one line of each node, and always takes the earliest.
    async fn merge_past(&mut self, feeds: &mut [Feed]) -> Result<(), Enough> {
        let (mut heads, mut tail) = (BTreeMap::new(), self.search.tail.map(Tail::new));
        let mut lacking = Vec::from_iter(0..feeds.len());
        loop {
            while let Some(index) = lacking.pop() {
                if let Some(line) = self.next_line(&mut feeds[index]).await? {
                    heads.insert((line.time, index), line);
                }
            }
            let Some(((_, index), line)) = heads.pop_first() else {
                break;
            };
            lacking.push(index);
            match &mut tail {
                Some(tail) => tail.push(line),
                None => self.send(Item::Line(line)).await?,
            }
        }
        let items = tail.map(|tail| Vec::from_iter(tail.into_items()));
        for item in items.unwrap_or_default() {
            self.send(item).await?;
        }
        Ok(())
    }

    /// A feed's next line of the past. Passes its warnings on.
    async fn next_line(&mut self, feed: &mut Feed) -> Result<Option<Line>, Enough> {
        loop {
            match feed.next().await {
                Some(Item::Line(line)) => return Ok(Some(line)),
                Some(Item::CaughtUp) | None => return Ok(None),
                Some(warning @ Item::Warning { .. }) => self.send(warning).await?,
                Some(_) => {}
            }
        }
    }

    async fn follow(&mut self, feeds: Vec<Feed>) -> Result<(), Enough> {
        let (mut feeds, mut held) = (select_all(feeds), Held::default());
        let [mut releases, mut looks] = [HOLD_TICK, feed::RETRY_INTERVAL].map(interval);
        releases.set_missed_tick_behavior(MissedTickBehavior::Delay);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut due = Vec::new();
            tokio::select! {
                Some(item) = feeds.next() => match item {
                    Item::Line(line) => due = held.push(line, Instant::now()),
                    Item::Warning { .. } => self.send(item).await?,
                    _ => {}
                },
                _ = releases.tick(), if !held.lines.is_empty() => due = held.release(Instant::now()),
                _ = looks.tick() => feeds.extend(self.new_feeds().await),
            }
            for line in due {
                self.send(Item::Line(line)).await?;
            }
        }
    }

    /// Asks the nodes that have joined since the search began.
    async fn new_feeds(&mut self) -> Vec<Feed> {
        let Some(asked) = &mut self.asked else {
            return Vec::new();
        };
        let mut feeds = Vec::new();
        for node in feed::connected(&*self.nodes).await {
            if asked.insert(node.clone()) {
                let search = Search {
                    since: self.search.since.max(Some(self.begun)),
                    tail: None,
                    ..self.search.clone()
                };
                feeds.push(feed::open(
                    Arc::clone(&self.nodes),
                    node,
                    search,
                    self.begun,
                ));
            }
        }
        feeds
    }

    async fn send(&mut self, item: Item) -> Result<(), Enough> {
        if let (Item::Line(_), Some(left)) = (&item, &mut self.lines_left) {
            *left = left.saturating_sub(1);
        }
        self.sender.send(item).await.map_err(|_| Enough)?;
        if self.lines_left == Some(0) {
            return Err(Enough);
        }
        Ok(())
    }
}

/// New lines that wait for earlier ones.
#[derive(Default)]
struct Held {
    /// By their time and the order of their arrival, each with the end of its wait.
    lines: BTreeMap<(Timestamp, u64), (Instant, Line)>,
    arrived: u64,
    bytes: usize,
}

impl Held {
    /// Returns all lines if they have become too many.
    fn push(&mut self, line: Line, now: Instant) -> Vec<Line> {
        self.arrived += 1;
        self.bytes += line.bytes();
        self.lines
            .insert((line.time, self.arrived), (now + HOLD, line));
        if self.bytes <= HELD_BYTES_MAX {
            return Vec::new();
        }
        self.release(now + HOLD)
    }

    /// Returns the lines whose wait has ended, and all earlier ones.
    fn release(&mut self, now: Instant) -> Vec<Line> {
        let last_due = self.lines.values().rposition(|(end, _)| *end <= now);
        let count = last_due.map_or(0, |index| index + 1);
        let first = std::iter::from_fn(|| self.lines.pop_first()).take(count);
        let due = Vec::from_iter(first.map(|(_, (_, line))| line));
        self.bytes -= due.iter().map(Line::bytes).sum::<usize>();
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_line_waits_for_earlier_ones_but_not_for_long() {
        let (start, mut held) = (Instant::now(), Held::default());
        for (second, arrival) in [(5, start), (4, start + HOLD / 2), (6, start + HOLD / 2)] {
            let time = Timestamp::from_second(second).unwrap();
            assert!(
                held.push(
                    Line {
                        time,
                        ..Line::default()
                    },
                    arrival
                )
                .is_empty()
            );
        }
        let mut seconds =
            |now| Vec::from_iter(held.release(now).iter().map(|line| line.time.as_second()));
        assert!(seconds(start + HOLD / 2).is_empty());
        assert_eq!(seconds(start + HOLD), [4, 5]);
        assert_eq!(seconds(start + HOLD * 2), [6]);
        assert_eq!(held.bytes, 0);
    }
}
