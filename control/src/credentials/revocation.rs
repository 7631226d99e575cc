//! Ends the open connections of a node that was deleted, or whose name another machine has taken.

use std::{convert::Infallible, time::Duration};

use fairlead_credentials::{Gate, nodes};
use fairlead_store::Store;
use tokio::time::sleep;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(gate: Gate, store: Store) -> Infallible {
    let tying = async {
        while let Err(error) = nodes::tie_all(&store).await {
            tracing::debug!(%error, "not all nodes have a record yet");
            sleep(RETRY_PAUSE).await;
        }
    };
    let following = async {
        loop {
            follow(&gate, &store).await;
            sleep(RETRY_PAUSE).await;
        }
    };
    tokio::join!(tying, following).1
}

/// Returns when a watch has ended, as it does when the member installs a snapshot.
async fn follow(gate: &Gate, store: &Store) -> Option<Infallible> {
    let revision = store.snapshot().revision();
    let mut objects = store.watch(nodes::OBJECTS, revision).ok()?;
    let mut records = store.watch(nodes::RECORDS, revision).ok()?;
    cut(gate, store, |_| true);
    loop {
        let event = tokio::select! {
            event = objects.next() => Some(event.ok()?).filter(|event| event.current.is_none()),
            event = records.next() => Some(event.ok()?),
        };
        if let Some(event) = event {
            cut(gate, store, |node| node == event.key().name());
        }
    }
}

fn cut(gate: &Gate, store: &Store, is_concerned: impl Fn(&str) -> bool) {
    let snapshot = store.snapshot();
    gate.cut(|holder| {
        let node = holder.node().filter(|node| is_concerned(node));
        node.is_some_and(|node| nodes::check(&snapshot, node, &holder.certificate).is_err())
    });
}
