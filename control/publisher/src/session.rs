//! One agent's session: sends its state, and receives its reports.

mod sending;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use fairlead_api::Generation;
use fairlead_proto::node::{
    AgentMessage, ControlMessage, Hello, Members, OpenTunnel, agent_message, control_message,
};
use futures::StreamExt;
use tokio::{sync::mpsc, time::Instant};
use tonic::{Status, Streaming};
use tracing::{info, warn};

use self::sending::Sender;
use crate::{
    abilities::Abilities,
    liveness::Liveness,
    loads::{Loads, SentLoads, TELL_PERIOD},
    reports::Reports,
    shared::{Shared, node_endpoint},
};

/// How many messages may wait for a slow agent. While the queue is full, no delta is made. The next delta then goes
/// from the last sent state to the newest.
pub(crate) const QUEUE: usize = 4;

/// How many reports of an agent wait to be written. Its heartbeats do not wait.
const REPORTS_MAX: usize = 64;

/// How often an agent counts as heard while its reports wait in the queue.
const HEARD_PERIOD: Duration = Duration::from_millis(250);

/// How long an agent that refused a state is left alone before it gets the whole state again.
const REFUSED_WAIT: Duration = Duration::from_secs(5);

/// How long reports wait for a new leader's first state.
const FIRST_STATE_WAIT: Duration = Duration::from_secs(5);

pub(crate) type Outgoing = mpsc::Sender<Result<ControlMessage, Status>>;

/// What a session works with.
pub(crate) struct Session {
    pub(crate) shared: Arc<Shared>,
    pub(crate) hello: Hello,
    pub(crate) outgoing: Outgoing,
    pub(crate) tunnels: mpsc::Receiver<OpenTunnel>,
}

impl Session {
    /// Runs until either side ends the session. Returns whether the agent ended it.
    pub(crate) async fn run(self, incoming: Streaming<AgentMessage>, reports: Reports) -> bool {
        let (refused, refusals) = mpsc::channel(1);
        let (queue, reported) = mpsc::channel(REPORTS_MAX);
        let (shared, node) = (&*self.shared, self.hello.node_name.as_str());
        let sending = Sender::new(shared, &self.hello, &self.outgoing).run(self.tunnels, refusals);
        let telling = tell(node, &self.outgoing, &shared.loads);
        let naming = name_members(shared, &self.outgoing);
        let receiving = receive(
            node,
            incoming,
            queue,
            &shared.liveness,
            &shared.loads,
            shared.config.idle_max,
        );
        let taking = take(node, reported, reports, shared, refused);
        tokio::pin!(receiving, taking);
        let reason = tokio::select! {
            reason = sending => reason,
            reason = telling => reason,
            reason = naming, if Abilities::of(&self.hello).follows_members => reason,
            () = &mut taking => End::Gone,
            reason = &mut receiving => {
                // What it said before it went away still counts.
                taking.await;
                reason
            }
        };
        info!(node, reason = reason.as_str(), "session ended");
        let status = match reason {
            End::NotLeading => shared.not_leading(),
            End::Replaced => Status::aborted("the node opened another session"),
            End::Silent => Status::deadline_exceeded("the agent was silent for too long"),
            End::Gone => return true,
        };
        // An agent that does not read learns it from the closed connection.
        let _ = self.outgoing.try_send(Err(status));
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    NotLeading,
    Replaced,
    Silent,
    Gone,
}

impl End {
    fn as_str(self) -> &'static str {
        match self {
            Self::NotLeading => "this member no longer leads",
            Self::Replaced => "the node opened another",
            Self::Silent => "the agent was silent",
            Self::Gone => "the agent went away",
        }
    }
}

/// A message that is no part of the node's state.
fn alone(message: control_message::Message) -> ControlMessage {
    ControlMessage {
        message: Some(message),
        ..ControlMessage::default()
    }
}

/// Tells the node how many connections backends have elsewhere, whenever that changed.
async fn tell(node: &str, outgoing: &Outgoing, loads: &Loads) -> End {
    let mut changes = loads.subscribe();
    let mut told = SentLoads::default();
    loop {
        for message in told.update(node, loads) {
            let message = alone(control_message::Message::Loads(message));
            if outgoing.send(Ok(message)).await.is_err() {
                return End::Gone;
            }
        }
        tokio::time::sleep(TELL_PERIOD).await;
        // The sender lives as long as `loads`.
        let _ = changes.changed().await;
    }
}

/// Tells the node where the members and the API's address are, whenever that changed. It names learners too: they may soon lead.
async fn name_members(shared: &Shared, outgoing: &Outgoing) -> End {
    let mut changes = shared.store.follow_members();
    let mut api = shared.config.api_addresses.clone();
    let port = shared.config.node_port;
    let (mut named, mut told) = (Members::default(), Members::default());
    loop {
        tokio::select! {
            members = changes.next() => {
                let Some(members) = members else { return End::NotLeading };
                let endpoints = members.iter().filter_map(|member| node_endpoint(&member.endpoint, port));
                named.endpoints = endpoints.collect();
            }
            Ok(()) = api.changed(), if !told.endpoints.is_empty() => {}
        }
        let address = api.borrow_and_update().first().copied();
        let endpoint = address.map(|address| SocketAddr::new(address, port).to_string());
        named.api_endpoint = endpoint.unwrap_or_default();
        if named != told {
            told.clone_from(&named);
            let message = alone(control_message::Message::Members(named.clone()));
            if outgoing.send(Ok(message)).await.is_err() {
                return End::Gone;
            }
        }
    }
}

/// Reads the agent's messages. Each counts as a sign of life at once, however long its report takes to write.
async fn receive(
    node: &str,
    mut incoming: Streaming<AgentMessage>,
    queue: mpsc::Sender<agent_message::Message>,
    liveness: &Liveness,
    loads: &Loads,
    idle_max: Duration,
) -> End {
    loop {
        let message = match tokio::time::timeout(idle_max, incoming.message()).await {
            Err(_) => return End::Silent,
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None) | Err(_)) => return End::Gone,
        };
        liveness.heard_of(node);
        match message.message {
            Some(agent_message::Message::Loads(changed)) => loads.report(node, &changed),
            // If the queue is full, the queued messages stand in for this heartbeat.
            Some(heartbeat @ agent_message::Message::Heartbeat(_)) => {
                let _ = queue.try_send(heartbeat);
            }
            Some(agent_message::Message::Hello(_)) | None => {}
            Some(report) => {
                let mut alive = tokio::time::interval(HEARD_PERIOD);
                let sending = queue.send(report);
                tokio::pin!(sending);
                loop {
                    tokio::select! {
                        sent = &mut sending => match sent {
                            Ok(()) => break,
                            Err(_) => return End::Gone,
                        },
                        // The agent has sent more than the queue holds, so it is alive.
                        _ = alive.tick() => liveness.heard_of(node),
                    }
                }
            }
        }
    }
}

/// Writes the agent's reports in order. Ends when the reports end or a write fails.
async fn take(
    node: &str,
    mut reported: mpsc::Receiver<agent_message::Message>,
    mut reports: Reports,
    shared: &Shared,
    refused: mpsc::Sender<()>,
) {
    let (progress, lease_renewal) = (&shared.progress, shared.config.lease_renewal);
    // Registration has renewed it.
    let mut renewed = Instant::now();
    // All nodes repeat their reports to a new leader, which must give them sessions and a state first.
    let mut states = shared.states.subscribe();
    let compiled = async { states.wait_for(Option::is_some).await.is_ok() };
    let _compiled = tokio::time::timeout(FIRST_STATE_WAIT, compiled).await;
    while let Some(message) = reported.recv().await {
        let taken = match message {
            agent_message::Message::Acknowledgement(ack) => {
                if ack.failed_generation != 0 {
                    warn!(
                        node,
                        generation = ack.failed_generation,
                        error = ack.error,
                        "state refused"
                    );
                    let refused = refused.clone();
                    tokio::spawn(async move {
                        tokio::time::sleep(REFUSED_WAIT).await;
                        // A refusal that is already queued covers this one.
                        let _ = refused.try_send(());
                    });
                }
                progress.acknowledged(node, Generation(ack.generation), ack.error);
                Ok(())
            }
            agent_message::Message::Heartbeat(_) if renewed.elapsed() < lease_renewal => Ok(()),
            agent_message::Message::Heartbeat(_) => {
                renewed = Instant::now();
                reports.heartbeat().await
            }
            agent_message::Message::NodeStatus(status) => {
                reports.node_status(&status.status_json).await
            }
            agent_message::Message::PodStatus(status) => reports.pod_status(&status).await,
            agent_message::Message::PodGone(gone) => reports.pod_gone(&gone).await,
            agent_message::Message::VolumeStatus(status) => reports.volume_status(&status).await,
            agent_message::Message::NodeStorage(storage) => reports.node_storage(&storage).await,
            agent_message::Message::StaticPods(pods) => reports.static_pods(&pods).await,
            agent_message::Message::Event(event) => reports.event(&event).await,
            agent_message::Message::Hello(_) | agent_message::Message::Loads(_) => Ok(()),
        };
        if let Err(cause) = taken {
            // The agent cannot tell whether the report was written, so it repeats it in a new session.
            warn!(
                node,
                error = &cause as &dyn std::error::Error,
                "report not taken"
            );
            if matches!(cause, crate::reports::Error::Write { .. }) {
                return;
            }
        }
    }
}
