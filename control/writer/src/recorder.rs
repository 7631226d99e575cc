use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use fairlead_objects::{About, Object, ObjectName};
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{Event, EventSource, ObjectReference},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
};
use tracing::debug;

use crate::{WriteError, Writer};

/// How many recent events are remembered for counting.
const RECENT_MAX: usize = 4096;
/// Texts are cut here. They come from a node or quote a user's object, and the leader remembers [`RECENT_MAX`] of them.
const TEXT_CHARS_MAX: usize = 4096;
/// A node's budget for new events refills by one KiB in this time.
const TIME_PER_KIB: Duration = Duration::from_millis(125);
/// The most that a node's budget holds.
const BURST_KIB: u32 = 8 << 10;
/// Each repetition keeps an event for another hour, so a node pays for it again after this time.
const PAID_FOR: Duration = Duration::from_secs(3600);

/// Whether an event reports a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventType {
    /// Things go as they should.
    Normal,
    /// Somebody should look.
    Warning,
}

impl EventType {
    fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    about: About,
    field_path: Option<String>,
    kind: &'static str,
    reason: String,
    message: String,
    component: String,
}

/// Writes events. A repeated event about the same object only increments its count.
#[derive(Clone)]
pub struct Recorder {
    writer: Writer,
    component: String,
    host: Option<String>,
    field_path: Option<String>,
    /// Each with its name, and the time at which it was last charged.
    recent: Arc<Mutex<HashMap<Key, (ObjectName, Instant)>>>,
    /// When each host's budget is full again.
    budgets: Arc<Mutex<HashMap<String, Instant>>>,
}

impl Recorder {
    /// A recorder that reports as `component` (`default-scheduler`, `kubelet`).
    pub fn new(writer: Writer, component: impl Into<String>) -> Self {
        Self {
            writer,
            component: component.into(),
            host: None,
            field_path: None,
            recent: Arc::default(),
            budgets: Arc::default(),
        }
    }

    /// The same recorder, with the same recent events, reporting as another component. The events of a `host` have
    /// a limit on their rate.
    pub fn speaking_as(&self, component: &str, host: Option<&str>) -> Self {
        Self {
            component: component.to_owned(),
            host: host.map(str::to_owned),
            ..self.clone()
        }
    }

    /// The same recorder for events about a part of an object, such as `spec.containers{web}`.
    pub fn about_part(&self, field_path: Option<String>) -> Self {
        Self {
            field_path,
            ..self.clone()
        }
    }

    /// Records an event. An event that cannot be written is dropped: no state depends on it.
    pub fn record(
        &self,
        about: &About,
        event_type: EventType,
        reason: &str,
        message: impl Into<String>,
    ) -> BoxFuture<'_, ()> {
        self.record_at(Timestamp::now(), about, event_type, reason, message.into())
    }

    /// As [`record`](Self::record), for something that happened earlier.
    pub fn record_at(
        &self,
        time: Timestamp,
        about: &About,
        event_type: EventType,
        reason: &str,
        message: String,
    ) -> BoxFuture<'_, ()> {
        let key = Key {
            about: about.clone(),
            field_path: self.field_path.clone(),
            kind: event_type.as_str(),
            reason: cut(reason.to_owned()),
            message: cut(message),
            component: self.component.clone(),
        };
        Box::pin(async move {
            if let Err(cause) = self.write(&key, Time(time)).await {
                debug!(object = %key.about.name, reason = key.reason, %cause, "event not written");
            }
        })
    }

    async fn write(&self, key: &Key, now: Time) -> Result<(), WriteError> {
        let known = self.recent().get(key).cloned();
        if let Some((name, charged)) = known {
            if charged.elapsed() >= PAID_FOR {
                if !self.charge(key) {
                    return Ok(());
                }
                let mut recent = self.recent();
                recent
                    .entry(key.clone())
                    .and_modify(|(_, charged)| *charged = Instant::now());
            }
            let counted = self
                .writer
                .update::<Event>(&name, None, |event| {
                    event.count = Some(event.count.unwrap_or(1).saturating_add(1));
                    event.last_timestamp = Some(now.clone());
                })
                .await;
            match counted {
                Err(WriteError::Missing(_)) => {}
                other => return other.map(|_| ()),
            }
        }
        if !self.charge(key) {
            debug!(host = self.host, "event dropped: too many");
            return Ok(());
        }
        let written = self.writer.create(self.event(key, now)).await?;
        let mut recent = self.recent();
        if recent.len() >= RECENT_MAX {
            recent.clear();
        }
        recent.insert(key.clone(), (written.object.object_name(), Instant::now()));
        Ok(())
    }

    /// Charges an event to its host's budget. Returns whether that had capacity.
    fn charge(&self, key: &Key) -> bool {
        let Some(host) = &self.host else {
            return true;
        };
        // As the store has them: an escaped character takes up to six bytes.
        let texts = [&key.reason, &key.message, &key.about.uid];
        let bytes = serde_json::json!(texts).to_string().len();
        let kib = u32::try_from(1 + (bytes >> 10)).unwrap_or(u32::MAX);
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        spend(budgets.entry(host.clone()).or_insert(now), kib, now)
    }

    fn event(&self, key: &Key, now: Time) -> Event {
        let about = &key.about;
        // Events about cluster-scoped objects live in `default`, as upstream's.
        let namespace = about.name.namespace().unwrap_or("default");
        let serial = Timestamp::now().as_nanosecond();
        Event {
            metadata: ObjectMeta {
                name: Some(format!("{}.{serial:x}", about.name.name)),
                namespace: Some(namespace.to_owned()),
                ..ObjectMeta::default()
            },
            involved_object: ObjectReference {
                api_version: Some(about.api_version.clone()),
                kind: Some(about.kind.clone()),
                namespace: about.name.namespace().map(str::to_owned),
                name: Some(about.name.name.clone()),
                uid: Some(about.uid.clone()),
                field_path: key.field_path.clone(),
                ..ObjectReference::default()
            },
            reason: Some(key.reason.clone()),
            message: Some(key.message.clone()),
            source: Some(EventSource {
                component: Some(self.component.clone()),
                host: self.host.clone(),
            }),
            reporting_component: Some(self.component.clone()),
            reporting_instance: Some(self.host.clone().unwrap_or_default()),
            first_timestamp: Some(now.clone()),
            last_timestamp: Some(now),
            count: Some(1),
            type_: Some(key.kind.to_owned()),
            ..Event::default()
        }
    }

    fn recent(&self) -> std::sync::MutexGuard<'_, HashMap<Key, (ObjectName, Instant)>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn cut(text: String) -> String {
    if text.len() <= TEXT_CHARS_MAX {
        return text;
    }
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// Takes `kib` from a budget that is full at `full_at`, if it has that much.
fn spend(full_at: &mut Instant, kib: u32, now: Instant) -> bool {
    let debt = full_at.saturating_duration_since(now) + TIME_PER_KIB * kib;
    let fits = debt <= TIME_PER_KIB * BURST_KIB;
    if fits {
        *full_at = now + debt;
    }
    fits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_and_keeps_none_of_its_memory() {
        assert_eq!(cut("short".to_owned()), "short");
        let text = cut("é".repeat(1 << 20));
        assert!(text.chars().count() == TEXT_CHARS_MAX && text.capacity() <= 32 << 10);
    }

    #[test]
    fn flood_of_events_ends_at_the_budget_which_then_refills() {
        let start = Instant::now();
        let mut full_at = start;
        let mut taken = |now| (0..10_000).filter(|_| spend(&mut full_at, 1, now)).count();
        assert_eq!(taken(start), 8192);
        assert_eq!(taken(start + Duration::from_secs(10)), 80);
    }
}
