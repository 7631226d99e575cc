//! An object in a list. It shares its bytes with the store, and is decoded again only while it is on the screen.

use fairlead_api::{object, resource::Resource};
use fairlead_store::Entry;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    health::{Health, Pod, first_time},
    metadata::Metadata,
    needs::Need,
    usage::Usage,
};

/// The indexed fields that a search reads.
const SEARCHED_FIELDS: [&str; 5] = [
    "metadata.namespace",
    "spec.nodeName",
    "status.podIP",
    "spec.clusterIP",
    "involvedObject.name",
];
/// The times of an event's last occurrence, in both of its groups.
const LAST_SEEN: [&str; 4] = [
    "/series/lastObservedTime",
    "/lastTimestamp",
    "/deprecatedLastTimestamp",
    "/eventTime",
];

/// An item with its positions in the list's tables, but without its texts.
const ITEM_BYTES: usize = 512;
/// A need with its texts.
const NEED_BYTES: usize = 192;

/// Times are seconds since 1970.
pub(crate) struct Item {
    pub(crate) id: u64,
    pub(crate) resource: Resource,
    pub(crate) entry: Entry,
    pub(crate) created: i64,
    pub(crate) recent: i64,
    /// An older pod says nothing about this workload: it belongs to a CronJob's earlier run.
    pub(crate) pods_since: i64,
    /// By the object alone.
    pub(crate) own_health: Health,
    pub(crate) needs: Box<[Need]>,
    /// Set if its pods or its needs tell more.
    pub(crate) joined_health: Option<Box<Health>>,
    /// Set if the latest sample has it.
    pub(crate) usage: Option<Usage>,
    pub(crate) rank: Rank,
}

/// An item's position in an order. The item's key breaks a tie.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(pub(crate) i128, pub(crate) Box<str>);

impl Item {
    /// The list sets its id and its rank.
    pub(crate) fn read(resource: &Resource, entry: Entry, now: Timestamp) -> (Self, Metadata) {
        let mut needs = Vec::new();
        let (mut recent, mut pods_since) = (None, None);
        let (own_health, metadata) = if resource.group.is_empty() && resource.kind == "Pod" {
            let pod = Pod::decode(&entry.value);
            (pod.health(), pod.metadata)
        } else {
            let object = decode(&entry);
            match resource.kind.as_str() {
                "Event" => recent = first_time(&object, &LAST_SEEN),
                "CronJob" => pods_since = first_time(&object, &["/status/lastScheduleTime"]),
                _ => {}
            }
            let metadata = Metadata::deserialize(&object["metadata"]).unwrap_or_default();
            needs = Need::all_of(resource, &object);
            (Health::of(resource, &object, now.as_second()), metadata)
        };
        let item = Self {
            id: 0,
            resource: resource.clone(),
            entry,
            created: metadata.created(),
            recent: recent.unwrap_or(metadata.created()),
            pods_since: pods_since.unwrap_or(0),
            own_health,
            needs: needs.into(),
            joined_health: None,
            usage: None,
            rank: Rank::default(),
        };
        (item, metadata)
    }

    pub(crate) fn health(&self) -> &Health {
        self.joined_health.as_deref().unwrap_or(&self.own_health)
    }

    /// An estimate of its memory. A converted object is a copy, and any other shares the store's bytes.
    pub(crate) fn bytes(&self) -> usize {
        let texts =
            |health: &Health| health.reason.len() + health.error.len() + health.waiting.len();
        let is_unchanged = self.resource.serves_unchanged();
        let copy = usize::from(!is_unchanged(&self.entry.index)) * self.entry.value.len();
        let joined = self.joined_health.as_deref().map_or(0, texts);
        let needs = self.needs.len() * NEED_BYTES;
        ITEM_BYTES + needs + copy + 2 * self.rank.1.len() + texts(&self.own_health) + joined
    }

    pub(crate) fn name(&self) -> &str {
        self.entry.key.name()
    }

    /// Empty for a kind without namespaces.
    pub(crate) fn namespace(&self) -> &str {
        let fields = &self.entry.index.fields;
        fields.get("metadata.namespace").unwrap_or_default()
    }

    pub(crate) fn object(&self) -> Value {
        decode(&self.entry)
    }

    /// Whether it has all of these words, which are in lower case.
    pub(crate) fn has_words(&self, words: &[String]) -> bool {
        if words.is_empty() {
            return true;
        }
        let (index, health) = (&self.entry.index, self.health());
        let own = [
            self.name(),
            self.resource.kind.as_str(),
            health.reason.as_str(),
            health.error.as_str(),
        ];
        let fields = SEARCHED_FIELDS
            .iter()
            .filter_map(|name| index.fields.get(name));
        let mut text = String::with_capacity(256);
        text.extend(own.into_iter().chain(fields).flat_map(|part| [part, " "]));
        text.extend(
            index
                .labels
                .iter()
                .flat_map(|(key, value)| [key, "=", value, " "]),
        );
        let needed = self.needs.iter().map(|need| need.key().name());
        text.extend(needed.flat_map(|name| ["uses=", name, " "]));
        let text = text.to_lowercase();
        words.iter().all(|word| text.contains(word.as_str()))
    }
}

/// The API has encoded a stored object, so decoding cannot fail.
fn decode(entry: &Entry) -> Value {
    serde_json::from_slice(&object::without_managed_fields(&entry.value)).unwrap_or_default()
}
