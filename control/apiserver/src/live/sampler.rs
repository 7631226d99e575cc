//! Asks for the usage of a list's pods or nodes, as the list's user would with `kubectl top`.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use fairlead_live::Usages;
use http::{Method, Uri};
use http_body_util::BodyExt;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    caller::Caller,
    feed::{Feed, Role},
};
use crate::{
    api::one_request, fairness, front_proxy, handlers::usage, query::Query, request::Target,
};

/// The agents take a sample at this interval.
const PERIOD: Duration = Duration::from_secs(15);
/// A pause is at least this many times as long as its round, so that a huge list keeps the leader mostly idle.
const PAUSE_FACTOR: u32 = 10;

/// A task beside the list's, because a silent node holds a round up for seconds.
pub(super) struct Sampler {
    samples: mpsc::Receiver<Usages>,
    _task: AbortOnDropHandle<()>,
}

impl Sampler {
    /// The last of `feeds` has rows.
    pub(super) fn start(caller: Arc<Caller>, feeds: &[Feed]) -> Self {
        let last = &feeds[feeds.len() - 1];
        let (user, plural) = (Arc::clone(&last.user), last.watched.resource.plural.clone());
        let of_rows = feeds.iter().filter(|feed| feed.role == Role::Rows);
        let uris: Vec<Uri> =
            Vec::from_iter(of_rows.filter_map(|feed| feed.watched.usage_uri().parse().ok()));
        let (sender, samples) = mpsc::channel(1);
        let task = tokio::spawn(async move {
            loop {
                let (begun, mut usages) = (Instant::now(), Usages::default());
                for uri in &uris {
                    if let Some(json) = one_request(Box::pin(ask(&caller, uri))).await {
                        let reading = pin!(async { usages.read(&plural, &json) });
                        fairness::aside(&user.name, reading).await;
                    }
                }
                let pause = PERIOD.max(begun.elapsed() * PAUSE_FACTOR);
                if sender.send(usages).await.is_err() {
                    return;
                }
                sleep(pause).await;
            }
        });
        Self {
            samples,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Waits for a sample. Cancel safe.
    pub(super) async fn next(sampler: Option<&mut Self>) -> Option<Usages> {
        sampler?.samples.recv().await
    }
}

/// `None` without the permission or a response. The rows then lack their usage, and the list goes on.
async fn ask(caller: &Caller, uri: &Uri) -> Option<Bytes> {
    let (api, target, query) = (
        &caller.api,
        Target::parse(uri.path()),
        Query::parse(uri.query()),
    );
    let user = caller.allowed(target, &query).await?;
    if let Some(leader) = api.other_leader() {
        let front_proxy = api.outbound.front_proxy()?;
        return front_proxy::get(front_proxy, &leader, &user, uri.clone()).await;
    }
    let Target::Object(path) = target else {
        return None;
    };
    let method = Method::GET;
    let flow = fairness::classify(api, &user, &method, target, false);
    let answering = pin!(usage::respond(api, &method, &query, path, false));
    let answered = fairness::over_objects(api, &flow, &user, 1, answering).await;
    let body = answered.ok()?.ok()?.into_body();
    Some(body.collect().await.ok()?.to_bytes())
}
