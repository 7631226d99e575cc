//! Keeps one node's state current, and passes on requests for tunnels.

use std::sync::Arc;

use fairlead_api::Generation;
use fairlead_proto_node::{Delta, Hello, OpenTunnel, control_message::Message};
use tokio::sync::mpsc;
use tracing::debug;

use super::{End, Outgoing, alone};
use crate::{
    delta, digest,
    shared::Shared,
    state::NodeState,
    update::{Form, Update},
};

pub(super) struct Sender<'a> {
    shared: &'a Shared,
    node: &'a str,
    outgoing: &'a Outgoing,
    /// The generation and the digest that the agent kept from its last session.
    kept: Option<(Generation, u64)>,
    /// The last state that was sent, and the digest of its workload.
    sent: Option<(NodeState, u64)>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(shared: &'a Shared, hello: &'a Hello, outgoing: &'a Outgoing) -> Self {
        let generation = Generation(hello.received_generation);
        Self {
            shared,
            node: &hello.node_name,
            outgoing,
            kept: (hello.received_digest != 0).then_some((generation, hello.received_digest)),
            sent: None,
        }
    }

    /// A message on `refusals` makes it send the whole state again.
    pub(super) async fn run(
        mut self,
        mut tunnels: mpsc::Receiver<OpenTunnel>,
        mut refusals: mpsc::Receiver<()>,
    ) -> End {
        let Shared {
            states,
            departures,
            pace,
            ..
        } = self.shared;
        let (mut states, mut departed) = (states.subscribe(), departures.subscribe());
        states.mark_changed();
        let mut has_seen_state = false;
        loop {
            tokio::select! {
                // Both senders live as long as `self.shared`.
                _ = states.changed() => {}
                _ = departed.changed() => {}
                tunnel = tunnels.recv() => {
                    let Some(tunnel) = tunnel else { return End::Replaced };
                    if self.outgoing.send(Ok(alone(Message::OpenTunnel(tunnel)))).await.is_err() {
                        return End::Gone;
                    }
                    continue;
                }
                refused = refusals.recv() => match refused {
                    Some(()) => self.sent = None,
                    None => return End::Gone,
                },
            }
            if self.outgoing.wait_for_capacity().await.is_err() {
                return End::Gone;
            }
            // Read the state only now that the queue has capacity, so that it includes all changes so far.
            departed.mark_unchanged();
            let (generation, next) = match &*states.borrow_and_update() {
                Some(compiled) => (compiled.generation, compiled.of_node(self.node)),
                None if has_seen_state => return End::NotLeading,
                // Before the first state, the loss of the lead ends the session from the registry.
                None => continue,
            };
            has_seen_state = true;
            // The agent would refuse a state without its own node. Such a node appears once it has registered.
            if let Some(mut next) = next {
                next.workload = departures.hold_back(&next.workload);
                if let Err(end) = self.send(next).await {
                    return end;
                }
            }
            pace.served(generation);
        }
    }

    async fn send(&mut self, next: NodeState) -> Result<(), End> {
        let Shared {
            progress,
            encodings,
            ..
        } = self.shared;
        let of_workload = match &self.sent {
            Some((sent, known)) if Arc::ptr_eq(&sent.workload, &next.workload) => *known,
            Some(_) | None => digest::of_workload(&next.workload),
        };
        let digest = next.dataplane.digest.wrapping_add(of_workload);
        let digest = digest.wrapping_add(!next.proxy.digest);
        let update = match (&self.sent, self.kept.take()) {
            (Some((sent, _)), _) => delta::diff(sent, &next, encodings),
            (None, Some((base, kept))) if kept == digest => {
                debug!(node = self.node, "the node holds its state already");
                Some(confirmation(base, next.generation))
            }
            (None, _) => Some(delta::snapshot(&next, encodings)),
        };
        let Some(update) = update else {
            progress.compared(self.node, next.generation);
            // The sent workload is equal, but it would keep earlier versions of its pods in memory.
            if let Some((sent, _)) = &mut self.sent {
                (sent.dataplane, sent.workload) = (next.dataplane, next.workload);
                sent.proxy = next.proxy;
            }
            return Ok(());
        };
        progress.sent(self.node, next.generation);
        let form = Form::of(next.dataplane.nodes.len());
        self.sent = Some((next, of_workload));
        // An idle session must not hold space for this future.
        for message in Box::pin(update.messages(digest, form)).await {
            self.outgoing
                .send(Ok(message))
                .await
                .map_err(|_| End::Gone)?;
        }
        Ok(())
    }
}

/// Says that the state of `base` is also that of `generation`.
fn confirmation(base: Generation, generation: Generation) -> Update {
    let delta = Delta {
        base_generation: base.0,
        generation: generation.0,
        ..Delta::default()
    };
    Update {
        shared: Arc::default(),
        proxy: Arc::default(),
        own: Message::Delta(delta),
    }
}
