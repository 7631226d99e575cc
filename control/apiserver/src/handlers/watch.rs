mod relation;

use std::{borrow::Cow, collections::VecDeque, io, mem, sync::Arc, time::Duration};

use bytes::Bytes;
use fairlead_access::User;
use fairlead_api::{
    Revision,
    resource::Resource,
    schema::{Served, as_served},
    status::{FieldError, Status},
};
use fairlead_outbound::Outbound;
use fairlead_registry::key_prefix;
use fairlead_store::{Entry, Event, RevisionError, Watch, WatchError};
use futures::{Stream, future::BoxFuture, stream};
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};
use tokio_util::sync::CancellationToken;

use self::relation::Relation;
use super::tenure::{self, Tenure};
use crate::{
    accept::Form,
    api::Api,
    budget::Charge,
    fairness::{INLINE_EVENT_BYTES_MAX, detached},
    presentation::{Presentation, served},
    query::Query,
    request::Request,
    response::{self, Response},
    revision::{self, Freshness},
    selection::Selection,
    versions::{self, View},
};

/// How often a watcher that asks for bookmarks gets one.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);

/// A watch without its own timeout ends after a random number of seconds in this range, so that a cluster's watches
/// do not all reconnect at once.
const TIMEOUT_SECONDS: std::ops::Range<u64> = 1_800..3_600;

/// Initial events are sent in pieces of about this size.
const PIECE_BYTES: usize = 32 * 1024;
/// A watch lets other tasks run after it has skipped this many events, because reading a backlog never waits.
const SKIPS_PER_TURN: usize = 8;

/// What marks the bookmark behind the initial events (KEP-3157).
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// After a revision that the client has.
    After(Revision),
    /// Behind all that exists.
    Now,
    /// First all existing objects, then their changes. If `marked`, a bookmark separates the two.
    Initial { freshness: Freshness, marked: bool },
}

impl Start {
    fn of(query: &Query) -> Result<Self, Status> {
        let revision = revision::parse(query)?;
        let matching = query.get("resourceVersionMatch");
        let Some(initial) = query.flag("sendInitialEvents")? else {
            if matching.is_some() {
                return Err(revision::invalid(vec![FieldError::forbidden(
                    "resourceVersionMatch",
                    "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                )]));
            }
            return Ok(match revision {
                None => Self::initial(Freshness::Latest, false),
                Some(Revision(0)) => Self::initial(Freshness::Any, false),
                Some(revision) => Self::After(revision),
            });
        };
        if matching != Some("NotOlderThan") {
            return Err(revision::invalid(vec![FieldError::forbidden(
                "resourceVersionMatch",
                "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            )]));
        }
        Ok(match (initial, revision) {
            (true, None) => Self::initial(Freshness::Latest, true),
            (true, Some(Revision(0))) => Self::initial(Freshness::Any, true),
            (true, Some(revision)) => Self::initial(Freshness::NotOlderThan(revision), true),
            (false, None | Some(Revision(0))) => Self::Now,
            (false, Some(revision)) => Self::After(revision),
        })
    }

    fn initial(freshness: Freshness, marked: bool) -> Self {
        Self::Initial { freshness, marked }
    }
}

/// Follows a collection, or one object when `name` is given.
pub(crate) async fn watch(
    api: &Api,
    request: &Request,
    resource: &Resource,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<Response, Status> {
    let mut cut_off = api.store.cut_off();
    if *cut_off.borrow() {
        return Err(no_quorum());
    }
    let presentation = Presentation::of(request)?;
    let selection = match name {
        Some(name) => Selection::named(resource, name)?,
        None => Selection::parse(resource, &request.query)?,
    };
    let name = selection.required_name();
    let relation = Relation::of(api, &request.user, resource, namespace, name)?;
    let tenure = Tenure::of(api, &request.user, resource, namespace, name)?;
    let start = Start::of(&request.query)?;
    let seconds = match request.query.number("timeoutSeconds")? {
        Some(seconds) if seconds > 0 => seconds.min(u32::MAX.into()),
        _ => rand::rng().random_range(TIMEOUT_SECONDS),
    };
    let wants_bookmarks = request.query.flag("allowWatchBookmarks")?.unwrap_or(false);
    let prefix = key_prefix(resource, namespace);
    let encoder = Encoder {
        resource: resource.clone(),
        presentation,
        selection: Arc::new(selection),
        has_sent_columns: false,
    };

    let (snapshot, after, marked) = match start {
        Start::After(revision) => (None, revision, false),
        Start::Now => (None, api.latest().await?.revision(), false),
        Start::Initial { freshness, marked } => {
            let snapshot = revision::read(api, freshness).await?;
            let revision = snapshot.revision();
            (Some(snapshot), revision, marked)
        }
    };
    let opened = open(api, &prefix, after).await;
    let watch = match tenure::check_revision(api, &request.user, namespace, after).and(opened) {
        Ok(watch) => watch,
        // Report the error inside a successful stream, as for a watch that expires later.
        Err(status) if status.code == 410 => {
            let error = Encoder::error(&status);
            return Ok(response::events(stream::iter([Ok(error)])));
        }
        Err(status) => return Err(status),
    };
    let mut initial = None;
    if let Some(snapshot) = &snapshot {
        let selected =
            api.view(resource)
                .select(snapshot, (&prefix, None), &encoder.selection, usize::MAX);
        let selected = selected.await?;
        let bytes = versions::own_bytes(&selected);
        let charge = api.open.keep_for_read(&request.user, bytes)?;
        initial = Some((selected.into_iter().map(Cow::into_owned).collect(), charge));
    }
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let following = Following {
        initial,
        user: Arc::clone(&request.user),
        relation,
        tenure,
        outbound: api.outbound.clone(),
        mark: marked.then_some(after),
        encoder,
        watch,
        deadline,
        bookmarks: wants_bookmarks.then(|| {
            let mut bookmarks = interval_at(Instant::now() + BOOKMARK_INTERVAL, BOOKMARK_INTERVAL);
            bookmarks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            bookmarks
        }),
        stopping: api.stopping.clone(),
        kind_removed: Box::pin(api.registry.clone().removed(resource.clone())),
        cut_off: Box::pin(async move { drop(cut_off.wait_for(|is_cut_off| *is_cut_off).await) }),
        ended: false,
    };
    Ok(response::events(following.pieces()))
}

/// Without this error, a client could not tell a quiet cluster from a member that hears of no changes.
fn no_quorum() -> Status {
    Status::unavailable("this member of the control plane has no quorum: watch through another")
}

/// Opens the store's watch; a member that lags first catches up with what was acknowledged.
async fn open(api: &Api, prefix: &str, after: Revision) -> Result<Watch, Status> {
    let refuse = |error| match error {
        RevisionError::Expired { oldest } => {
            Status::expired(format!("too old resource version: {after} ({oldest})"))
        }
        RevisionError::Future { current } => Status::too_large_resource_version(after, current),
    };
    match api.store.watch(prefix, after) {
        Err(RevisionError::Future { .. }) => {
            api.latest().await?;
            api.store.watch(prefix, after).map_err(refuse)
        }
        other => other.map_err(refuse),
    }
}

/// A watch under way.
struct Following {
    /// The existing objects that have not been sent yet, and the charge for their list.
    initial: Option<(VecDeque<Entry>, Option<Charge>)>,
    /// The revision of the bookmark that ends the initial events, until it is sent.
    mark: Option<Revision>,
    encoder: Encoder,
    user: Arc<User>,
    relation: Option<Relation>,
    tenure: Option<Tenure>,
    outbound: Outbound,
    watch: Watch,
    deadline: Instant,
    bookmarks: Option<Interval>,
    stopping: CancellationToken,
    kind_removed: BoxFuture<'static, ()>,
    cut_off: BoxFuture<'static, ()>,
    ended: bool,
}

impl Following {
    /// The body, piece by piece; made only as fast as the client reads.
    fn pieces(self) -> impl Stream<Item = Result<Bytes, io::Error>> + Send {
        stream::unfold(self, |mut following| async move {
            let piece = following.next().await?;
            Some((Ok(piece), following))
        })
    }

    async fn next(&mut self) -> Option<Bytes> {
        if let Some(piece) = self.next_initial().await {
            return Some(piece);
        }
        if self.ended {
            return None;
        }
        let mut skipped = 0;
        loop {
            if skipped == SKIPS_PER_TURN {
                skipped = 0;
                tokio::task::yield_now().await;
            }
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => return None,
                event = self.watch.next() => match event {
                    Ok(event) => match self.encode_if_allowed(event).await {
                        Ok(None) => skipped += 1,
                        Ok(piece) => return piece,
                        Err(status) => {
                            self.ended = true;
                            return Some(Encoder::error(&status));
                        }
                    },
                    Err(WatchError::Closed) => return None,
                    Err(WatchError::Expired) => {
                        self.ended = true;
                        let status = Status::expired("too old resource version: the watch fell behind");
                        return Some(Encoder::error(&status));
                    }
                },
                () = &mut self.kind_removed => return None,
                () = &mut self.cut_off => {
                    self.ended = true;
                    return Some(Encoder::error(&no_quorum()));
                }
                () = tick(self.bookmarks.as_mut()) => {
                    return Some(self.encoder.bookmark(self.watch.revision(), false));
                }
                () = sleep_until(self.deadline) => {
                    self.ended = true;
                    // A last one, so that the next watch begins where this one ends.
                    self.bookmarks.as_ref()?;
                    return Some(self.encoder.bookmark(self.watch.revision(), false));
                }
            }
        }
    }

    async fn encode_if_allowed(&mut self, event: Event) -> Result<Option<Bytes>, Status> {
        let piece = self.encode(event).await?;
        // The check reads the namespace's pods, so events outside the selection skip it.
        if let (Some(_), Some(relation)) = (&piece, &self.relation) {
            relation.check()?;
        }
        if let (Some(_), Some(tenure)) = (&piece, &mut self.tenure) {
            tenure.check()?;
        }
        Ok(piece)
    }

    async fn encode(&mut self, event: Event) -> Result<Option<Bytes>, Status> {
        if !self.encoder.takes_long(&event) {
            return self.encoder.convert(&self.outbound, event).await;
        }
        let (mut encoder, outbound) = (self.encoder.clone(), self.outbound.clone());
        let encoding: BoxFuture<'static, _> = Box::pin(async move {
            let piece = encoder.convert(&outbound, event).await;
            (encoder, piece)
        });
        let (encoder, piece) = detached(&self.user.name, encoding).await?;
        self.encoder = encoder;
        piece
    }

    async fn encode_initial(&mut self, entries: Vec<Entry>) -> Result<Vec<u8>, Status> {
        if self.encoder.presentation.form == Form::Object || entries.is_empty() {
            return Ok(self.encoder.added(&entries));
        }
        let mut encoder = self.encoder.clone();
        let encoding = async move { (encoder.added(&entries), encoder) };
        let (piece, encoder) = detached(&self.user.name, encoding).await?;
        self.encoder = encoder;
        Ok(piece)
    }

    async fn next_initial(&mut self) -> Option<Bytes> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        if let Some((initial, _)) = &mut self.initial {
            while bytes < PIECE_BYTES
                && let Some(entry) = initial.pop_front()
            {
                bytes += entry.value.len();
                entries.push(entry);
            }
            if initial.is_empty() {
                self.initial = None;
            }
        }
        let mut piece = match self.encode_initial(entries).await {
            Ok(piece) => piece,
            Err(status) => {
                (self.initial, self.mark, self.ended) = (None, None, true);
                return Some(Encoder::error(&status));
            }
        };
        if self.initial.is_none()
            && let Some(revision) = self.mark.take()
        {
            piece.extend_from_slice(&self.encoder.bookmark(revision, true));
        }
        (!piece.is_empty()).then(|| piece.into())
    }
}

async fn tick(interval: Option<&mut Interval>) {
    match interval {
        Some(interval) => {
            interval.tick().await;
        }
        None => std::future::pending().await,
    }
}

/// Turns the store's events into what one client sees of them.
#[derive(Clone)]
struct Encoder {
    resource: Resource,
    presentation: Presentation,
    selection: Arc<Selection>,
    /// Only the first Table of a watch names the columns.
    has_sent_columns: bool,
}

impl Encoder {
    /// Whether [`convert`](Self::convert) may decode a large object.
    fn takes_long(&self, event: &Event) -> bool {
        let is_large = |entry: &&Entry| entry.value.len() > INLINE_EVENT_BYTES_MAX;
        let is_selected = |entry: &Entry| self.selection.matches(&entry.index);
        let is_converted = |entry: &Entry| {
            self.selection.matches_labels(&entry.index)
                && !self.resource.serves_unchanged()(&entry.index)
        };
        let (before, after) = (event.previous.as_ref(), event.current.as_ref());
        let is_rendered = self.presentation.form != Form::Object;
        let decodes_after =
            |entry: &Entry| is_converted(entry) || (is_rendered && is_selected(entry));
        let decodes_before = |entry: &Entry| {
            is_converted(entry) || (is_selected(entry) && !after.is_some_and(is_selected))
        };
        after.filter(is_large).is_some_and(decodes_after)
            || before.filter(is_large).is_some_and(decodes_before)
    }

    /// As [`event`](Self::event), for an event in the stored version.
    async fn convert(
        &mut self,
        outbound: &Outbound,
        mut event: Event,
    ) -> Result<Option<Bytes>, Status> {
        let resource = &self.resource;
        let view = View { outbound, resource };
        view.event(&mut event, &self.selection).await?;
        Ok(self.event(&event))
    }

    fn added(&mut self, entries: &[Entry]) -> Vec<u8> {
        let mut piece = Vec::new();
        for entry in entries {
            self.write(&mut piece, "ADDED", &served(&self.resource, entry));
        }
        piece
    }

    /// `None` for an event outside the selection. An object that enters the selection is ADDED, and one that leaves
    /// it is DELETED, whatever the actual change was.
    fn event(&mut self, event: &Event) -> Option<Bytes> {
        let selected = |entry: &&Entry| self.selection.matches(&entry.index);
        let before = event.previous.as_ref().filter(selected);
        let after = event.current.as_ref().filter(selected);
        let mut piece = Vec::new();
        match (before, after) {
            (None, None) => return None,
            (None, Some(after)) => self.write(&mut piece, "ADDED", &served(&self.resource, after)),
            (Some(_), Some(after)) => {
                self.write(&mut piece, "MODIFIED", &served(&self.resource, after))
            }
            (Some(before), None) => {
                let last = restamped(&served(&self.resource, before).to_bytes(), event.revision);
                self.write(&mut piece, "DELETED", &Served::new(None, &last));
            }
        }
        Some(piece.into())
    }

    fn write(&mut self, piece: &mut Vec<u8>, kind: &str, object: &Served<'_>) {
        if self.presentation.form == Form::Object {
            frame(piece, kind, object);
            return;
        }
        // This program encoded what the store holds. If decoding fails anyway, send the object unchanged instead of
        // dropping the event.
        let Ok(object) = serde_json::from_slice::<Value>(&object.to_bytes()) else {
            frame(piece, kind, object);
            return;
        };
        frame_value(piece, kind, &self.shown(object));
    }

    fn shown(&mut self, object: Value) -> Value {
        match self.presentation.form {
            Form::Object => object,
            Form::Metadata => self.presentation.partial(object),
            Form::Table => {
                let with_columns = !mem::replace(&mut self.has_sent_columns, true);
                self.presentation.row(&self.resource, &object, with_columns)
            }
        }
    }

    /// A bookmark at `revision`. With `end`, it also marks the end of the initial events.
    fn bookmark(&mut self, revision: Revision, end: bool) -> Bytes {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if end {
            metadata["annotations"] = json!({ INITIAL_EVENTS_END: "true" });
        }
        let object = json!({
            "kind": self.resource.kind,
            "apiVersion": self.resource.api_version(),
            "metadata": metadata,
        });
        let object = self.shown(as_served(self.resource.served_type(), object));
        let mut piece = Vec::new();
        frame_value(&mut piece, "BOOKMARK", &object);
        piece.into()
    }

    fn error(status: &Status) -> Bytes {
        let mut piece = Vec::new();
        frame_value(&mut piece, "ERROR", &status.to_json());
        piece.into()
    }
}

/// One line of a watch's response.
fn frame(piece: &mut Vec<u8>, kind: &str, object: &Served<'_>) {
    piece.reserve(object.bytes_max() + r#"{"type":"","object":}\n"#.len() + kind.len());
    piece.extend_from_slice(br#"{"type":""#);
    piece.extend_from_slice(kind.as_bytes());
    piece.extend_from_slice(br#"","object":"#);
    object.append_to(piece);
    piece.extend_from_slice(b"}\n");
}

fn frame_value(piece: &mut Vec<u8>, kind: &str, object: &Value) {
    frame(
        piece,
        kind,
        &Served::new(None, object.to_string().as_bytes()),
    );
}

/// A deleted object's last state, with the revision of its deletion. A watch that resumes from there must not see
/// the deletion again.
fn restamped(object: &[u8], revision: Revision) -> Vec<u8> {
    match serde_json::from_slice::<Value>(object) {
        Ok(mut value) => {
            value["metadata"]["resourceVersion"] = revision.to_string().into();
            value.to_string().into_bytes()
        }
        Err(_) => object.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_follows_the_options() {
        let latest = Start::initial(Freshness::Latest, false);
        let cases = [
            ("", Ok(latest)),
            (
                "resourceVersion=0",
                Ok(Start::initial(Freshness::Any, false)),
            ),
            ("resourceVersion=7", Ok(Start::After(Revision(7)))),
            ("resourceVersionMatch=NotOlderThan", Err(422)),
            ("sendInitialEvents=true", Err(422)),
            (
                "sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
                Ok(Start::initial(Freshness::Latest, true)),
            ),
            (
                "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=7",
                Ok(Start::initial(Freshness::NotOlderThan(Revision(7)), true)),
            ),
            (
                "sendInitialEvents=false&resourceVersionMatch=NotOlderThan",
                Ok(Start::Now),
            ),
            (
                "sendInitialEvents=false&resourceVersionMatch=NotOlderThan&resourceVersion=7",
                Ok(Start::After(Revision(7))),
            ),
        ];
        for (query, expected) in cases {
            let found = Start::of(&Query::parse(Some(query)));
            assert_eq!(found.map_err(|status| status.code), expected, "{query}");
        }
    }

    #[test]
    fn deleted_object_carries_the_revision_of_its_deletion() {
        let object = br#"{"metadata":{"resourceVersion":"3","name":"x"}}"#;
        let value: Value = serde_json::from_slice(&restamped(object, Revision(9))).unwrap();
        assert_eq!(value["metadata"]["resourceVersion"], "9");
    }
}
