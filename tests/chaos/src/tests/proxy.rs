//! A proxy between the clients and the real members, with one bug.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use futures::future::{BoxFuture, ready};
use futures::stream::{self, StreamExt, TryStreamExt};
use hyper::Method;
use serde_json::Value;

use crate::wire::{Reply, Request, Wire};

#[derive(Clone, Copy, Debug)]
pub(super) enum Bug {
    /// It answers a get with its first reply for that key.
    OldReplies,
    /// It sends a patch twice, as a retry would.
    RepeatsWrites,
    /// It drops every fifth event.
    DropsEvents,
    /// It swaps each two events.
    SwapsEvents,
    /// It drops the first item of a list.
    HidesItems,
}

pub(super) struct Proxy {
    members: Arc<dyn Wire>,
    bug: Bug,
    replies: Mutex<HashMap<String, Value>>,
    events: Arc<AtomicU64>,
}

impl Proxy {
    pub(super) fn new(members: Arc<dyn Wire>, bug: Bug) -> Self {
        Self {
            members,
            bug,
            replies: Mutex::default(),
            events: Arc::default(),
        }
    }
}

impl Wire for Proxy {
    fn send(&self, member: usize, request: Request) -> BoxFuture<'_, Result<Reply>> {
        Box::pin(async move {
            let reply = self.members.send(member, request.clone()).await?;
            let Reply { status, documents } = reply;
            let is_get = request.method == Method::GET && request.path.contains("/key-");
            let documents = match self.bug {
                _ if status != 200 => documents,
                Bug::OldReplies if is_get => {
                    let new: Vec<_> = documents.try_collect().await?;
                    let mut replies = self.replies.lock().expect("no panic");
                    let old = replies.entry(request.path).or_insert(new[0].clone());
                    stream::iter([Ok(old.clone())]).boxed()
                }
                Bug::RepeatsWrites if request.method == Method::PATCH => {
                    return self.members.send(member, request).await;
                }
                Bug::DropsEvents if request.is_watch() => {
                    let events = Arc::clone(&self.events);
                    let passes = move |_: &_| ready(events.fetch_add(1, Relaxed) % 5 != 4);
                    documents.filter(passes).boxed()
                }
                Bug::SwapsEvents if request.is_watch() => {
                    let pairs = documents.chunks(2);
                    (pairs.flat_map(|pair| stream::iter(pair.into_iter().rev()))).boxed()
                }
                Bug::HidesItems => documents.map_ok(without_first_item).boxed(),
                _ => documents,
            };
            Ok(Reply { status, documents })
        })
    }
}

fn without_first_item(mut document: Value) -> Value {
    if let Some(Value::Array(items)) = document.get_mut("items")
        && !items.is_empty()
    {
        items.remove(0);
    }
    document
}
