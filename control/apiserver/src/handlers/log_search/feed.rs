//! One node's reply to a search. A failure becomes a warning that names the node.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use fairlead_api::NodeName;
use fairlead_stream::Receiver;
use fairlead_views::logs::{Decoder, Item, Line, Position, SEARCH, Search};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use jiff::Timestamp;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::Agents;

/// A node that searches sends something every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The reply to the client begins only after each node's first item, so signs of life do not extend this.
const FIRST_ITEM_WAIT: Duration = Duration::from_secs(30);
/// A search that follows looks this often for nodes that have joined or returned.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Begins with [`Item::Found`] or a warning. If the search follows, it has an [`Item::CaughtUp`] and no end.
pub(super) type Feed = BoxStream<'static, Item>;

struct Asking {
    nodes: Arc<dyn Agents>,
    node: String,
    search: Search,
    reply: Option<(Receiver, Decoder)>,
    ready: VecDeque<Item>,
    /// A later attempt asks for no line before this time.
    earliest: Option<Timestamp>,
    position: Position,
    /// The last attempt has failed, and the client knows it.
    has_failed: bool,
}

/// Asks a node when the feed is first polled. The search has `begun` at that time of this member's clock.
pub(super) fn open(nodes: Arc<dyn Agents>, node: String, search: Search, begun: Timestamp) -> Feed {
    let asking = Asking {
        nodes,
        node,
        earliest: search.tail.map(|_| begun).max(search.since),
        position: Position::default(),
        search,
        reply: None,
        ready: VecDeque::new(),
        has_failed: false,
    };
    let items = stream::unfold(asking, |mut asking| async move {
        Some((asking.next().await?, asking))
    });
    items.fuse().boxed()
}

/// The names of the nodes that have a session.
pub(super) async fn connected(nodes: &dyn Agents) -> BTreeSet<String> {
    let all = nodes.status().await.into_iter();
    all.filter(|one| one.connected)
        .map(|one| one.node)
        .collect()
}

impl Asking {
    async fn next(&mut self) -> Option<Item> {
        let (is_first, begun) = (self.reply.is_none() && !self.has_failed, Instant::now());
        while self.ready.is_empty() {
            if is_first && begun.elapsed() > FIRST_ITEM_WAIT {
                self.fail("it has not listed its pods in time");
                break;
            }
            if self.has_failed {
                if !self.search.follow {
                    return None;
                }
                sleep(RETRY_INTERVAL).await;
                self.position.rewind();
                self.search.since = self.earliest.max(self.position.time());
                self.search.tail = None;
            }
            match self.receive().await {
                Ok(Some(items)) => {
                    self.has_failed = false;
                    items.into_iter().for_each(|item| self.take(item));
                }
                Ok(None) if self.search.follow => self.fail("its agent has ended the search"),
                Ok(None) => return None,
                Err(why) => self.fail(&why),
            }
        }
        self.ready.pop_front()
    }

    /// The items of the reply's next chunk, or `None` at its end.
    async fn receive(&mut self) -> Result<Option<Vec<Item>>, String> {
        let silent = || format!("it has not replied for {} s", SILENCE_MAX.as_secs());
        let (receiver, decoder) = match &mut self.reply {
            Some(reply) => reply,
            none => {
                let node = NodeName::new(self.node.as_str());
                let opened = timeout(
                    SILENCE_MAX,
                    self.nodes.open(&node, SEARCH, json!(self.search)),
                )
                .await;
                let stream = opened
                    .map_err(|_| silent())?
                    .map_err(|status| status.message)?;
                stream.sender.finish();
                none.insert((stream.receiver, Decoder::default()))
            }
        };
        let chunk = timeout(SILENCE_MAX, receiver.recv())
            .await
            .map_err(|_| silent())?;
        let chunk = chunk.map_err(|error| error.to_string())?;
        chunk.map(|chunk| decoder.decode(&chunk.data)).transpose()
    }

    fn take(&mut self, mut item: Item) {
        match &mut item {
            Item::Line(line) => {
                if !has_short_names(line) || !self.position.advance(line.time) {
                    return;
                }
                line.node.clone_from(&self.node);
            }
            Item::Warning { node, message } => {
                *node = Some(self.node.clone());
                *message = format!("node {}: {message}", self.node);
            }
            Item::Found { .. } | Item::CaughtUp => {}
            Item::Alive | Item::End | Item::Unknown => return,
        }
        self.ready.push_back(item);
    }

    fn fail(&mut self, why: &str) {
        self.reply = None;
        if !std::mem::replace(&mut self.has_failed, true) {
            self.take(Item::warning(format!("its lines are missing: {why}")));
            // The other nodes' lines must not wait for it.
            self.ready.push_back(Item::CaughtUp);
        }
    }
}

/// [`Line::bytes`] leaves these fields out, so a compromised node could fill a tail with gigabytes of them.
fn has_short_names(line: &Line) -> bool {
    const BYTES_MAX: usize = 1024;
    line.node.len() + line.container.len() + line.stream.len() <= BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_cannot_hide_bytes_in_its_names() {
        for (lengths, expected) in [
            ([253, 63, 6], true),
            ([2000, 1, 6], false),
            ([0, 2000, 6], false),
            ([0, 1, 2000], false),
        ] {
            let [node, container, stream] = lengths.map(|length: usize| "x".repeat(length));
            let line = Line {
                node,
                container,
                stream,
                ..Line::default()
            };
            assert_eq!(has_short_names(&line), expected, "{lengths:?}");
        }
    }
}
