//! The releases that the members and the nodes run.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use fairlead_store::{Entry, Key, Member, Reply, Snapshot, Store};
use fairlead_upgrade::Version;
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::cache::Cache;

/// How long the members' replies count.
const SURVEY_LIFETIME: Duration = Duration::from_secs(5);

/// A member, or a node that has an agent.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    role: &'static str,
    name: String,
    /// `None` if it is unknown.
    pub(super) release: Option<Version>,
}

pub(super) struct Machines {
    nodes: Cache<Option<Machine>>,
    survey: Mutex<Option<Survey>>,
}

struct Survey {
    asked: Vec<Member>,
    ended: Instant,
    members: Arc<[Machine]>,
}

impl Machine {
    /// `None` for a Node that no agent of ours has registered, such as a simulated one.
    pub(super) fn of_node(name: &str, json: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Node {
            status: Status,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Status {
            node_info: Info,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Info {
            kubelet_version: String,
        }
        let node: Node = serde_json::from_slice(json).ok()?;
        let version = node.status.node_info.kubelet_version;
        version.contains("fairlead").then(|| Self {
            role: "node",
            name: name.to_owned(),
            release: Version::of_program(&version).ok(),
        })
    }

    pub(super) fn knows(&self, release: Version) -> bool {
        self.release.is_some_and(|own| own >= release)
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, name, .. } = self;
        match self.release {
            Some(release) => write!(f, "{role} {name} ({release})"),
            None => write!(f, "{role} {name} (version unknown)"),
        }
    }
}

impl Machines {
    pub(super) fn new() -> Self {
        let read = |entry: &Entry| Machine::of_node(entry.key.name(), &entry.value);
        Self {
            nodes: Cache::below(Key::prefix("", "nodes", None), read),
            survey: Mutex::default(),
        }
    }

    /// The members, and then the nodes, that do not know `release`. One that is down counts with its last release.
    pub(super) async fn behind(
        &self,
        release: Version,
        store: &Store,
        snapshot: &Snapshot,
    ) -> Vec<Machine> {
        let (members, nodes) = (self.members(store).await, self.nodes.at(snapshot));
        let nodes = nodes.iter().filter_map(|(_, node)| Option::as_ref(node));
        let all = members.iter().chain(nodes);
        all.filter(|machine| !machine.knows(release))
            .cloned()
            .collect()
    }

    /// Asks the members, because one that goes back to its former release leaves its record as it is.
    async fn members(&self, store: &Store) -> Arc<[Machine]> {
        let (mut last, asked) = (self.survey.lock().await, store.members());
        if let Some(last) = &*last
            && last.asked == asked
            && last.ended.elapsed() < SURVEY_LIFETIME
        {
            return Arc::clone(&last.members);
        }
        let replies = store.survey().await.into_iter().map(|(named, reply)| {
            let version = match reply {
                Reply::Described(description) => Some(description.version),
                Reply::Silent => store.recorded_version(named.member.id),
            };
            Machine {
                role: "member",
                name: named.name,
                release: version.and_then(|text| text.parse().ok()),
            }
        });
        let members: Arc<[Machine]> = replies.collect();
        *last = Some(Survey {
            asked,
            ended: Instant::now(),
            members: Arc::clone(&members),
        });
        members
    }
}
