//! `/fairlead/v1/namespaces/NAMESPACE/logs[/KIND/NAME]`: searches pods' logs on all nodes, and merges the lines by time.
//!
//! Every node is asked, because only a node knows the pods that have left it.

mod feed;
mod merge;
mod parameters;
mod target;

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use bytes::Bytes;
use fairlead_access::{Action, Objects};
use fairlead_api::status::Status;
use fairlead_store::{Key, Snapshot};
use fairlead_views::logs::{Item, Kind, Search};
use futures::{Stream, StreamExt, future::join_all, stream};
use jiff::Timestamp;
use tokio::{sync::mpsc, time::timeout};

use self::{merge::Merge, parameters::Parameters, target::not_found};
use crate::{
    api::Api,
    budget::Charge,
    paths::log_search::Route,
    request::Request,
    response::{self, Response},
};

/// A reply without lines says this often that it goes on, so that no proxy takes it for idle.
const ALIVE_INTERVAL: Duration = Duration::from_secs(15);
const QUEUED_ITEMS: usize = 32;
const CHUNK_BYTES: usize = 32 << 10;
/// The memory of a search whose client does not read: a tail, a queue of the longest lines, and their JSON.
const UNREAD_BYTES: usize = 24 << 20;
/// The memory that a node's copies of the search take for each byte of its JSON.
const COPIES_GROWTH: usize = 8;

/// Responds once every node has said which pods it has, or has failed.
pub(crate) async fn search(
    api: &Api,
    request: &Request,
    route: Route<'_>,
) -> Result<Response, Status> {
    let begun = Timestamp::now();
    let Parameters {
        mut search,
        limit,
        node,
    } = Parameters::parse(&request.query)?;
    parameters::check_grep(&search).await?;
    api.require_leader()?;
    let snapshot = api.latest().await?;
    let absent = target::resolve(&mut search, route, &snapshot)?;
    let names = node_names(api, &snapshot, node.as_deref()).await?;
    let bytes = held_bytes(&search, names.len());
    let payer = api.separated_payer(&request.user, Some(route.namespace));
    let charge = payer.map(|payer| api.buffers.charge(payer, bytes));
    let charge = charge.transpose()?.map(Arc::new);
    let open =
        |name: &String| feed::open(Arc::clone(&api.nodes), name.clone(), search.clone(), begun);
    let mut feeds = Vec::from_iter(names.iter().map(open));

    let (mut pods, mut containers, mut warnings) = (0, BTreeSet::new(), Vec::new());
    let firsts = Vec::from_iter(feeds.iter_mut().map(StreamExt::next));
    for first in join_all(firsts).await {
        match first {
            Some(Item::Found {
                pods: count,
                containers: own,
            }) => {
                pods = count.saturating_add(pods);
                containers.extend(own);
            }
            other => warnings.extend(other),
        }
    }
    let mistake = match absent.filter(|_| pods == 0) {
        Some((kind, name)) => {
            let may_list = |kind: Kind| {
                let objects = Objects {
                    group: kind.group(),
                    resource: kind.plural(),
                    namespace: route.namespace,
                    ..Objects::default()
                };
                let (user, list) = (&request.user, Action::Resource("list", objects));
                user.is_administrator()
                    || (api.authorizer.authorize(user, &list, None, &snapshot)).is_ok()
            };
            Some(target::unknown(
                kind,
                &name,
                route.namespace,
                &snapshot,
                may_list,
            ))
        }
        None => unknown_container(&search, &containers),
    };
    match mistake {
        Some(mistake) if warnings.is_empty() => return Err(mistake),
        // It may be on a node that has not replied.
        Some(mistake) => warnings.push(Item::warning(mistake.message)),
        None if pods == 0 => warnings.push(Item::warning(format!(
            "no pod with logs matches in namespace {}",
            route.namespace
        ))),
        None => {}
    }

    let (sender, receiver) = mpsc::channel(QUEUED_ITEMS);
    let merge = Merge {
        nodes: Arc::clone(&api.nodes),
        asked: node.is_none().then_some(names),
        search,
        begun,
        lines_left: limit,
        sender: sender.clone(),
    };
    let (stopping, mut leadership) = (api.stopping.clone(), api.store.leadership());
    tokio::spawn(async move {
        // The nodes' connections end with the lead.
        let deposed = async { drop(leadership.wait_for(|it| !it.is_leader).await) };
        tokio::select! {
            () = merge.run(warnings, feeds) => {}
            () = sender.closed() => {}
            () = stopping.cancelled() => {}
            () = deposed => {}
        }
    });
    Ok(response::stream(
        "application/x-ndjson",
        body(receiver, charge),
    ))
}

/// The memory for which a search on this many nodes is charged.
fn held_bytes(search: &Search, nodes: usize) -> usize {
    let json_bytes = serde_json::to_vec(search).map_or(0, |json| json.len());
    UNREAD_BYTES + nodes * json_bytes * COPIES_GROWTH
}

/// The nodes to ask. One that is not connected is among them, so that the reply names it.
async fn node_names(
    api: &Api,
    snapshot: &Snapshot,
    only: Option<&str>,
) -> Result<BTreeSet<String>, Status> {
    let mut names = feed::connected(&*api.nodes).await;
    let stored = snapshot.range(&Key::prefix("", "nodes", None), None);
    names.extend(stored.map(|entry| entry.key.name().to_owned()));
    match only {
        None => Ok(names),
        Some(name) if names.contains(name) => Ok([name.to_owned()].into()),
        Some(name) => Err(not_found(format!("there is no node {name:?}"))),
    }
}

fn unknown_container(search: &Search, containers: &BTreeSet<String>) -> Option<Status> {
    let name = search.container.as_ref()?;
    (!containers.is_empty() && !containers.contains(name)).then(|| {
        let known = Vec::from_iter(containers.iter().map(String::as_str)).join(", ");
        Status::bad_request(format!(
            "no selected pod has a container {name:?}; they have: {known}"
        ))
    })
}

/// Keeps the charge until its last chunk is sent.
fn body(
    receiver: mpsc::Receiver<Item>,
    charge: Option<Arc<Charge>>,
) -> impl Stream<Item = io::Result<Bytes>> {
    stream::unfold((receiver, charge), |(mut receiver, charge)| async move {
        let first = timeout(ALIVE_INTERVAL, receiver.recv()).await;
        let mut chunk = Vec::new();
        first.unwrap_or(Some(Item::Alive))?.encode(&mut chunk);
        while chunk.len() < CHUNK_BYTES
            && let Ok(item) = receiver.try_recv()
        {
            item.encode(&mut chunk);
        }
        let chunk = match &charge {
            Some(charge) => Arc::clone(charge).attach(chunk.into()),
            None => Bytes::from(chunk),
        };
        Some((Ok(chunk), (receiver, charge)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        budget::{Budget, Payer},
        forwarding::BUFFERS,
    };

    #[tokio::test]
    async fn unread_searches_use_up_their_senders_buffers() {
        let (budget, bytes) = (Budget::new(BUFFERS), held_bytes(&Search::default(), 3));
        let charge = || budget.charge(Payer::Namespace("shop".to_owned()), bytes);
        let mut unread = Vec::new();
        while let Ok(charged) = charge() {
            let (sender, receiver) = mpsc::channel(1);
            assert!(sender.try_send(Item::End).is_ok());
            let mut chunks = Box::pin(body(receiver, Some(Arc::new(charged))));
            unread.push(chunks.next().await);
            assert!(unread.len() <= 21);
        }
        assert_eq!(unread.len(), 21);
        unread.clear();
        assert!(charge().is_ok());
    }
}
